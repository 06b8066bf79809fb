import { mistakeIn, type OptionNames } from "./options.js";
import { warnOnce } from "./warnings.js";

/** Says whether another attempt may succeed. After an `AMBIGUOUS` failure, the work may have been done. */
export type ErrorClass = "TRANSIENT" | "PERMANENT" | "AMBIGUOUS";

/** What a handler can say about a failure, beside its `cause`. */
export interface TaskErrorOptions extends ErrorOptions {
  /** The shortest wait before the next attempt. `NaN`, as from a missing header, means none. */
  retryAfterMs?: number | undefined;
  /** Makes the task's whole lane wait for `retryAfterMs` too. */
  holdLane?: boolean | undefined;
  /** Groups dead letters by this name of their cause, in place of message and stack. */
  groupAs?: string | undefined;
}

const ERROR_OPTIONS: OptionNames<TaskErrorOptions> = { cause: true, retryAfterMs: true, holdLane: true, groupAs: true };

/**
 * A failure whose class the handler knows. For any other error, the queue's `error_rules` decide.
 *
 * It may be anywhere in a chain of causes, and the outermost one counts. Of an `AggregateError`, the strictest
 * member counts. The history always takes its type and message from the root cause.
 */
export abstract class TaskError extends Error {
  static {
    brand(this, "TaskError");
  }
  /** The class as the history shows it. */
  abstract readonly errorClass: ErrorClass;
  /** The shortest wait before the next attempt. */
  readonly retryAfterMs: number | undefined;
  /** Whether the whole lane waits. */
  readonly holdLane: boolean;
  /** The name that was given to the cause. */
  readonly groupAs: string | undefined;

  constructor(message: string, options: TaskErrorOptions = {}) {
    super(message, options);
    // A subclass of the application may have more options.
    const isOurs = [TransientError, PermanentError, AmbiguousError].some((kind) => kind === this.constructor);
    const mistake = isOurs && mistakeIn(options, ERROR_OPTIONS);
    if (mistake) warnOnce(`${this.name} ${mistake}`);
    this.retryAfterMs = waitOf(options.retryAfterMs);
    this.holdLane = options.holdLane ?? false;
    this.groupAs = options.groupAs;
  }
}

/** Reads a wait that JavaScript has given as something else than a number, and warns if it cannot. */
function waitOf(given: unknown): number | undefined {
  if (given === undefined || given === null) return undefined;
  if (typeof given === "number") return given;
  if (given instanceof Date) return given.getTime() - Date.now();
  const wait = numberOf(given);
  if (Number.isNaN(wait)) warnOnce(`retryAfterMs ignores a ${typeof given} that is no number of milliseconds`);
  return wait;
}

/** The durations of Luxon and Moment convert to their milliseconds. Those of Temporal throw. */
function numberOf(given: unknown): number {
  try {
    return Number(given);
  } catch {
    return NaN;
  }
}

/** Another attempt may succeed, so the task is retried. */
export class TransientError extends TaskError {
  static {
    this.prototype.name = "TransientError";
    brand(this, "TransientError");
  }
  readonly errorClass = "TRANSIENT";
}

/** No attempt can succeed, so the task becomes a dead letter at once. */
export class PermanentError extends TaskError {
  static {
    this.prototype.name = "PermanentError";
    brand(this, "PermanentError");
  }
  readonly errorClass = "PERMANENT";
}

/** The work may have been done, as after a timeout. The queue says whether to try again. */
export class AmbiguousError extends TaskError {
  static {
    this.prototype.name = "AmbiguousError";
    brand(this, "AmbiguousError");
  }
  readonly errorClass = "AMBIGUOUS";
}

const LONGEST_SNOOZE_MS = 365 * 86_400_000;

/**
 * Ends the attempt without a failure, and makes the same task due after a delay. It spends no attempt. But a task
 * becomes a dead letter if it snoozes past its deadline, or more than 1,000 times.
 *
 * @example
 * if (!report.isReady) throw new SnoozeError(30_000, "the report is not ready");
 */
export class SnoozeError extends Error {
  static {
    this.prototype.name = "SnoozeError";
    brand(this, "SnoozeError");
  }
  /** How long the task waits. A negative delay has become zero. */
  readonly delayMs: number;

  /**
   * @param reason what the task waits for. The history shows it to every viewer of the queue.
   * @throws RangeError if the delay is no number, or longer than 365 days
   */
  constructor(delayMs: number, reason?: string) {
    if (!Number.isFinite(delayMs) || delayMs > LONGEST_SNOOZE_MS) {
      throw new RangeError("the delay of a snooze must be a number of milliseconds, and at most 365 days");
    }
    super(reason);
    this.delayMs = Math.max(delayMs, 0);
  }
}

/** The headers of `fetch`, or an object of them, as `node:http` and most clients have it. */
export type HttpHeaders = Iterable<readonly [string, unknown]> | Readonly<Record<string, unknown>>;

/** The key of an `HttpError`'s headers and body. It is hidden, so that no logger prints them. */
export const ANSWER = Symbol.for("rdq.answer");

/** The headers from which the database reads a wait. Any other may be a secret. */
const WAIT_HEADERS =
  /^(date|(x-ms-)?retry-after(-ms)?|ratelimit|(x-)?rate-?limit-(remaining|reset)(-after|-requests|-tokens)?)$/;
/** The database cuts a body to its limit. This only bounds what is sent to it. */
const MOST_BODY_CHARACTERS = 8192;

/**
 * An HTTP answer that is no success. Its status decides the class, and the retry obeys a request to wait in its headers.
 * The history keeps the beginning of the body, and the headers that tell of waits.
 *
 * @example
 * const response = await fetch(url, { method: "POST", body, redirect: "manual" });
 * if (!response.ok) throw new HttpError(response.status, response.headers, await response.text());
 */
export class HttpError extends Error {
  static {
    brand(this, "HttpError");
  }
  readonly status: number;
  /** The wait in a `Retry-After` that was given by itself, or `NaN`. Only the database reads whole headers. */
  readonly retryAfterMs: number;

  /** Takes all headers, or only the value of `Retry-After`. A body that is not text is kept as JSON. */
  constructor(status: number, headers?: HttpHeaders | string | null, body?: unknown) {
    super(`the service has answered ${status}`);
    const wait = typeof headers === "string" ? headers.trim() : "";
    this.name = `http.${status}`;
    this.status = status;
    this.retryAfterMs = wait.endsWith("GMT") ? Date.parse(wait) - Date.now() : Number(wait || NaN) * 1000;
    const all = typeof headers === "string" ? { "retry-after": wait } : (headers ?? {});
    Object.defineProperty(this, ANSWER, {
      value: { headers: waitHeaders(all), body: textOf(body)?.slice(0, MOST_BODY_CHARACTERS) },
    });
  }
}

/** Returns the headers from which the database reads a wait, by name in lower case. */
export function waitHeaders(all: HttpHeaders): Map<string, string> {
  const kept = new Map<string, string>();
  for (const [name, value] of Symbol.iterator in all ? all : Object.entries(all)) {
    const key = name.toLowerCase();
    if (WAIT_HEADERS.test(key)) kept.set(key, [kept.get(key) ?? [], value ?? []].flat().map(String).join(", "));
  }
  return kept;
}

function textOf(body: unknown): string | undefined {
  if (body instanceof Uint8Array) return new TextDecoder().decode(body.subarray(0, MOST_BODY_CHARACTERS));
  try {
    return typeof body === "string" ? body : JSON.stringify(body ?? undefined);
  } catch {
    // A stream, for example, has cycles. The status must be reported all the same.
    return undefined;
  }
}

/** The reason of a handler's signals. Its `name` is `AbortError`, by which libraries know not to retry. */
export class CancelledError extends Error {
  static {
    this.prototype.name = "AbortError";
    brand(this, "AbortError");
  }
}

const REASONS = {
  RD001: "UNKNOWN_QUEUE",
  RD002: "INVALID_ARGUMENT",
  RD003: "NOT_FOUND",
  RD004: "WRONG_STATE",
  RD005: "ID_CONFLICT",
  RD006: "PAYLOAD_TOO_LARGE",
  RD007: "FORBIDDEN",
  RD008: "DEDUPE_KEY_HELD",
  RD009: "CLAIM_TOO_LATE",
  RD010: "BUSY",
  RD011: "ID_REUSED",
} as const;

/** The names of the SQLSTATEs of class RD. `OTHER` is one that is newer than this SDK. */
export type RdqErrorReason = (typeof REASONS)[keyof typeof REASONS] | "OTHER";

/**
 * A call that rdq has refused. As any SQL error, it aborts a transaction. Errors of PostgreSQL itself and of the
 * connection reach you as your driver throws them.
 */
export class RdqError extends Error {
  static {
    this.prototype.name = "RdqError";
    brand(this, "RdqError");
  }
  /** The SQLSTATE, such as `RD001`. */
  readonly code: string;
  /** Why the call was refused. */
  readonly reason: RdqErrorReason;

  constructor(code: string, message: string, options?: ErrorOptions) {
    super(message, options);
    this.code = code;
    this.reason = (REASONS as Record<string, RdqErrorReason>)[code] ?? "OTHER";
  }
}

/** Lets `instanceof` know the errors of a class from another copy of this package. Subclasses are not affected. */
function brand(kind: { prototype: Error }, name: string): void {
  const key = Symbol.for(`rdq.${name}`);
  Object.defineProperty(kind.prototype, key, { value: true });
  Object.defineProperty(kind, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      return this === kind
        ? key in (Object(value) as object)
        : Function.prototype[Symbol.hasInstance].call(this, value);
    },
  });
}
