import type pg from "pg";
import { survivePoolErrors } from "../database.js";
import { PermanentError } from "../errors.js";
import { checkOptions } from "../options.js";
import { unlessSnooze } from "../snooze.js";
import { checkName } from "../storable.js";
import type { Handler, Middleware, Task, TaskType, TransactionalHandler } from "../task.js";
import { type Body, forMiddleware } from "./attempt.js";
import { Exchanger } from "./exchanger.js";
import { type HandlerOptions, type Policy, policyOf } from "./policy.js";
import { type Settings, settingsOf, type WorkerOptions } from "./settings.js";
import { inTransaction } from "./transaction.js";

const STOP_SIGNALS = ["SIGINT", "SIGTERM"] as const;
const RUN_OPTIONS = { signal: true };

/**
 * Claims the tasks of its handlers' queues, runs them, and reports the results. While it runs, it has three connections
 * of its own, or four once 200 tasks end together, and up to four more if handlers use checkpoints. It outlasts any
 * outage of the database.
 *
 * Handlers share the event loop with the renewal of their leases, so move long computations to a worker thread.
 *
 * @example
 * await new Worker({ concurrency: 50 }).handle(charge, (task, { signal }) => bank.charge(task.payload, signal)).run();
 */
export class Worker {
  readonly #settings: Settings;
  readonly #bodies = new Map<string, Map<string, Body>>();
  readonly #policies = new Map<string, Record<string, Policy>>();
  readonly #middleware: Middleware[] = [];
  #running = false;

  /** @throws TypeError if an option is unknown, and RangeError if one is out of its range */
  constructor(options: WorkerOptions = {}) {
    this.#settings = settingsOf(options);
  }

  /**
   * Registers the handler of a type, and serves its queue. A payload that cannot be decoded is a dead letter.
   *
   * @param options its own retry policy, such as `{ maxAttempts: 20 }`
   * @throws TypeError if an option is unknown, or its value is no number
   */
  handle<T>(type: TaskType<T>, handler: Handler<NoInfer<T>>, options: HandlerOptions = {}): this {
    return this.#register(type, handler, options, (bytes, context, attempt) => {
      const task = decode(type, bytes);
      return attempt.ownCode(() => unlessSnooze(handler(task, context)));
    });
  }

  /** Registers a handler that gets a client of your pool, in a transaction that also completes the task. */
  handleInTransaction<T>(
    type: TaskType<T>,
    pool: pg.Pool,
    handler: TransactionalHandler<NoInfer<T>>,
    options: HandlerOptions = {},
  ): this {
    survivePoolErrors(pool);
    return this.#register(type, handler, options, (bytes, context, attempt) => {
      const task = decode(type, bytes);
      return inTransaction(pool, attempt, (client) =>
        attempt.ownCode(() => unlessSnooze(handler(task, context, client))),
      );
    });
  }

  /** Wraps every attempt. The first middleware is the outermost, and all are outside a handler's transaction. */
  use(middleware: Middleware): this {
    this.#requireIdle();
    this.#middleware.push(middleware);
    return this;
  }

  /**
   * Works until `signal` aborts; without one, until SIGINT or SIGTERM, of which a second one ends the process. Then it
   * claims no more, and reports handlers as they end. After `graceMs`, it aborts the rest and hands their tasks back.
   * That costs no attempt, but a task that must not be repeated becomes a dead letter if its handler had begun. It
   * resolves at most seven seconds after the grace, even in an outage, and can then be run again.
   * A handler that ignores its signal keeps its task, also after that, until it or the process ends.
   *
   * It rejects only at its start, if the login is refused, a policy is wrong, the schema is too old, or the schema, a
   * queue or a right is missing. If the database cannot be reached, it keeps trying. A queue that is dropped or forbidden
   * later is logged, and left out until it is back.
   */
  async run(options: { signal?: AbortSignal | undefined } = {}): Promise<void> {
    checkOptions("run", options, RUN_OPTIONS);
    if (options.signal) return this.#work(false, options.signal);
    const controller = new AbortController();
    const stop = () => {
      for (const name of STOP_SIGNALS) process.off(name, stop);
      controller.abort();
    };
    for (const name of STOP_SIGNALS) process.on(name, stop);
    return this.#work(false, controller.signal).finally(stop);
  }

  /**
   * Works until it holds no task and none can start within a second, so it suits tests and batch jobs. It carries a bulk
   * redrive through, and does not wait for later retries. It rejects as `run` does, and if the database cannot be reached
   * at the start.
   */
  async runUntilIdle(options: { signal?: AbortSignal | undefined } = {}): Promise<void> {
    checkOptions("runUntilIdle", options, RUN_OPTIONS);
    return this.#work(true, options.signal);
  }

  async #work(untilIdle: boolean, signal: AbortSignal | undefined): Promise<void> {
    this.#requireIdle();
    if (this.#bodies.size === 0) throw new Error("a worker needs a handler");
    if (signal?.aborted) return;
    const wrapped = (bodies: Map<string, Body>) =>
      new Map(Array.from(bodies, ([name, body]) => [name, this.#middleware.reduceRight(wrap, body)]));
    const routes = new Map(Array.from(this.#bodies, ([queue, bodies]) => [queue, wrapped(bodies)]));
    const exchanger = new Exchanger(this.#settings, routes, this.#policies, untilIdle);
    this.#running = true;
    signal?.addEventListener("abort", exchanger.stop);
    try {
      await exchanger.run();
    } finally {
      signal?.removeEventListener("abort", exchanger.stop);
      this.#running = false;
    }
  }

  #register(
    { queue, handler: name }: { queue: string; handler: string },
    handler: unknown,
    options: HandlerOptions,
    body: Body,
  ): this {
    this.#requireIdle();
    const bodies = this.#bodies.get(queue) ?? new Map<string, Body>();
    checkName("handler", name);
    if (typeof handler !== "function") throw new TypeError(`the handler ${name} is no function`);
    if (bodies.has(name)) throw new Error(`the queue ${queue} has a handler ${name} already`);
    this.#policies.set(queue, { ...this.#policies.get(queue), [name]: policyOf(name, options) });
    this.#bodies.set(queue, bodies.set(name, body));
    return this;
  }

  #requireIdle(): void {
    if (this.#running) throw new Error("the worker is running");
  }
}

function wrap(inner: Body, middleware: Middleware): Body {
  return async (task, context, attempt) => {
    let running = 0;
    await middleware(task, forMiddleware(context, attempt), async () => {
      running++;
      try {
        await inner(task, context, attempt);
      } finally {
        running--;
      }
    });
    // Otherwise the task would succeed before its work is done.
    if (running > 0) throw new TypeError("a middleware has returned without awaiting next()");
  };
}

function decode<T>(type: TaskType<T>, task: Task<Buffer>): Task<T> {
  try {
    return { ...task, payload: type.decode(task.payload) };
  } catch (cause) {
    throw new PermanentError("the payload is malformed", { cause });
  }
}
