import { setImmediate } from "node:timers/promises";
import { CHECKPOINT, type CheckpointStore } from "../checkpoint.js";
import { call, codeOf, ignore, isPool, type Queryable } from "../database.js";
import { CancelledError, PermanentError } from "../errors.js";
import { causes, describeFailure, type Failure, onlyOf, storable } from "../failure.js";
import { whileRunning } from "../running.js";
import { snoozeIn } from "../snooze.js";
import type { Task, TaskContext } from "../task.js";
import { now } from "./alarm.js";
import { type SessionPool, UnavailableError } from "./session-pool.js";
import { type Row, summary } from "./session.js";
import type { Settings } from "./settings.js";

/** A handler with its decoding, and perhaps its middleware. */
export type Body = (task: Task<Buffer>, context: TaskContext, attempt: Attempt) => unknown;

/** The bodies, by queue and then by handler. */
export type Routes = ReadonlyMap<string, ReadonlyMap<string, Body>>;

export type Outcome =
  | { kind: "succeeded" }
  | { kind: "failed"; failure: Failure }
  | { kind: "snoozed"; reason: string; delayMs: number }
  | { kind: "released"; reason: string; delayMs: number; refusal?: unknown };

const SUCCEEDED: Outcome = { kind: "succeeded" };
const CANCELLED: Outcome = { kind: "released", reason: "the worker has stopped the handler", delayMs: 0 };
const NOT_HELD = "this attempt no longer holds the task";
/** Even a long lease is renewed so often, because that is how a handler learns of an operator's cancel. */
const LONGEST_RENEWAL_MS = 5000;
/** The wait of a task for which the worker had no connection. */
const SHORTAGE_DELAY_MS = 10_000;
const TOO_DEEP_OR_LARGE = /^RD00[26]$/;
/** The SQLSTATEs of bad data, such as a character that the encoding lacks, and of a limit. */
const UNSTORABLE = /^(22|54)/;

/** An AbortSignal that is made only for a handler that asks for it, since it costs more than a short task. */
class Cancellation {
  reason: CancelledError | undefined;
  /** Whether the handler's own code has asked for it, and not only rdq or middleware. */
  isTaken = false;
  #controller: AbortController | undefined;

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.reason) this.#controller.abort(this.reason);
    return this.#controller.signal;
  }

  /** Whether any code can have noticed it. */
  get isSeen(): boolean {
    return this.#controller?.signal.aborted ?? false;
  }

  abort(reason: CancelledError): void {
    this.reason ??= reason;
    this.#controller?.abort(this.reason);
  }
}

/** A transactional handler could not start, which is not the task's fault. */
export class NoConnectionError extends Error {}

/**
 * One claim of a task, known by its token: a worker may hold two of the same task, of which the older one is lost.
 *
 * It has one outcome to report, or none if the handler's transaction has completed the task. After a timeout it has two:
 * the timeout, which keeps the task's place in its lane, and then the handler's end, which frees that place.
 */
export class Attempt {
  /** What is not reported yet, oldest first. */
  readonly outcomes: Outcome[] = [];
  /** If the database has refused its report: when to try again. */
  refusedUntil: number | undefined;
  isRunning = true;
  timedOut = false;
  isObserved = false;
  isTransactional = false;
  /** Whether the handler's own code has started. */
  hasBegun = false;
  readonly claimedAt = now();
  endedAt: number | undefined;

  readonly #hard = new Cancellation();
  readonly #soft = new Cancellation();
  #completing = false;
  /** Whether the handler's own code has returned, and no signal that it had taken was aborted by then. */
  #hasFinished = false;
  /** Whether rdq has thrown a `CancelledError`, which a `catch` may have swallowed. */
  #hasRefused = false;
  #timer: NodeJS.Timeout | undefined;
  #timeoutMs = Infinity;
  #deadline = Infinity;
  #changed: (() => void) | undefined;

  constructor(
    readonly task: Task<Buffer>,
    readonly token: string,
    readonly leaseMs: number,
    public renewedAt: number,
    /** At the earliest. It is unknown, and so -Infinity, in a lane, whose tasks wait for their turn. */
    readonly dueSince: number,
    private readonly log: Settings["log"],
  ) {}

  get renewAt(): number {
    return this.renewedAt + Math.min(this.leaseMs / 3, LONGEST_RENEWAL_MS);
  }

  get isSettled(): boolean {
    return !this.isRunning && this.outcomes.length === 0;
  }

  get signal(): AbortSignal {
    return this.#hard.signal;
  }

  get stopping(): AbortSignal {
    return this.#soft.signal;
  }

  /** Names the attempt without its payload and headers, so that it is safe to log. */
  get label(): string {
    return `task ${this.task.id} (${this.task.queue}/${this.task.handler}, attempt ${this.task.attemptNo})`;
  }

  /** Runs the handler, and calls `changed` when it has timed out or ended. It never rejects. */
  async run(body: Body, sessions: SessionPool, timeoutMs: number | undefined, changed: () => void): Promise<void> {
    if (timeoutMs !== undefined) {
      // In a turn of its own, a quick handler ends before a neighbour can block the event loop past its timeout.
      await setImmediate();
      [this.#timeoutMs, this.#changed] = [timeoutMs, changed];
      this.#startClock();
    }
    try {
      await whileRunning(this.task, () => body(this.task, new Context(this, sessions), this));
      this.#checkClock();
      this.end(this.#completing ? undefined : this.#isCutShort() ? CANCELLED : SUCCEEDED);
    } catch (error) {
      this.#checkClock();
      this.end(this.#judge(error));
    }
    changed();
  }

  /** Calls the application's handler, after middleware, decoding and the wait for a transaction. */
  async ownCode(handler: () => unknown): Promise<void> {
    if (this.#hard.reason) throw this.refuse(this.#hard.reason);
    [this.hasBegun, this.#hasFinished] = [true, false];
    await handler();
    this.#hasFinished = !this.#toldBy();
  }

  /** Gives a signal to the handler's own code. */
  take(name: "signal" | "stopping"): AbortSignal {
    (name === "signal" ? this.#hard : this.#soft).isTaken = true;
    return this[name];
  }

  /** Returns an error to throw, after which a return is no success. */
  refuse(reason: CancelledError): CancelledError {
    this.#hasRefused = true;
    return reason;
  }

  /** Waits for something that the handler needs before it can begin. Its timeout counts from then. */
  async offTheClock<T>(wait: Promise<T>): Promise<T> {
    clearTimeout(this.#timer);
    return wait.finally(() => this.#startClock());
  }

  async complete(transaction: Queryable): Promise<void> {
    if (isPool(transaction)) throw new TypeError("complete needs the client of a transaction, and this is a pool");
    this.#checkClock();
    const reason = this.#hard.reason ?? (this.#hasFinished ? undefined : this.#toldBy());
    if (reason) throw this.refuse(reason);
    this.#completing = true;
    this.isTransactional = true;
    try {
      const sql = "select rdq.complete($1::text::uuid, $2::text::uuid)::text";
      const [held] = await call<boolean>(transaction, sql, this.task.id, this.token);
      if (!held) throw this.refuse(this.interrupt(NOT_HELD));
    } catch (error) {
      this.#completing = false;
      throw error;
    }
  }

  /** Asks the handler to stop. The result of one that has not taken `stopping` still counts. */
  cancel(why: string): void {
    if (this.isRunning && !this.#soft.reason) this.#soft.abort(new CancelledError(why));
  }

  /** Tells the handler that its result no longer counts, and returns the reason of its signal. */
  interrupt(why: string): CancelledError {
    const reason = this.#hard.reason ?? new CancelledError(why);
    this.#hard.abort(reason);
    this.#soft.abort(reason);
    return reason;
  }

  /** Notes that the lease is gone, which is no loss if this attempt has ended it. */
  lose(): void {
    if (!this.isRunning || this.#completing || this.#hard.reason) return;
    this.log("warn", `Stopping ${this.label}, which was cancelled or has lost its lease`);
    this.interrupt(NOT_HELD);
  }

  /** Hands back a task whose handler will not go on. */
  abandon(): void {
    this.end(CANCELLED);
  }

  /** Ends the attempt, unless it has ended. Without an outcome, it needs no report. */
  end(outcome: Outcome | undefined): void {
    if (this.isRunning && outcome) this.outcomes.push(outcome);
    this.isRunning = false;
    this.endedAt ??= now();
    clearTimeout(this.#timer);
  }

  #startClock(): void {
    if (this.#timeoutMs === Infinity || !this.isRunning) return;
    this.#deadline = now() + this.#timeoutMs;
    this.#timer = setTimeout(() => this.#timeOut(), this.#timeoutMs).unref();
  }

  /** No timer fires while a handler blocks the event loop. */
  #checkClock(): void {
    if (!this.#completing && now() > this.#deadline) this.#timeOut();
  }

  #timeOut(): void {
    if (this.timedOut || !this.isRunning) return;
    const message = `the handler has not ended within ${this.#timeoutMs / 1000} s`;
    // The type is that of every runner, so that one error rule fits all.
    const failure: Failure = {
      type: "rdq_runner.TimedOut",
      message,
      class: "AMBIGUOUS",
      cause: "timeout",
      still_running: true,
    };
    this.outcomes.push({ kind: "failed", failure });
    this.timedOut = true;
    this.interrupt(message);
    this.#changed?.();
  }

  /** Returns the reason of a signal that the handler's own code has taken. */
  #toldBy(): CancelledError | undefined {
    return (this.#soft.isTaken ? this.#soft.reason : undefined) ?? (this.#hard.isTaken ? this.#hard.reason : undefined);
  }

  /**
   * Many handlers answer an abort by returning, with their work half done. So may middleware, in place of calling the
   * handler or passing its error on. After `signal` no return counts, since middleware may have lent that to the handler.
   */
  #isCutShort(): boolean {
    return this.#hasRefused || this.#wasInterrupted() || (!this.#hasFinished && this.#soft.isSeen);
  }

  #wasInterrupted(): boolean {
    return this.#hard.isSeen || (this.#hard.reason !== undefined && this.#soft.isSeen);
  }

  #judge(error: unknown): Outcome {
    const snooze = snoozeIn(error);
    if (snooze && !this.timedOut) return { kind: "snoozed", reason: storable(snooze.message), delayMs: snooze.delayMs };
    const chain: unknown[] = causes(error);
    // After an abort, libraries throw all kinds of errors, and none is the task's fault.
    if (this.#wasInterrupted() || chain.includes(this.#soft.reason) || chain.includes(this.#hard.reason))
      return CANCELLED;
    const unstarted = chain.find((link) => link instanceof NoConnectionError);
    if (unstarted) {
      const reason = "the worker had no connection for the handler";
      return { kind: "released", reason, delayMs: SHORTAGE_DELAY_MS, refusal: unstarted.cause };
    }
    const [away] = onlyOf(error, UnavailableError);
    if (away)
      return { kind: "released", reason: UnavailableError.REASON, delayMs: SHORTAGE_DELAY_MS, refusal: away.cause };
    return failed(error);
  }
}

/** Returns the outcome of a handler that has ended with this error. */
function failed(error: unknown): Outcome {
  return { kind: "failed", failure: { ...describeFailure(error), still_running: false } };
}

/** A checkpoint in the database, fenced by the token of its attempt. */
class ClaimedCheckpoint implements CheckpointStore {
  #lastCall: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly attempt: Attempt,
    private readonly sessions: SessionPool,
  ) {}

  async load(): Promise<string> {
    const [row] = await this.#call("select rdq.load_checkpoint($1::uuid, $2::uuid)");
    return row?.[0] ?? "null";
  }

  async save(json: string): Promise<void> {
    await this.#call("select rdq.save_checkpoint($1::uuid, $2::uuid, $3::jsonb)", json);
  }

  async #call(sql: string, ...values: string[]): Promise<Row[]> {
    const { attempt, sessions } = this;
    if (attempt.isTransactional) {
      throw new PermanentError(
        "a transactional handler has no checkpoint, because a failure rolls back all its work; " +
          "use handle, and commit each step",
      );
    }
    // One at a time, because on another connection a save could overtake an earlier one.
    const answer = this.#lastCall.then(() => sessions.query(sql, [attempt.task.id, attempt.token, ...values]));
    this.#lastCall = answer.catch(ignore);
    return answer.catch((error: unknown) => {
      if (error instanceof UnavailableError) throw error;
      const code = codeOf(error);
      // Without the cause, which may quote the value.
      if (TOO_DEEP_OR_LARGE.test(code)) throw new PermanentError(summary(error));
      if (UNSTORABLE.test(code)) throw new PermanentError(`the database cannot store the checkpoint (${code})`);
      if (code !== "RD004") throw error;
      attempt.lose();
      throw attempt.refuse(attempt.interrupt(NOT_HELD));
    });
  }
}

/** What a handler sees of its attempt. A log of it shows neither payload nor token. */
class Context implements TaskContext {
  readonly #attempt: Attempt;
  readonly #sessions: SessionPool;
  #checkpoint: CheckpointStore | undefined;

  constructor(attempt: Attempt, sessions: SessionPool) {
    this.#attempt = attempt;
    this.#sessions = sessions;
  }

  get [CHECKPOINT](): CheckpointStore {
    return (this.#checkpoint ??= new ClaimedCheckpoint(this.#attempt, this.#sessions));
  }

  get signal(): AbortSignal {
    return this.#attempt.take("signal");
  }

  get stopping(): AbortSignal {
    return this.#attempt.take("stopping");
  }

  get complete(): TaskContext["complete"] {
    return (transaction) => this.#attempt.complete(transaction);
  }
}

/** Returns the handler's context for middleware, whose looks at the signals do not count as the handler's. */
export function forMiddleware(context: TaskContext, attempt: Attempt): TaskContext {
  return new Proxy(context, {
    get: (target, key): unknown => (key === "signal" || key === "stopping" ? attempt[key] : Reflect.get(target, key)),
  });
}
