// Describes whatever was thrown with the keys that rdq.report takes.

import { inspect } from "node:util";
import { type ErrorClass, TaskError } from "./errors.js";

export interface Failure {
  type: string;
  message: string;
  stack?: string | undefined;
  class?: ErrorClass | undefined;
  cause?: string | undefined;
  retry_after?: number | undefined;
  hold_lane?: boolean | undefined;
  still_running?: boolean;
}

/** `instanceof Error` would miss errors of another realm, and those that were sent as plain objects. */
export interface ErrorLike {
  message: string;
  [property: string]: unknown;
}

/** The database cuts texts to their limits. This only bounds what is sent to it. */
const MOST_CHARACTERS = 131_072;
const MOST_CAUSES = 100;
const MOST_SIBLINGS = 10;
const LONGEST_WAIT_SECONDS = 1e9;

/** Returns the type and message of the root cause, all stacks, and what a TaskError says. It never throws. */
export function describeFailure(thrown: unknown): Failure {
  try {
    const chain = causes(thrown);
    const root = chain.at(-1);
    if (!root) {
      const message = typeof thrown === "string" ? thrown : inspect(thrown, { depth: 0, breakLength: Infinity });
      return { type: "NonError", message: storable(message) };
    }
    const own = verdict(thrown, new Set());
    const wait = (own?.retryAfterMs ?? NaN) / 1000;
    // rdq finds the root cause of a stack after the last of these words.
    const stacks = [...chain.map(stackOf), ...(typeof root.cause === "string" ? [root.cause] : [])];
    return {
      type: storable(typeOf(root)),
      // If the root cause has no message, the nearest wrapper has the best one.
      message: storable(chain.findLast((link) => link.message)?.message ?? ""),
      stack: storable(stacks.join("\nCaused by: ")),
      class: own?.errorClass,
      cause: own?.groupAs && storable(own.groupAs),
      retry_after: Number.isNaN(wait) ? undefined : Math.min(Math.max(wait, 0), LONGEST_WAIT_SECONDS),
      hold_lane: own?.holdLane,
    };
  } catch {
    // One of its getters has thrown.
    return { type: "unknown", message: "the error could not be described" };
  }
}

/** Returns an error and its causes, the root last. Of an AggregateError, the first member counts. */
export function causes(thrown: unknown): ErrorLike[] {
  const chain: ErrorLike[] = [];
  try {
    for (let link = thrown; isErrorLike(link) && !chain.includes(link) && chain.length < MOST_CAUSES;) {
      chain.push(link);
      link = members(link).find(isErrorLike) ?? link.cause;
    }
  } catch {
    // The chain ends at a getter that throws.
  }
  return chain;
}

function isErrorLike(value: unknown): value is ErrorLike {
  return typeof value === "object" && value !== null && "message" in value && typeof value.message === "string";
}

function members(error: ErrorLike): unknown[] {
  // Validators have `errors` too, which are no causes.
  return (error instanceof AggregateError || error.name === "AggregateError") && Array.isArray(error.errors)
    ? error.errors
    : [];
}

function verdict(error: unknown, path: Set<unknown>): TaskError | undefined {
  if (error instanceof TaskError) return error;
  if (!isErrorLike(error) || path.has(error) || path.size >= MOST_CAUSES) return undefined;
  path.add(error);
  const [first, ...others] = (members(error).length ? members(error) : [error.cause]).map((next) =>
    verdict(next, path),
  );
  path.delete(error);
  return others.every((other) => other?.errorClass === first?.errorClass) ? first : undefined;
}

/** Most subclasses inherit the name `Error`, and Node's system errors differ only in their `code`. */
function typeOf(error: ErrorLike): string {
  const names = [error.name, (error.constructor as { name?: unknown } | undefined)?.name, error.code];
  return (
    names.find((name): name is string => typeof name === "string" && !/^(|[Ee]rror|Object)$/.test(name)) ?? "Error"
  );
}

function stackOf(error: ErrorLike): string {
  const headline = (link: ErrorLike) => `${typeOf(link)}: ${link.message}`;
  const siblings = members(error)
    .filter(isErrorLike)
    .slice(1, 1 + MOST_SIBLINGS);
  const stack = typeof error.stack === "string" ? error.stack : headline(error);
  return [stack, ...siblings.map((sibling) => `Also: ${headline(sibling).replace(/\n.*/s, "")}`)].join("\n");
}

/** PostgreSQL refuses NUL and unpaired surrogates. A stack ends with its root cause, so the middle of a long text goes. */
function storable(text: string): string {
  const half = MOST_CHARACTERS / 2;
  const short = text.length > MOST_CHARACTERS ? `${text.slice(0, half)}\n...\n${text.slice(-half)}` : text;
  return short.toWellFormed().replaceAll("\0", "\uFFFD");
}
