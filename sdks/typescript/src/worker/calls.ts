// The SQL of a worker. Spans of time come from the database, because our clock may differ.

import { hostname } from "node:os";
import { codeOf, ignore } from "../database.js";
import { once } from "../failure.js";
import type { Task } from "../task.js";
import { now } from "./alarm.js";
import { Attempt } from "./attempt.js";
import type { Observer, Verdict } from "./observer.js";
import type { Policies } from "./policy.js";
import type { Row, Session } from "./session.js";
import { LONGEST_TIMER_MS, type Settings } from "./settings.js";

const VERSION = "ts 0.8.0";
/** The `rdq.revision()` of this SDK, which a worker needs at its start. */
const NEEDED_REVISION = 46;

// A report must not wait for a lock, because claims would have to wait with it.
const CLAIMS = "rdq.unless_locked($1::uuid[], $2::uuid[]), $2::uuid[]";

// A row without a token is no task, and has a note in its place. No column depends on DateStyle or bytea_output.
const EXCHANGE = `
  select
    claim_token, task_id,
    case when claim_token is null then json_build_object(
      'claimRefused', claim_refused, 'stale', stale, 'deadReason', dead_reason, 'errorClass', error_class
    ) end,
    queue, handler, encode(payload, 'base64'), content_type, nullif(headers, '{}'), lane, handler_version,
    attempt_no, attempt_count, redrive_count, date_part('epoch', created_at), date_part('epoch', give_up_at),
    date_part('epoch', lease_expires_at - claimed_at), date_part('epoch', statement_timestamp() - claimed_at),
    case when lane is null then date_part('epoch', statement_timestamp() - due_at) end,
    case when task_id is null and claim_refused is null and $6::integer > 0 then
      coalesce(date_part('epoch', rdq.next_due_at($4::text[]) - clock_timestamp()), 'infinity')
    end
  from (select) once left join rdq.exchange(
    ${CLAIMS}, $3::jsonb[], $4::text[], $5::text, $6::integer,
    code_version => $7::text, spare => make_interval(secs => $8::float8), request_id => $9::text
  ) on true`;

const SNOOZE = `select stale, dead_reason from rdq.snooze_many(${CLAIMS}, $3::interval[], $4::text[])`;

// It is one statement, so that a wrong value for one queue leaves all as they are. All workers lock queues in this order.
const DECLARE = `
  select d.queue, d.handler, d.policy, d.remedy
  from (select * from jsonb_each($1::jsonb) order by key collate "C") q
  cross join rdq.declare_policies(array[q.key], q.value) d`;

type Answer = [
  token: string | null,
  id: string,
  note: string,
  queue: string,
  handler: string,
  payload: string,
  contentType: string,
  headers: string | null,
  lane: string | null,
  handlerVersion: string | null,
  attemptNo: string,
  attemptCount: string,
  redriveCount: string,
  createdAt: string,
  giveUpAt: string | null,
  lease: string,
  passed: string,
  waited: string | null,
  untilDue: string | null,
];
type Note = Verdict & { claimRefused: string | null };

/** The answer to a claim. */
export interface Exchanged {
  claimed: Attempt[];
  /** What {@link Calls.untilDue} would return. Only a claim without any other answer has it. */
  untilDue?: number | undefined;
}

/** Returns the ids and the tokens as array literals. UUIDs need none of the escaping that pg would spend time on. */
export function claimsOf(attempts: readonly Attempt[]): [string, string] {
  return [`{${attempts.map(({ task }) => task.id).join()}}`, `{${attempts.map(({ token }) => token).join()}}`];
}

/** Groups the attempts whose next reports can share a call. One that was refused goes alone. */
export function alike(attempts: readonly Attempt[]): Iterable<Attempt[]> {
  const groups = new Map<unknown, Attempt[]>();
  for (const attempt of attempts) {
    const next = attempt.outcomes[0];
    const call =
      next?.kind === "released" ? `${attempt.hasBegun} ${next.reason}` : next?.kind === "snoozed" ? SNOOZE : EXCHANGE;
    const key = attempt.refusedUntil === undefined ? call : attempt;
    if (next && !groups.get(key)?.push(attempt)) groups.set(key, [attempt]);
  }
  return groups.values();
}

/** The calls of the exchanger, with a method for each function. `queues` are those served now; `spare` is in seconds. */
export class Calls {
  constructor(
    readonly session: Session,
    private readonly settings: Settings,
    private readonly queues: ReadonlySet<string>,
    private readonly observer: Observer,
  ) {}

  /** Reports the next success or failure of these attempts, and returns the attempts that it has claimed. */
  async exchange(reports: readonly Attempt[], room: number, spare?: number, request?: string): Promise<Exchanged> {
    const { name, codeVersion, log } = this.settings;
    const failures = reports.map(({ outcomes: [next] }) =>
      next?.kind === "failed" ? JSON.stringify(next.failure) : null,
    );
    // With null for "all have succeeded", the database takes a faster path.
    const values = [
      ...claimsOf(reports),
      failures.some(Boolean) ? once(failures) : null,
      [...this.queues],
      name,
      room,
      codeVersion,
      spare,
      request,
    ];
    const askedAt = now();
    const before = (seconds: string | null) => askedAt - Number(seconds ?? Infinity) * 1000;
    const claimed = [];
    let untilDue;
    const notes = new Map<string, Note>();
    for (const row of await this.session.query<Answer>(EXCHANGE, values, "rdq_exchange")) {
      const [token, id, note] = row;
      if (row[18] !== null) untilDue = Number(row[18]) * 1000;
      else if (token === null) notes.set(id, JSON.parse(note) as Note);
      else claimed.push(new Attempt(taskOf(row), token, Number(row[15]) * 1000, before(row[16]), before(row[17]), log));
    }
    for (const { claimRefused } of notes.values()) if (claimRefused) log("warn", `Cannot claim: ${claimRefused}`);
    for (const attempt of reports) this.observer.ended(attempt, notes.get(attempt.task.id));
    return { claimed, untilDue };
  }

  /** Reports attempts that are released alike, that all snooze, or that have all succeeded or failed. */
  async report(attempts: readonly Attempt[]): Promise<void> {
    const next = attempts[0]?.outcomes[0];
    if (next?.kind === "snoozed") return this.#snooze(attempts);
    if (next?.kind !== "released") {
      await this.exchange(attempts, 0);
      return;
    }
    const sql = `select task_id, dead_reason
      from rdq.hand_back(${CLAIMS}, $3::text, make_interval(secs => $4::float8), has_begun => $5::boolean)`;
    const values = [...claimsOf(attempts), next.reason, next.delayMs / 1000, attempts.some(({ hasBegun }) => hasBegun)];
    const deadReasons = new Map(await this.session.query<[string, string | null]>(sql, values));
    for (const attempt of attempts) {
      const deadReason = deadReasons.get(attempt.task.id);
      this.observer.ended(attempt, deadReason === undefined ? { stale: true } : { deadReason });
    }
  }

  /** It does not leave a snooze to be repeated that the database would refuse for ever. */
  async #snooze(attempts: readonly Attempt[]): Promise<void> {
    const snoozes = attempts.flatMap(({ outcomes: [next] }) => (next?.kind === "snoozed" ? [next] : []));
    const delays = snoozes.map(({ delayMs }) => `${Math.ceil(delayMs) / 1000} seconds`);
    const send = (reasons: string[]) => this.session.query(SNOOZE, [...claimsOf(attempts), delays, reasons]);
    const rows = await send(snoozes.map(({ reason }) => reason)).catch((error: unknown) => {
      if (!codeOf(error).startsWith("22")) throw error;
      // The database's encoding lacks a character of a reason.
      return send(snoozes.map(({ reason }) => reason.replace(/\P{ASCII}/gu, "?")));
    });
    for (const [index, attempt] of attempts.entries()) {
      const [stale, deadReason = null] = rows[index] ?? [];
      this.observer.ended(attempt, { stale: stale === "t", deadReason });
    }
  }

  /** Returns the milliseconds until a task is due, which are negative if it is overdue, and infinite if none waits. */
  async untilDue(): Promise<number> {
    const sql = "select date_part('epoch', rdq.next_due_at($1::text[]) - clock_timestamp())";
    const [row] = await this.session.query(sql, [[...this.queues]]);
    return Number(row?.[0] ?? Infinity) * 1000;
  }

  /** Fails if rdq is not installed, or is too old for this SDK. */
  async checkSchema(): Promise<void> {
    const advice = `this SDK needs revision ${NEEDED_REVISION} or newer: run rdq-runner migrate, or call rdq.migrate()`;
    const [row] = await this.session.query("select rdq.revision()").catch((cause: unknown) => {
      const code = codeOf(cause);
      if (code !== "3F000" && code !== "42883") throw cause;
      throw Object.assign(new Error(`the schema rdq is missing or too old; ${advice}`, { cause }), { code });
    });
    const revision = Number(row?.[0]);
    if (revision < NEEDED_REVISION) throw new Error(`the schema rdq has revision ${revision}; ${advice}`);
  }

  /** Stores policies. It logs what the database remarks, and each ban on repeats that only the database has. */
  async declare(policies: Policies): Promise<void> {
    const { log } = this.settings;
    this.session.onNotice = (message, hint) => log("warn", hint ? `${message}. ${hint}` : message);
    const rows = await this.session
      .query<[string, string, string, string]>(DECLARE, [JSON.stringify(Object.fromEntries(policies))])
      .finally(() => (this.session.onNotice = ignore));
    for (const [queue, handler, policy, remedy] of rows) {
      const finding = `The database keeps a ban on repeats for ${queue}/${handler} that this code lacks`;
      log("warn", `${finding}: ${policy}. To remove it: ${remedy}`);
    }
  }

  /** Returns those of the queues that were dropped or forbidden, each with the reason. */
  async refusedQueues(queues: readonly string[]): Promise<Map<string, string>> {
    const sql = "select queue, concat_ws('. ', message, hint) from rdq.refused_queues($1::text[])";
    return new Map(await this.session.query<[string, string]>(sql, [queues]));
  }

  /** Returns the timeout in milliseconds of each queue that has one. */
  async timeouts(): Promise<Map<string, number>> {
    const sql =
      "select queue, date_part('epoch', handler_timeout) from rdq.policies($1::text[]) where handler_timeout is not null";
    const rows = await this.session.query<[string, string]>(sql, [[...this.queues]]);
    return new Map(
      rows.map(([queue, seconds]) => [queue, Math.min(Math.ceil(Number(seconds) * 1000), LONGEST_TIMER_MS)]),
    );
  }

  /** Does a step of the periodic work, and returns the milliseconds until the next. */
  async tick(spare: number | undefined): Promise<number> {
    const sql =
      "select problems, date_part('epoch', again_in) from rdq.upkeep(spare => make_interval(secs => $1::float8))";
    const [[problems, seconds] = [] as Row] = await this.session.query(sql, [spare]);
    if (problems) this.settings.log("warn", `Part of the periodic work has failed: ${problems}`);
    return Number(seconds) * 1000;
  }

  /** Tells a worker that holds no task whether it may stop. */
  async isIdle(spare: number | undefined): Promise<boolean> {
    const sql = "select rdq.is_idle($1::text[], make_interval(secs => $2::float8))";
    const [row] = await this.session.query(sql, [[...this.queues], spare]);
    return row?.[0] === "t";
  }

  async runnerSeen(inFlight: number, unreported: number): Promise<void> {
    const { name, codeVersion, concurrency } = this.settings;
    const sql =
      "select rdq.runner_seen($1::text, $2::text, $3::text, $4::text, $5::text[], $6::integer, $7::integer, $8::integer)";
    await this.session.query(sql, [
      name,
      hostname(),
      VERSION,
      codeVersion,
      [...this.queues],
      concurrency,
      inFlight,
      unreported,
    ]);
  }

  /** Lets others take the lanes and retries for which a stopping worker will not claim. */
  async wakeWorkers(): Promise<void> {
    await this.session.query("select rdq.wake_workers($1::text[])", [[...this.queues]]);
  }

  async runnerGone(): Promise<void> {
    await this.session.query("select rdq.runner_gone($1::text)", [this.settings.name]);
  }
}

function taskOf(row: Answer): Task<Buffer> {
  const [
    ,
    id,
    ,
    queue,
    handler,
    payload,
    contentType,
    headers,
    lane,
    handlerVersion,
    attemptNo,
    attemptCount,
    redriveCount,
    createdAt,
    giveUpAt,
  ] = row;
  return {
    id,
    queue,
    handler,
    payload: Buffer.from(payload, "base64"),
    contentType,
    headers: headers === null ? {} : (JSON.parse(headers) as Record<string, string>),
    lane,
    handlerVersion,
    attemptNo: Number(attemptNo),
    attemptCount: Number(attemptCount),
    redriveCount: Number(redriveCount),
    createdAt: new Date(Number(createdAt) * 1000),
    giveUpAt: giveUpAt === null ? null : new Date(Number(giveUpAt) * 1000),
  };
}
