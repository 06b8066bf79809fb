import type pg from "pg";
import type { Queryable } from "./database.js";
import { readJson, writeJson } from "./json.js";

/** Ties a queue and a handler's name to the type of a payload. Producers and workers share it. */
export interface TaskType<T> {
  readonly queue: string;
  readonly handler: string;
  /** The media type of the payloads, unless a submit names another. */
  readonly contentType: string;
  /** Returns the bytes to store. */
  readonly encode: (payload: T) => Uint8Array;
  /** Reads the stored bytes. If it throws, the task is a dead letter at once. */
  readonly decode: (bytes: Buffer) => T;
}

/**
 * Defines tasks whose payloads are JSON. A submit refuses what JSON would lose, such as a `Set` or `NaN`. An integer that
 * a number cannot hold arrives as a `BigInt`.
 *
 * @param parse checks the payload before the handler gets it, as the `parse` of a Zod schema does. Without it, the type
 * is taken on trust.
 * @example
 * const charge = defineTask<{ order: number }>("payments", "charge");
 */
export function defineTask<T>(
  queue: string,
  handler: string,
  parse?: (json: unknown) => T,
  ...none: never[]
): TaskType<T> {
  refuseOptions("defineTask", typeof parse === "function" ? none : [parse, ...none]);
  return {
    queue,
    handler,
    contentType: "application/json",
    encode: (payload) => writeJson(payload),
    decode: (bytes) => (parse ? parse(readJson(bytes)) : (readJson(bytes) as T)),
  };
}

/** Defines tasks whose payloads are bytes, which rdq keeps exactly. */
export function defineBytesTask(queue: string, handler: string, ...none: never[]): TaskType<Uint8Array> {
  refuseOptions("defineBytesTask", none);
  return {
    queue,
    handler,
    contentType: "application/octet-stream",
    encode(payload) {
      if (!ArrayBuffer.isView(payload)) throw new TypeError("the payload must be a Uint8Array, such as a Buffer");
      return payload;
    },
    decode: (bytes) => bytes,
  };
}

function refuseOptions(where: string, given: unknown[]): void {
  if (given.some(Boolean)) throw new TypeError(`${where} takes no options; give them to submit, guard or handle`);
}

/** A task, as one attempt sees it. */
export interface Task<T> {
  /** The same in every attempt, so it serves as an idempotency key. */
  readonly id: string;
  readonly queue: string;
  readonly handler: string;
  readonly payload: T;
  /** The media type of the payload. */
  readonly contentType: string;
  /** What the producer has added, such as a trace context. */
  readonly headers: Readonly<Record<string, string>>;
  readonly lane: string | null;
  /** The version of the handler that the task was made for. */
  readonly handlerVersion: string | null;
  /** The number of this attempt in the history, from 1. */
  readonly attemptNo: number;
  /** How much of the budget is used up since the last redrive or progress, including this attempt. */
  readonly attemptCount: number;
  readonly redriveCount: number;
  readonly createdAt: Date;
  /** The task's deadline. */
  readonly giveUpAt: Date | null;
}

/**
 * What a handler can ask of its worker, also through `loadCheckpoint` and `saveCheckpoint`. Both signals abort with a
 * `CancelledError`.
 */
export interface TaskContext {
  /**
   * Aborts when the result no longer counts: the lease is lost, an operator has cancelled the task, the timeout has
   * passed, or the grace of a shutdown is over. Pass it to `fetch` and whatever else takes one.
   */
  readonly signal: AbortSignal;
  /**
   * Aborts with `signal`, and earlier: when a shutdown begins, or the lease has run out in an outage. A handler that
   * has taken it and returns after that is released, since its work may be half done. A transactional one is rolled back.
   */
  readonly stopping: AbortSignal;
  /**
   * Completes the task in a transaction of your own, so that its writes happen exactly once. Call it last, then commit,
   * and let an error roll back. If you roll back and return normally, the task waits for its lease to expire. Use read
   * committed, because renewals of the lease conflict with higher levels.
   *
   * @throws CancelledError if `signal` has aborted, or the handler has taken `stopping` and that has
   */
  readonly complete: (transaction: Queryable) => Promise<void>;
}

/** Does the work of a task, and throws or rejects if it fails. Its result is awaited, and otherwise ignored. */
export type Handler<T> = (task: Task<T>, context: TaskContext) => unknown;

/** A handler with a client in an open transaction, which it must not end. A transaction within it is a savepoint. */
export type TransactionalHandler<T> = (task: Task<T>, context: TaskContext, client: pg.PoolClient) => unknown;

/** Wraps every attempt, and sees the payload as bytes. It must return or await `next()`, which runs the handler. */
export type Middleware = (task: Task<Buffer>, context: TaskContext, next: () => Promise<void>) => unknown;
