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
    this.retryAfterMs = options.retryAfterMs;
    this.holdLane = options.holdLane ?? false;
    this.groupAs = options.groupAs;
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

/**
 * An HTTP answer that is no success. Its status decides the class, and the retry obeys its `Retry-After`.
 *
 * @example
 * if (!response.ok) throw new HttpError(response.status, response.headers.get("retry-after"));
 */
export class HttpError extends Error {
  static {
    brand(this, "HttpError");
  }
  readonly status: number;
  /** The wait that the service has asked for, or `NaN`. */
  readonly retryAfterMs: number;

  constructor(status: number, retryAfter?: string | null) {
    super(`the service has answered ${status}`);
    const wait = retryAfter?.trim() ?? "";
    this.name = `http.${status}`;
    this.status = status;
    this.retryAfterMs = wait.endsWith("GMT") ? Date.parse(wait) - Date.now() : Number(wait || NaN) * 1000;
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
      return this === kind ? key in Object(value) : Function.prototype[Symbol.hasInstance].call(this, value);
    },
  });
}
