import { call, codeOf, hasOwnQuery, isClient, isPool, type Queryable, survivePoolErrors } from "./database.js";
import { type Envelope, parseEnvelope } from "./envelope.js";
import { CancelledError } from "./errors.js";
import { describeFailure, once } from "./failure.js";
import { newId } from "./ids.js";
import { checkOptions, type OptionNames } from "./options.js";
import { StorePatience } from "./patience.js";
import { belongsToAttempt, isRunning, lineage } from "./running.js";
import { snoozeIn, unlessSnooze } from "./snooze.js";
import { checkName, checkStorable } from "./storable.js";
import { store } from "./store.js";
import type { TaskType } from "./task.js";

/** The options of a client. */
export interface RdqOptions {
  /**
   * Adds headers to each task, whose own headers win. For OpenTelemetry, give
   * `(headers) => propagation.inject(context.active(), headers)`.
   */
  inject?: ((headers: Record<string, string>) => void) | undefined;
}

/** The options of one task. */
export interface SubmitOptions {
  /** A UUID of your own, which makes the submit idempotent for as long as the task is kept. */
  id?: string | undefined;
  /** Submits nothing while a live task of the queue has the same key; or only a waiting one, by its `dedupe_while`. */
  dedupeKey?: string | undefined;
  /** The lane, such as a tenant, whose limits, breaker and order the task shares. */
  lane?: string | undefined;
  /** The earliest start. */
  runAt?: Date | undefined;
  /** Puts off the start, by the database's clock. With `runAt` as well, the later time counts. */
  delayMs?: number | undefined;
  /** The deadline, in place of the queue's `give_up_after`. */
  giveUpAt?: Date | undefined;
  /** The budget, from 1 to 10,000, in place of the queue's and the handler's. */
  maxAttempts?: number | undefined;
  /** The version of the handler that the task was made for. */
  handlerVersion?: string | undefined;
  /** The media type, in place of that of the task's type. */
  contentType?: string | undefined;
  /** Together they may have 16 KiB, and no name may begin with `rdq.`. */
  headers?: Readonly<Record<string, string>> | undefined;
  /**
   * The failure that made you submit this work. It is recorded as attempt 1, and does not use up the budget. On a pool,
   * the submit then waits out a short outage, as a guard does. A `SnoozeError` only delays the task.
   */
  error?: unknown;
}

/** One task of a bulk submit. */
export interface NewTask<T> extends SubmitOptions {
  payload: T;
}

/** The answer to a submit. */
export interface Submitted {
  /** The task that stands for the work. */
  id: string;
  /** `new` if this submit has stored it, `known` if its id was submitted before, `joined` if it has the dedupe key. */
  outcome: "new" | "known" | "joined";
}

const CLIENT_OPTIONS: OptionNames<RdqOptions> = { inject: true };
const GUARD_OPTIONS: OptionNames<Omit<SubmitOptions, "error">> = {
  id: true,
  dedupeKey: true,
  lane: true,
  runAt: true,
  delayMs: true,
  giveUpAt: true,
  maxAttempts: true,
  handlerVersion: true,
  contentType: true,
  headers: true,
};
const SUBMIT_OPTIONS: OptionNames<SubmitOptions> = { ...GUARD_OPTIONS, error: true };
const NEW_TASK_OPTIONS: OptionNames<NewTask<unknown>> = { payload: true, ...SUBMIT_OPTIONS };

const SUBMIT = `select json_build_object('id', h.task_id, 'outcome', h.outcome)::text
from jsonb_to_record($1::text::jsonb) as o (
  headers jsonb, run_at timestamptz, delay float8, give_up_at timestamptz, max_attempts integer, dedupe_key text,
  handler_version text, task_id uuid, lane text, error jsonb
)
cross join rdq.hand_over(
  $2::text, $3::text, decode($4::text, 'base64'), content_type => $5::text, error => o.error, headers => o.headers,
  run_at => greatest(o.run_at, clock_timestamp() + make_interval(secs => o.delay)), give_up_at => o.give_up_at,
  max_attempts => o.max_attempts, dedupe_key => o.dedupe_key, handler_version => o.handler_version,
  task_id => o.task_id, lane => o.lane
) h`;

// With null for the options, the database takes a faster path.
const SUBMIT_MANY = `select json_build_object('id', h.task_id, 'outcome', h.outcome)::text
from (
  select
    array_agg($1::text) as handlers,
    array_agg(decode(payload, 'base64') order by place) as payloads,
    array_agg(content_type order by place) as content_types,
    bool_or(o <> '{}') as has_options,
    array_agg(case when o -> 'delay' is null then o else o - 'delay' || jsonb_build_object('run_at', greatest(
      (o ->> 'run_at')::timestamptz, clock_timestamp() + make_interval(secs => (o -> 'delay')::float8)
    )) end order by place) as options
  from rows from (json_to_recordset($2::text::json) as (payload text, "contentType" text, options jsonb))
    with ordinality as given (payload, content_type, o, place)
) t
cross join rdq.hand_over_many($3::text, handlers, payloads, content_types, case when has_options then options end)
  with ordinality as h
order by h.ordinality`;

const NO_TRANSACTION = "25P01";
/** This error tells `rdq.hand_over` to store no failure. */
const SNOOZED = { class: "SNOOZED" };

/**
 * Submits tasks. Every method rejects with an `RdqError` if rdq refuses the call, and with a `TypeError` for an option
 * that it does not have.
 *
 * @example
 * const rdq = new Rdq(pool);
 * await rdq.within(client).submit(charge, { order: 42 }, { lane: "acme" });
 */
export class Rdq {
  readonly #db: Queryable;
  readonly #options: RdqOptions;
  #patience: StorePatience;

  /** It neither connects nor closes `db`. A pool gets a listener, so that a lost connection cannot end the process. */
  constructor(db: Queryable, options: RdqOptions = {}) {
    checkOptions("Rdq", options, CLIENT_OPTIONS);
    survivePoolErrors(db);
    this.#db = db;
    this.#options = options;
    this.#patience = StorePatience.of(db);
  }

  /** Returns a client with the same options whose calls join this transaction. It neither commits nor rolls back. */
  within(transaction: Queryable): Rdq {
    const client = new Rdq(transaction, this.#options);
    // An adapter is often a new object for each call.
    if (!isPool(transaction)) client.#patience = this.#patience;
    return client;
  }

  /**
   * Installs or upgrades the schema, in one transaction. It is safe at every start of every process: they take turns,
   * and a current or newer schema is left alone.
   */
  async migrate(): Promise<void> {
    // It has a megabyte, which a process that does not migrate need not load.
    const { script } = await import("./script.js");
    const level = isPool(this.#db) ? "set transaction isolation level read committed;\n" : "";
    await this.#db.query(level + script, []);
  }

  /** Submits a task. In a transaction, it exists once that commits. */
  async submit<T>(type: TaskType<T>, payload: NoInfer<T>, options: SubmitOptions = {}): Promise<Submitted> {
    checkOptions("submit", options, SUBMIT_OPTIONS);
    const task = this.#encode(type, payload, options);
    const answers: unknown[] = await this.#storeAll([task], async (db) => [await this.#submit(db, type, task)]);
    return answers[0] as Submitted;
  }

  /** Submits tasks in one round trip, all or none, and answers in their order. */
  async submitMany<T>(type: TaskType<T>, tasks: Iterable<NewTask<NoInfer<T>>>, ...none: never[]): Promise<Submitted[]> {
    if (none.some(Boolean)) throw new TypeError("submitMany takes options in each task, beside its payload");
    const all = Array.from(tasks, (task) => {
      checkOptions("submitMany", task, NEW_TASK_OPTIONS);
      return this.#encode(type, task.payload, task);
    });
    const errors = once(all.map(({ options }) => options.error));
    // A snooze is no failure, so no later task can name it by its position.
    for (const [index, { options }] of all.entries()) if (options.error !== SNOOZED) options.error = errors[index];
    return all.length
      ? this.#storeAll(all, (db) => call(db, SUBMIT_MANY, type.handler, JSON.stringify(all), type.queue))
      : [];
  }

  /**
   * Does some work now, and submits it with its error only if it fails. If this resolves, the work is done or stored, and
   * a consumer may acknowledge its message. Derive the `id` from the message, so that a redelivery makes no second task.
   *
   * An option that cannot be stored, such as an `id` that is no UUID, is a `RangeError` before the work.
   *
   * If the work throws a `SnoozeError`, the task has that delay and no failure.
   *
   * In a transaction, the work runs in a savepoint, so a failure undoes its writes and leaves the transaction usable. Run
   * one guard at a time there, and acknowledge after your commit.
   *
   * With a pool, the task commits at once, and the guard gives up on that after ten seconds. If the caller holds a
   * connection, give rdq a pool of its own, or use `within`. If the task cannot be stored, this rejects with the reason,
   * whose property `callError` is the error of the work.
   *
   * If the database is down or read-only, the failed calls of a pool wait for it during the first ten seconds of the
   * outage. After that, each tries once.
   *
   * A handler may call the same guarded code. If a running task stands for the same work, this rejects with the error of
   * the work, so that the attempt fails.
   *
   * @returns the task, or undefined if the work has succeeded
   */
  async guard<T>(
    type: TaskType<T>,
    payload: NoInfer<T>,
    work: (payload: T) => unknown,
    options: Omit<SubmitOptions, "error"> = {},
  ): Promise<Submitted | undefined> {
    checkName("queue", type.queue);
    checkName("handler", type.handler);
    checkOptions("guard", options, GUARD_OPTIONS);
    // First, because the work may change the payload and the options.
    const { id, lane } = options;
    const task = this.#encode(type, payload, { ...options, headers: { ...options.headers, ...lineage() } });
    checkStorable(task.options, task.contentType);
    const hasSavepoint = await this.#savepoint();
    let failure: { error: unknown } | undefined;
    try {
      await unlessSnooze(work(payload));
    } catch (error) {
      failure = { error };
    }
    let submitted;
    try {
      if (hasSavepoint) {
        if (failure) await this.#db.query("rollback to savepoint rdq_guard", []);
        await this.#db.query("release savepoint rdq_guard", []);
      }
      if (!failure) return undefined;
      // The reason of a handler's signal only tells that handler to stop.
      const { cause } = Object(failure.error) as { cause?: unknown };
      if (failure.error instanceof CancelledError || cause instanceof CancelledError) throw failure.error;
      if (!belongsToAttempt(type, Buffer.from(task.payload, "base64"), { id, lane })) {
        const snooze = snoozeIn(failure.error);
        if (snooze) task.options.delay = Math.max(task.options.delay ?? 0, snooze.delayMs / 1000);
        task.options.error = { ...(snooze ? SNOOZED : describeFailure(failure.error)), unless_running: true };
        const isCallersConnection = hasSavepoint || isClient(this.#db);
        submitted = await (isCallersConnection
          ? this.#submit(this.#db, type, task)
          : this.#storeAlone(type, task, failure.error));
      }
    } catch (error) {
      if (failure && error !== failure.error) Reflect.set(Object(error) as object, "callError", failure.error);
      throw error;
    }
    // There is no id if the work runs as a callback. And a dedupe key may have joined it to the caller's own task.
    if (!submitted?.id || (submitted.outcome === "joined" && isRunning(submitted.id))) throw failure.error;
    return submitted;
  }

  /** Returns a task with its history. This needs the capability `viewer`, and the payload needs `inspector`. */
  async envelope(id: string): Promise<Envelope> {
    const [json] = await call(this.#db, "select rdq.envelope($1::text::uuid)::text", id);
    return parseEnvelope(json);
  }

  /** Returns the whole envelope, as an import takes it, with the keys that `Envelope` lacks, such as the checkpoint. */
  async envelopeJson(id: string): Promise<string> {
    const [json = ""] = await call<string>(this.#db, "select to_json(rdq.envelope($1::text::uuid)::text)::text", id);
    return json;
  }

  /** Commits a failed call, once, however often its commit goes unanswered. */
  async #storeAlone(type: { queue: string; handler: string }, task: Encoded, callError: unknown): Promise<Submitted> {
    task.options.task_id ??= newId();
    let answer: Submitted | undefined;
    const submit = async (db: Queryable) => {
      const next = await this.#submit(db, type, task);
      // On a pool, the answer comes before the commit. If the work does not run now, the caller is not its receiver,
      // and what a repeat finds running is the task that this try has stored.
      task.options.error = { ...(task.options.error as object), unless_running: !next.id };
      return (answer = after(next, answer));
    };
    return store(this.#db, { patience: this.#patience, isLimited: true, callError, submit });
  }

  /** Submits tasks, each once. Only failed calls wait, and only on a plain pool: others may be in a transaction. */
  async #storeAll(tasks: Encoded[], send: (db: Queryable) => Promise<Submitted[]>): Promise<Submitted[]> {
    const hasFailed = tasks.some(({ options }) => options.error);
    if (!hasFailed || !isPool(this.#db) || hasOwnQuery(this.#db)) return send(this.#db);
    for (const { options } of tasks) options.task_id ??= newId();
    let answers: Submitted[] = [];
    const submit = async (db: Queryable) =>
      (answers = (await send(db)).map((next, index) => after(next, answers[index])));
    return store(this.#db, { patience: this.#patience, isLimited: false, submit });
  }

  async #submit(
    db: Queryable,
    type: { queue: string; handler: string },
    { options, payload, contentType }: Encoded,
  ): Promise<Submitted> {
    const rows = await call(db, SUBMIT, JSON.stringify(options), type.queue, type.handler, payload, contentType);
    return rows[0] as Submitted;
  }

  async #savepoint(): Promise<boolean> {
    if (isPool(this.#db)) return false;
    try {
      await this.#db.query("savepoint rdq_guard", []);
      return true;
    } catch (error) {
      if (codeOf(error) === NO_TRANSACTION) return false;
      throw error;
    }
  }

  #encode<T>(type: TaskType<T>, payload: T, options: SubmitOptions): Encoded {
    const headers: Record<string, string> = {};
    this.#options.inject?.(headers);
    Object.assign(headers, options.headers);
    // JSON would turn these into null, and the option would be lost without a word.
    for (const name of ["runAt", "delayMs", "giveUpAt", "maxAttempts"] as const) {
      if (!Number.isFinite(Number(options[name] ?? 0))) throw new RangeError(`${name} is ${String(options[name])}`);
    }
    const bytes = type.encode(payload);
    const snooze = snoozeIn(options.error);
    const delayMs = snooze ? Math.max(snooze.delayMs, options.delayMs ?? 0) : options.delayMs;
    return {
      payload: Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString("base64"),
      contentType: options.contentType ?? type.contentType,
      options: {
        task_id: options.id,
        dedupe_key: options.dedupeKey,
        lane: options.lane,
        run_at: options.runAt && new Date(options.runAt),
        delay: delayMs === undefined ? undefined : delayMs / 1000,
        give_up_at: options.giveUpAt && new Date(options.giveUpAt),
        max_attempts: options.maxAttempts,
        handler_version: options.handlerVersion,
        headers: Object.keys(headers).length ? headers : undefined,
        error: options.error === undefined ? undefined : snooze ? SNOOZED : describeFailure(options.error),
      },
    };
  }
}

/** Returns the answer for the caller, given that of an earlier try, which may have committed. */
function after(next: Submitted, earlier: Submitted | undefined): Submitted {
  return next.outcome === "known" && earlier?.outcome === "new" ? earlier : next;
}

/** A task as the statements take it, with the payload in base64. */
interface Encoded {
  payload: string;
  contentType: string;
  options: { error: unknown; delay: number | undefined; [name: string]: unknown };
}
