import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { CancelledError, defineBytesTask, defineTask, Worker } from "rdq";
import { gate, hasStatus, newTable, newType, newWorker, outcomes, pool, rdq, rows, start, until } from "./support.js";

test("as many handlers run at once as there are slots, and the worker is listed meanwhile", async (t) => {
  const type = await newType();
  const submitted = await rdq.submitMany(type, Array(7).fill({ payload: 0 }) as { payload: 0 }[]);
  const { opened, open } = gate();
  let started = 0;
  const worker = newWorker({ concurrency: 3, name: type.queue, codeVersion: "v7" });
  const stop = start(
    t,
    worker.handle(type, () => (started++, opened)),
  );
  await until(() => started === 3);
  assert.equal((await rows("select from rdq.tasks where queue = $1 and status = 'IN_FLIGHT'", type.queue)).length, 3);
  const listed = () => rows("select version, code_version, concurrency from rdq.runners where runner = $1", type.queue);
  const { version } = JSON.parse(readFileSync("package.json", "utf8")) as { version: string };
  assert.deepEqual(await listed(), [[`ts ${version}`, "v7", 3]]);
  await assert.rejects(worker.runUntilIdle(), /the worker is running/);
  open();
  for (const { id } of submitted) await until(() => hasStatus(id, "SUCCEEDED"));
  await stop();
  assert.deepEqual([started, await listed()], [7, []]);
});

for (const [tasks, calls] of [
  [100, 1],
  [200, 2],
] as const) {
  test(`${tasks} tasks that end together are reported in ${calls === 1 ? "one call" : "two calls"}`, async () => {
    const type = await newType();
    await rdq.submitMany(type, Array(tasks).fill({ payload: 0 }) as { payload: 0 }[]);
    const { opened, open } = gate();
    let started = 0;
    await newWorker({ concurrency: tasks })
      .handle(type, () => (++started === tasks ? open() : opened))
      .runUntilIdle();
    const ends = "select count(*)::integer, count(distinct finished_at)::integer from rdq.attempt where queue = $1";
    assert.deepEqual(await rows(ends, type.queue), [[tasks, calls]]);
  });
}

test("middleware wraps the handler, the first outermost, and sees its errors", async () => {
  const type = await newType<string>();
  const { id } = await rdq.submit(type, "x");
  const steps: string[] = [];
  await newWorker()
    .use((task, _, next) => (steps.push(`outer ${task.payload.toString()}`), next().catch(() => steps.push("caught"))))
    .handle(type, ({ payload }) => (steps.push(payload), assert.fail()))
    .use((_task, _context, next) => (steps.push("inner"), next()))
    .runUntilIdle();
  assert.deepEqual([steps, await outcomes(id)], [['outer "x"', "inner", "x", "caught"], ["SUCCEEDED"]]);
});

test("a middleware that does not wait for the handler is no success", async () => {
  const type = await newType();
  const { id } = await rdq.submit(type, 0);
  await newWorker()
    .use((_task, _context, next) => void next())
    .handle(type, () => gate().opened)
    .runUntilIdle();
  assert.deepEqual(await outcomes(id), ["FAILED"]);
});

test("a malformed payload is a dead letter that is quoted nowhere, and an unknown handler costs no attempt", async () => {
  const { queue } = await newType();
  const raw = defineBytesTask(queue, "work");
  const bad = await rdq.submitMany(
    raw,
    ["secret", '"\xff"', "7"].map((text) => ({ payload: Buffer.from(text, "latin1") })),
  );
  const unknown = await rdq.submit(defineTask(queue, "newer"), 1);
  const log: string[] = [];
  const checked = defineTask(queue, "work", (json) => (typeof json === "string" ? json : assert.fail("no string")));
  await newWorker({}, log)
    .handle(checked, () => "done")
    .runUntilIdle();
  for (const { id } of bad) {
    const { dead, attempts } = await rdq.envelope(id);
    assert.equal(dead?.reason, "PERMANENT");
    assert.doesNotMatch(JSON.stringify([attempts, log]), /secret/);
  }
  assert.deepEqual([await outcomes(unknown.id), (await rdq.envelope(unknown.id)).attemptCount], [["RELEASED"], 0]);
});

test("a handler that never returns fails at the queue's timeout, and gives up its slot", async (t) => {
  const type = await newType<boolean>({ handler_timeout: 1 });
  const hung = await rdq.submit(type, true);
  let signal: AbortSignal | undefined;
  start(
    t,
    newWorker({ concurrency: 1 }).handle(
      type,
      ({ payload }, context) => payload && ((signal = context.signal), gate().opened),
    ),
  );
  await until(() => signal?.aborted);
  const next = await rdq.submit(type, false);
  await until(() => hasStatus(next.id, "SUCCEEDED"));
  const [attempt] = (await rdq.envelope(hung.id)).attempts;
  assert.deepEqual([attempt?.errorType, attempt?.errorClass], ["rdq_runner.TimedOut", "AMBIGUOUS"]);
  assert.ok(signal?.reason instanceof CancelledError);
});

test("an operator's cancel aborts the handler, which then cannot complete", async (t) => {
  const type = await newType();
  const { id } = await rdq.submit(type, 0);
  let refusal: unknown;
  const worker = newWorker().handle(type, async (_, { signal, complete }) => {
    await Promise.all([once(signal, "abort"), rows("select rdq.cancel($1::uuid)", id)]);
    refusal = await complete({ query: () => assert.fail() }).catch((error: unknown) => error);
  });
  start(t, worker);
  await until(() => refusal);
  assert.ok(refusal instanceof CancelledError);
  assert.ok(await hasStatus(id, "DEAD"));
});

test("after the grace, handlers are handed back together, but none while it runs", async (t) => {
  const { opened, open } = gate();
  const type = await newType<string>();
  const submitted = await rdq.submitMany(type, [{ payload: "returns" }, { payload: "throws" }, { payload: "hangs" }]);
  let started = 0;
  const worker = newWorker().handle(type, async ({ payload }, { signal }) => {
    started++;
    await (payload === "hangs" ? opened : once(signal, "abort"));
    assert.equal(payload, "returns");
  });
  const stop = start(t, worker);
  await until(() => started === 3);
  await stop();
  const ends = "select count(*), count(distinct finished_at) from rdq.attempt where queue = $1";
  assert.deepEqual(await rows(ends, type.queue), [["2", "1"]]);
  const expiry = async () => String(await rows("select expires_at::text from rdq.lease where queue = $1", type.queue));
  const first = await expiry();
  await until(async () => (await expiry()) > first);
  open();
  await until(async () => !(await expiry()));
  for (const { id } of submitted)
    assert.deepEqual([await outcomes(id), (await rdq.envelope(id)).attemptCount], [["RELEASED"], 0]);
});

test("a handler's writes commit with its task or not at all, also if its connection is killed", async () => {
  const [type, table] = [await newType<number>(), await newTable()];
  const submitted = await rdq.submitMany(
    type,
    [1, 2, 3, 4].map((payload) => ({ payload })),
  );
  const worker = newWorker().handleInTransaction(type, pool, async ({ id, payload }, _, client) => {
    await client.query(`insert into ${table} values ($1)`, [payload]);
    if (payload === 2) throw new Error("no");
    if (payload === 3) await client.query("select pg_terminate_backend(pg_backend_pid())");
    if (payload === 4) await rows("select rdq.cancel($1::uuid)", id);
  });
  await worker.runUntilIdle();
  assert.deepEqual(await rows(`table ${table}`), [[1]]);
  const statuses = await Promise.all(submitted.map(async ({ id }) => (await rdq.envelope(id)).status));
  assert.deepEqual(statuses, ["SUCCEEDED", "PENDING", "PENDING", "DEAD"]);
  assert.equal(pool.idleCount, pool.totalCount);
});

test("a timeout takes the connection from a transaction that hangs", async (t) => {
  const type = await newType();
  const { id } = await rdq.submit(type, 0);
  start(
    t,
    newWorker({ timeoutMs: 200 }).handleInTransaction(type, pool, () => gate().opened),
  );
  await until(async () => (await outcomes(id)).length > 0 && pool.idleCount === pool.totalCount);
  assert.deepEqual(await outcomes(id), ["FAILED"]);
});

test("a dropped queue stops no other, and is served when it is back", async (t) => {
  const [kept, old] = [await newType(), await newType()];
  const log: string[] = [];
  const works = async (type: typeof kept) => {
    const { id } = await rdq.submit(type, 0);
    await until(() => hasStatus(id, "SUCCEEDED"));
  };
  start(t, newWorker({}, log).handle(kept, String).handle(old, String));
  await works(kept);
  await rows("select rdq.drop_queue($1)", old.queue);
  await works(kept);
  await rows("select rdq.create_queue($1)", old.queue);
  await works(old);
  assert.match(log.join("\n"), /is not served until it is back: queue ".*" does not exist[^]*is served again/);
});

test("the report of a locked task does not wait, and is repeated", async (t) => {
  const type = await newType();
  const { opened, open } = gate();
  const log: string[] = [];
  const { id } = await rdq.submit(type, 0);
  start(
    t,
    newWorker({}, log).handle(type, () => opened),
  );
  await until(() => hasStatus(id, "IN_FLIGHT"));
  const lunch = await pool.connect();
  try {
    await lunch.query(`begin; select rdq.cancel('${id}')`);
    open();
    await until(() => log.some((line) => line.includes(id)));
    // After a wait, it would say "lock timeout".
    assert.match(log.find((line) => line.includes(id)) ?? "", /could not obtain lock/);
    const next = await rdq.submit(type, 1);
    await until(() => hasStatus(next.id, "SUCCEEDED"));
  } finally {
    lunch.release(true);
  }
  await until(() => hasStatus(id, "SUCCEEDED"));
});

test("an error that is named like a timeout keeps no place in its lane", async () => {
  const type = await newType({ lane_max_running: 1, max_attempts: 1 });
  await rdq.submit(type, 0, { lane: "a" });
  const { id } = await rdq.submit(type, 1, { lane: "a" });
  const error = Object.assign(new Error("mine"), { name: "rdq_runner.TimedOut" });
  await newWorker()
    .handle(type, () => Promise.reject(error))
    .runUntilIdle();
  assert.equal((await rdq.envelope(id)).attempts[0]?.errorType, "rdq_runner.TimedOut");
});

test("a mistake in the setup is reported at once", async () => {
  const type = defineTask("nowhere", "work");
  assert.throws(() => new Worker({ concurrency: 0 }), /concurrency is 0/);
  assert.throws(() => new Worker({ timeoutMs: Infinity }), RangeError);
  assert.throws(() => new Worker({ connection: pool as never }), /opens its own connections/);
  assert.throws(() => new Worker().handle(type, String).handle(type, String), /has a handler work already/);
  assert.throws(() => new Worker().handle(defineTask("q", "sendMail"), String), /no task can name/);
  await assert.rejects(new Worker().run(), /needs a handler/);
  await assert.rejects(new Worker().handle(type, String).run(), { reason: "UNKNOWN_QUEUE" });
  await assert.rejects(new Worker({ connection: { database: "rdq_absent" } }).handle(type, String).run(), {
    code: "3D000",
  });
  assert.equal(process.listenerCount("SIGTERM"), 0);
});
