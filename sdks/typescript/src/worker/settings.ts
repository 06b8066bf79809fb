import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import type pg from "pg";
import { checkOptions, type OptionNames } from "../options.js";

/** Takes a worker's messages, which quote no payload, and errors only with `logErrors`. `console` and pino fit. */
export type Logger = Record<"debug" | "info" | "warn" | "error", (message: string) => void>;

/** Takes a sample of a metric: add it to a counter, or to a histogram if the name ends with `_seconds`. */
export type Metrics = (name: string, labels: Readonly<Record<string, string>>, value: number) => void;

/** The options of a worker. A time may be at most 24 days, which is the limit of Node's timers. */
export interface WorkerOptions {
  /** A URL or the options of a client; by default, the `PG…` variables. The role needs the capability `worker`. */
  connection?: string | pg.ClientConfig | undefined;
  /** How many handlers run at once, from 1 to 10,000. The default is 8. */
  concurrency?: number | undefined;
  /**
   * Limits the time of a handler, in place of its queue's `handler_timeout`. Then the attempt fails as ambiguous, its
   * signal aborts, and another may take its slot. At most 64 such handlers run on beside the slots.
   */
  timeoutMs?: number | undefined;
  /** How often an idle worker looks for tasks that no notification has announced. The default is 5 seconds. */
  pollIntervalMs?: number | undefined;
  /** How long a shutdown waits for handlers. The default is 20 seconds, which fits the 30 of Kubernetes. */
  graceMs?: number | undefined;
  /** Names the worker in the history. Each needs its own name; the default has the host and the process. */
  name?: string | undefined;
  /** Is recorded with each attempt, so that the history shows which deploy has mended a cause. */
  codeVersion?: string | undefined;
  /** By default, warnings and errors go to the console. */
  logger?: Logger | undefined;
  /** Logs every failure with its message and stack, which may quote secrets. By default, only the first of each type. */
  logErrors?: boolean | undefined;
  /** Gets the metrics of each attempt once it is recorded, under the names that the Python runner has. */
  metrics?: Metrics | undefined;
}

const WORKER_OPTIONS: OptionNames<WorkerOptions> = {
  connection: true,
  concurrency: true,
  timeoutMs: true,
  pollIntervalMs: true,
  graceMs: true,
  name: true,
  codeVersion: true,
  logger: true,
  logErrors: true,
  metrics: true,
};

export interface Settings {
  connection: pg.ClientConfig;
  concurrency: number;
  timeoutMs: number | undefined;
  pollIntervalMs: number;
  graceMs: number;
  name: string;
  codeVersion: string | undefined;
  logErrors: boolean;
  metrics: Metrics | undefined;
  log: (level: keyof Logger, message: string) => void;
}

export const LONGEST_TIMER_MS = 24 * 86_400_000;

/** Checks the options, and adds the defaults. */
export function settingsOf(options: WorkerOptions): Settings {
  checkOptions("Worker", options, WORKER_OPTIONS);
  const { connection = {}, logger } = options;
  if (typeof connection !== "string" && "query" in connection) {
    throw new TypeError(
      "connection must be a URL or the options of a client, because a worker opens its own connections",
    );
  }
  return {
    connection: typeof connection === "string" ? { connectionString: connection } : connection,
    concurrency: whole("concurrency", options.concurrency, 1, 10_000) ?? 8,
    timeoutMs: whole("timeoutMs", options.timeoutMs, 1, LONGEST_TIMER_MS),
    pollIntervalMs: whole("pollIntervalMs", options.pollIntervalMs, 1, LONGEST_TIMER_MS) ?? 5000,
    graceMs: whole("graceMs", options.graceMs, 0, LONGEST_TIMER_MS) ?? 20_000,
    name: label("name", options.name) ?? `${hostname()}:${process.pid}:${randomUUID().slice(0, 6)}`,
    codeVersion: label("codeVersion", options.codeVersion),
    logErrors: options.logErrors ?? false,
    metrics: options.metrics,
    log(level, message) {
      try {
        if (logger) logger[level](message);
        else if (level === "warn" || level === "error") console[level](`rdq: ${message}`);
      } catch {
        // A broken logger must not keep the worker from renewing and reporting.
      }
    },
  };
}

function whole(option: string, value: number | undefined, least: number, most: number): number | undefined {
  if (value === undefined || (Number.isInteger(value) && value >= least && value <= most)) return value;
  throw new RangeError(`${option} is ${value}; give a whole number from ${least} to ${most}`);
}

function label(option: string, value: string | undefined): string | undefined {
  if (value === undefined || /^\P{Cc}{1,240}$/u.test(value)) return value;
  throw new RangeError(`${option} must have 1 to 240 characters, and no control characters`);
}
