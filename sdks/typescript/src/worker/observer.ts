import type { Failure } from "../failure.js";
import { now } from "./alarm.js";
import type { Attempt, Routes } from "./attempt.js";
import { summary } from "./session.js";
import type { Settings } from "./settings.js";

const HOUR_MS = 3_600_000;
const MOST_KINDS = 100;

/** What the database has made of a report. A success has none of it. */
export interface Verdict {
  stale?: boolean | null;
  deadReason?: string | null;
  errorClass?: string | null;
}

/** Tells the log and the metrics how attempts have ended. */
export class Observer {
  readonly #kinds = new Set<string>();
  #forgetAt = 0;

  constructor(
    private readonly settings: Settings,
    private readonly routes: Routes,
  ) {}

  /** Takes the answer to an attempt's next report. One that has none was completed by its own transaction. */
  ended(attempt: Attempt, { stale, deadReason, errorClass }: Verdict = {}): void {
    // After a timeout, the handler's end is reported too.
    if (attempt.isObserved) return;
    attempt.isObserved = true;
    const { log, metrics } = this.settings;
    const { id, queue, handler, attemptNo } = attempt.task;
    const next = attempt.outcomes[0];
    if (next?.kind === "failed") this.#failed(attempt, next.failure);
    if (next?.kind === "released" && !stale)
      log("warn", `Handed back ${attempt.label}: ${next.reason}${next.refusal ? `: ${summary(next.refusal)}` : ""}`);
    if (stale) log("debug", `The report of task ${id} was stale`);
    else if (deadReason) log("warn", `Task ${id} is a dead letter (${deadReason}) of ${queue}/${handler}`);
    else if (errorClass) log("info", `Task ${id} has failed (${errorClass}), and will be retried`);
    else if (next?.kind === "snoozed") log("debug", `Task ${id} has snoozed for ${next.delayMs} ms`);
    if (!metrics) return;
    const outcome = stale ? "STALE" : next?.kind === "snoozed" ? "RELEASED" : (next?.kind ?? "succeeded").toUpperCase();
    const pair = { queue, handler: this.routes.get(queue)?.has(handler) ? handler : "_unknown" };
    try {
      metrics("rdq_attempts_total", { ...pair, outcome, error_class: errorClass ?? "" }, 1);
      if (deadReason) metrics("rdq_dead_letters_total", { ...pair, reason: deadReason }, 1);
      if (stale || outcome === "RELEASED") return;
      metrics("rdq_attempt_duration_seconds", pair, ((attempt.endedAt ?? now()) - attempt.claimedAt) / 1000);
      if (deadReason) return;
      if (errorClass) metrics("rdq_retries_total", pair, 1);
      else if (attemptNo > 1) metrics("rdq_successes_after_retry_total", pair, 1);
    } catch (error) {
      if (this.#isNew("metrics")) log("error", `The function for metrics has failed: ${String(error)}`);
    }
  }

  #failed({ label, task }: Attempt, { type, message, stack = "" }: Failure): void {
    const { log, logErrors } = this.settings;
    if (logErrors) {
      log("warn", `Attempt failed: ${label}: ${type}: ${message}\n${stack}`);
    } else if (this.#isNew(`${task.queue} ${task.handler} ${type}`)) {
      const hint = `To see why, set logErrors, or: select * from rdq.history('${task.id}')`;
      log("warn", `First failure of its kind: ${label}: ${type}. ${hint}`);
    }
  }

  #isNew(kind: string): boolean {
    if (now() >= this.#forgetAt) {
      this.#kinds.clear();
      this.#forgetAt = now() + HOUR_MS;
    }
    if (this.#kinds.has(kind) || this.#kinds.size >= MOST_KINDS) return false;
    this.#kinds.add(kind);
    return true;
  }
}
