import type { ErrorClass } from "./errors.js";

/**
 * A task with its history. The page "Envelope" of the manual explains each part. It is for reading, and lacks some
 * keys: to keep or import a task, use `envelopeJson`.
 */
export interface Envelope {
  id: string;
  queue: string;
  handler: string;
  handlerVersion: string | null;
  /** Null if your role may not see it, or the envelope is brief. */
  payload: Buffer | null;
  /** Whether part of the payload is hidden from your role. */
  redacted: boolean;
  contentType: string;
  headers: Record<string, string>;
  lane: string | null;
  /** The task's place in its lane. */
  seq: number | null;
  maxAttempts: number | null;
  dedupeKey: string | null;
  createdAt: Date;
  runAt: Date | null;
  giveUpAt: Date | null;
  status: "PENDING" | "IN_FLIGHT" | "SUCCEEDED" | "DEAD";
  /** How much of the budget is used up since the last redrive. */
  attemptCount: number;
  redriveCount: number;
  nextAttemptAt: Date | null;
  deadlineAt: Date | null;
  /** Those that have ended, oldest first; none if the envelope is brief. */
  attempts: PastAttempt[];
  dead: DeadLetter | null;
}

/** An attempt that has ended. */
export interface PastAttempt {
  attemptNo: number;
  /** How often the task had been redriven before it. */
  life: number;
  /** Such as `SUCCEEDED`, `FAILED`, `RELEASED` or `LEASE_EXPIRED`. */
  outcome: string;
  errorClass: ErrorClass | null;
  errorType: string | null;
  message: string | null;
  stack: string | null;
  /** Any JSON. */
  detail: unknown;
  runner: string | null;
  codeVersion: string | null;
  startedAt: Date | null;
  finishedAt: Date;
  /** What its worker reported after the attempt had been ended without it. */
  lateOutcome: string | null;
}

/** Why a task has died. */
export interface DeadLetter {
  deadAt: Date;
  /** Such as `PERMANENT`; later versions may add reasons. */
  reason: string;
  errorClass: ErrorClass | null;
  errorType: string | null;
  message: string | null;
  /** The same for dead letters of one cause. */
  fingerprint: string;
  archivedAt: Date | null;
}

/**
 * Reads an envelope from parsed JSON, such as a line of `dlq export`. Keys that this version does not know are ignored.
 *
 * @throws TypeError if it is no envelope of version 1
 */
export function parseEnvelope(json: unknown): Envelope {
  const version = required(number)(object(json, "it").envelope_version, "envelope_version");
  if (version !== 1) refuse(`its version is ${version}`);
  return envelope(json, "it");
}

type Reader<T> = (value: unknown, key: string) => T;

function refuse(reason: string): never {
  throw new TypeError(`this is no envelope of version 1: ${reason}`);
}

const text: Reader<string> = (value, key) => (typeof value === "string" ? value : refuse(`${key} is no string`));
const number: Reader<number> = (value, key) => (typeof value === "number" ? value : refuse(`${key} is no number`));
const array: Reader<unknown[]> = (value, key) => (Array.isArray(value) ? value : refuse(`${key} is no array`));
const object: Reader<Record<string, unknown>> = (value, key) =>
  typeof value === "object" && value !== null ? (value as Record<string, unknown>) : refuse(`${key} is no object`);
const time: Reader<Date> = (value, key) => {
  const date = new Date(text(value, key));
  return Number.isNaN(date.getTime()) ? refuse(`${key} is no time`) : date;
};

function optional<T>(read: Reader<T>): Reader<T | null> {
  return (value, key) => (value === undefined || value === null ? null : read(value, key));
}

function required<T>(read: Reader<T>): Reader<T> {
  return (value, key) => optional(read)(value, key) ?? refuse(`it lacks ${key}`);
}

/** Reads each property from the key that has its name in snake case. */
function record<T>(readers: { [Name in keyof T]: Reader<T[Name]> }): Reader<T> {
  const fields = Object.entries<Reader<unknown>>(readers).map(
    ([name, read]) => [name, name.replace(/[A-Z]/g, "_$&").toLowerCase(), read] as const,
  );
  return (value, where) =>
    Object.fromEntries(fields.map(([name, key, read]) => [name, read(object(value, where)[key], key)])) as T;
}

const error = { errorClass: optional(text as Reader<ErrorClass>), errorType: optional(text), message: optional(text) };

const attempt = record<PastAttempt>({
  ...error,
  attemptNo: required(number),
  life: required(number),
  outcome: required(text),
  stack: optional(text),
  detail: (value) => value ?? null,
  runner: optional(text),
  codeVersion: optional(text),
  startedAt: optional(time),
  finishedAt: required(time),
  lateOutcome: optional(text),
});

const deadLetter = record<DeadLetter>({
  ...error,
  deadAt: required(time),
  reason: required(text),
  fingerprint: required(text),
  archivedAt: optional(time),
});

const envelope = record<Envelope>({
  id: required(text),
  queue: required(text),
  handler: required(text),
  handlerVersion: optional(text),
  payload: optional((value, key) => Buffer.from(text(value, key), "base64")),
  redacted: (value) => value === true,
  contentType: required(text),
  headers: (value, key) => object(value ?? {}, key) as Record<string, string>,
  lane: optional(text),
  seq: optional(number),
  maxAttempts: optional(number),
  dedupeKey: optional(text),
  createdAt: required(time),
  runAt: optional(time),
  giveUpAt: optional(time),
  status: required(text as Reader<Envelope["status"]>),
  attemptCount: required(number),
  redriveCount: required(number),
  nextAttemptAt: optional(time),
  deadlineAt: optional(time),
  attempts: (value, key) => array(value ?? [], key).map((one) => attempt(one, key)),
  dead: optional(deadLetter),
});
