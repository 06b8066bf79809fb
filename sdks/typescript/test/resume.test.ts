import assert from "node:assert/strict";
import { test } from "node:test";
import {
  CancelledError,
  loadCheckpoint,
  type Metrics,
  PermanentError,
  saveCheckpoint,
  SnoozeError,
  snoozeIn,
  TransientError,
} from "rdq";
import { testContext } from "rdq/testing";
import {
  gate,
  hasStatus,
  HOUR_MS,
  newTable,
  newType,
  newWorker,
  outcomes,
  pool,
  rdq,
  rows,
  start,
  until,
} from "./support.js";

const SAVED = "select value from rdq.saved_value where task_id = $1";

async function hoursUntilDue(id: string): Promise<number> {
  return Math.round((Number((await rdq.envelope(id)).nextAttemptAt) - Date.now()) / HOUR_MS);
}

test("a checkpoint outlives a failure, a snooze and a broken connection", async (t) => {
  const type = await newType({ backoff_base: 0 });
  const { id } = await rdq.submit(type, 1);
  const seen: unknown[] = [];
  const note = (error: unknown) => seen.push(error instanceof CancelledError ? "lost" : (error as Error).name);
  const worker = newWorker({ connection: { application_name: id }, graceMs: HOUR_MS });
  worker.handle(type, async ({ attemptNo }, context) => {
    seen.push(await loadCheckpoint(context));
    if (attemptNo === 1) {
      const own = "application_name = $1 and query like '%load_checkpoint%'";
      seen.push(await rows(`select pg_terminate_backend(pid) from pg_stat_activity where ${own}`, id));
    }
    await Promise.all([saveCheckpoint(context, "earlier"), saveCheckpoint(context, attemptNo)]);
    if (attemptNo < 3) throw attemptNo === 1 ? new Error("down") : new SnoozeError(300);
    // Only the spaces of a jsonb make this too large.
    await saveCheckpoint(context, Array(30_000).fill(0)).catch(note);
    await rows("select rdq.cancel($1::uuid)", id);
    await saveCheckpoint(context, 0).catch(note);
    await loadCheckpoint(context).catch(note);
  });
  const stop = start(t, worker);
  await until(() => hasStatus(id, "DEAD"));
  await stop();
  assert.deepEqual(seen, [undefined, [[true]], 1, 2, "PermanentError", "lost", "lost"]);
  assert.deepEqual(await rows(SAVED, id), [[3]]);
  assert.match(await rdq.envelopeJson(id), /"checkpoint": 3\b/);
});

test("handlers that outlast a shutdown still save and snooze", async (t) => {
  const type = await newType();
  // They are more than the connections for checkpoints.
  const tasks = await rdq.submitMany(
    type,
    Array.from({ length: 5 }, () => ({ payload: 1 })),
  );
  const stopped = gate();
  let running = 0;
  const worker = newWorker().handle(type, async (_, context) => {
    running++;
    await stopped.opened;
    await saveCheckpoint(context, context.signal.aborted);
    return new SnoozeError(2 * HOUR_MS); // as if it were thrown
  });
  const stop = start(t, worker);
  await until(() => running === tasks.length);
  await stop();
  stopped.open();
  for (const { id } of tasks) {
    await until(() => hasStatus(id, "PENDING"));
    assert.deepEqual([await rows(SAVED, id), await hoursUntilDue(id)], [[[true]], 2]);
  }
});

test("a transactional handler rolls back at a snooze, and has no checkpoint", async () => {
  const [type, table] = [await newType(), await newTable()];
  const { id } = await rdq.submit(type, 1, { maxAttempts: 1 });
  await rdq.submit(type, 2, { giveUpAt: new Date(Date.now() + HOUR_MS) });
  const [log, samples]: [string[], string[]] = [[], []];
  const metrics: Metrics = (name, labels) => void samples.push(labels.outcome ?? labels.reason ?? name);
  await newWorker({ metrics, logErrors: true }, log)
    .handleInTransaction(type, pool, async ({ payload }, context, client) => {
      await client.query(`insert into ${table} values ($1)`, [payload]);
      await assert.rejects(saveCheckpoint(context, 1), /rolls back/);
      throw new Error("wrapped", { cause: new SnoozeError(2 * HOUR_MS, "private\0") });
    })
    .runUntilIdle();
  const [attempt] = (await rdq.envelope(id)).attempts;
  assert.deepEqual([attempt?.errorType, attempt?.message, await hoursUntilDue(id)], ["SNOOZED", "private\uFFFD", 2]);
  assert.deepEqual(await rows(`select from ${table}`), []);
  assert.deepEqual(samples.sort(), ["DEADLINE", "RELEASED", "RELEASED"]);
  assert.match(log.join(), /dead letter/);
  assert.doesNotMatch(log.join(), /Attempt failed|Handed back|private/);
});

test("a first call that snoozes is a delayed task, unless its callback runs", async () => {
  const type = await newType();
  const error = new SnoozeError(2 * HOUR_MS);
  const work = () => Promise.reject(error);
  for (const task of [await rdq.guard(type, 1, work), ...(await rdq.submitMany(type, [{ payload: 2, error }]))]) {
    assert.ok(task);
    assert.deepEqual([await outcomes(task.id), await hoursUntilDue(task.id)], [[], 2]);
  }
  const { id } = await rdq.submit(type, 3);
  await rows(
    "select rdq.claim(array[$1], 'elsewhere'), rdq.set_endpoint($1, 'work', 'https://shop.example')",
    type.queue,
  );
  await assert.rejects(rdq.guard(type, 3, work, { id }), SnoozeError);
});

test("a snooze hides no failure, and has a delay that can be stored", () => {
  const short = new SnoozeError(-1);
  assert.equal(snoozeIn(new AggregateError([new SnoozeError(5), short]))?.delayMs, 5);
  assert.equal(snoozeIn(new AggregateError([short, new Error("down")])), undefined);
  assert.equal(snoozeIn(new PermanentError("no", { cause: short })), undefined);
  assert.equal(snoozeIn(new TransientError("no", { cause: short })), undefined);
  for (const delayMs of [NaN, 366 * 24 * HOUR_MS]) assert.throws(() => new SnoozeError(delayMs), RangeError);
});

test("what cannot be stored is refused without being quoted", async () => {
  const [context, kept] = [testContext(), ["\\u0000 💳", 2n ** 63n + 1n]];
  await saveCheckpoint(context, kept);
  const cycle: Record<string, unknown> = {};
  cycle.secret = cycle;
  for (const value of [undefined, cycle, NaN, new Set(), "secret\\\0", "secret\ud800", "secret".repeat(11_000)]) {
    await assert.rejects(saveCheckpoint(context, value), {
      name: "PermanentError",
      message: /^the checkpoint (?!.*secret)/,
    });
  }
  assert.deepEqual(await loadCheckpoint({ ...context }), kept);
  await saveCheckpoint(context, null);
  assert.equal(await loadCheckpoint(context), undefined);
  const { signal, stopping, complete } = context;
  await assert.rejects(loadCheckpoint({ signal, stopping, complete }), /testContext/);
});

test("a refused save says what to do, and a refused snooze waits for the grant", async (t) => {
  const type = await newType({ max_attempts: 1 });
  const role = type.queue.replaceAll("-", "");
  await pool.query(`create role ${role}; select rdq.grant_access('${role}', 'worker');
    revoke all on function rdq.save_checkpoint, rdq.snooze_many from ${role}`);
  t.after(() => pool.query(`select rdq.revoke_access('${role}', 'worker'); drop role ${role}`));
  const [save, snooze] = [await rdq.submit(type, "save"), await rdq.submit(type, "snooze")];
  const log: string[] = [];
  const stop = start(
    t,
    newWorker({ connection: { options: `-c role=${role}` } }, log).handle(type, ({ payload }, context) =>
      payload === "save" ? saveCheckpoint(context, 1) : Promise.reject(new SnoozeError(HOUR_MS)),
    ),
  );
  await until(() => hasStatus(save.id, "DEAD"));
  assert.match(String((await rdq.envelope(save.id)).dead?.message), /rdq\.grant_access/);
  await until(() => log.some((line) => /snooze_many.*rdq\.grant_access/.test(line)));
  await rows("select rdq.grant_access($1, 'worker')", role);
  await until(() => hasStatus(snooze.id, "PENDING"));
  assert.deepEqual(await outcomes(snooze.id), ["RELEASED"]);
  await stop();
});

test("a call that snoozes past its deadline is stored until then", async () => {
  const type = await newType();
  const [error, giveUpAt] = [new SnoozeError(2 * HOUR_MS), new Date(Date.now() + HOUR_MS)];
  for (const task of [
    await rdq.guard(type, 1, () => Promise.reject(error), { giveUpAt }),
    await rdq.submit(type, 2, { error, giveUpAt }),
    ...(await rdq.submitMany(
      type,
      [3, 4].map((payload) => ({ payload, error, giveUpAt })),
    )),
  ]) {
    assert.deepEqual((await rdq.envelope(task?.id ?? "")).nextAttemptAt, giveUpAt);
  }
});

test("a save waits for the database, and then releases its task", async (t) => {
  const type = await newType();
  const { id } = await rdq.submit(type, 1);
  const realNow = performance.now.bind(performance);
  let [refusals, skippedMs] = [0, 0];
  t.mock.method(performance, "now", () => realNow() + skippedMs);
  const connection = {
    get database() {
      if (refusals === Infinity) skippedMs += 60_000;
      return refusals-- > 0 ? "missing" : process.env.PGDATABASE;
    },
  };
  await newWorker({ connection })
    .handle(type, async ({ attemptNo }, context) => {
      if (attemptNo > 1) return;
      refusals = Infinity;
      const cause = await saveCheckpoint(context, 1).catch((error: unknown) => error);
      refusals = 4;
      await saveCheckpoint(context, 2);
      throw new TransientError("wrapped", { cause });
    })
    .runUntilIdle();
  assert.deepEqual([(await outcomes(id))[0], await rows(SAVED, id)], ["RELEASED", [[2]]]);
});
