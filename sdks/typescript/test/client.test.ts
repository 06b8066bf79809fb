import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import pg from "pg";
import { defineBytesTask, defineTask, parseEnvelope, PermanentError, type Queryable, Rdq, RdqError } from "rdq";
import { testContext, testTask } from "rdq/testing";
import { HOUR_MS, newTable, newType, newWorker, outcomes, pool, rdq, rows, until } from "./support.js";

const count = async (queue: string) => (await rows("select from rdq.tasks where queue = $1", queue)).length;

test("a submit commits or rolls back with its transaction", async (t) => {
  const type = await newType();
  const client = await pool.connect();
  t.after(() => client.release());
  for (const [end, left] of [
    ["rollback", 0],
    ["commit", 3],
  ] as const) {
    await client.query("begin");
    await rdq.within(client).submit(type, 1);
    await rdq.within(client).submitMany(type, [{ payload: 2 }, { payload: 3 }]);
    assert.equal(await count(type.queue), 0);
    await client.query(end);
    assert.equal(await count(type.queue), left);
  }
});

test("every option reaches the task, singly and in bulk", async () => {
  const type = await newType();
  const traced = new Rdq(pool, { inject: (headers) => Object.assign(headers, { traceparent: "00-1", own: "lost" }) });
  const [runAt, giveUpAt] = [new Date(Date.now() + 9 * HOUR_MS), new Date(Date.now() + 10 * HOUR_MS)];
  const same = {
    lane: "acme",
    runAt,
    giveUpAt,
    maxAttempts: 3,
    handlerVersion: "v2",
    contentType: "application/x+json",
  };
  const options = () => ({
    ...same,
    id: randomUUID(),
    dedupeKey: randomUUID(),
    delayMs: 1,
    headers: { own: "kept" },
    error: new RangeError("no"),
  });
  const [one, two] = [options(), options()];
  await traced.submit(type, ["é"], one);
  await traced.submitMany(type, [{ payload: 0 }, { payload: ["é"], ...two }]);
  for (const { id, dedupeKey } of [one, two]) {
    const found = await rdq.envelope(id);
    assert.deepEqual(found, {
      ...found,
      ...same,
      dedupeKey,
      payload: Buffer.from('["é"]'),
      headers: { traceparent: "00-1", own: "kept" },
    });
    assert.deepEqual(
      found.attempts.map(({ errorType }) => errorType),
      ["RangeError"],
    );
  }
  const delayed = [
    await rdq.submit(type, 0, { delayMs: HOUR_MS }),
    ...(await rdq.submitMany(type, [{ payload: 0, delayMs: HOUR_MS }])),
  ];
  for (const { id } of delayed) {
    const { runAt, createdAt } = await rdq.envelope(id);
    assert.equal(Math.round((Number(runAt) - Number(createdAt)) / HOUR_MS), 1);
  }
});

test("a bulk submit answers in order, and tells repeats from new tasks", async () => {
  const type = await newType();
  const { id } = await rdq.submit(type, 0, { dedupeKey: "k" });
  const answers = await rdq.submitMany(type, [{ payload: 1 }, { payload: 0, id }, { payload: 2, dedupeKey: "k" }]);
  assert.deepEqual(answers.slice(1), [
    { id, outcome: "known" },
    { id, outcome: "joined" },
  ]);
  assert.equal(answers[0]?.outcome, "new");
  assert.deepEqual(await rdq.submitMany(type, []), []);
});

test("a refusal is typed, and bad input submits nothing", async () => {
  const type = await newType({ max_payload_bytes: 10 });
  await assert.rejects(rdq.submit(defineTask("nowhere", "work"), 1), {
    name: "RdqError",
    code: "RD001",
    reason: "UNKNOWN_QUEUE",
  });
  await assert.rejects(rdq.submitMany(type, [{ payload: 1 }, { payload: "x".repeat(20) }]), {
    reason: "PAYLOAD_TOO_LARGE",
    message: /^tasks\[1\]/,
  });
  await assert.rejects(rdq.envelope(randomUUID()), { reason: "NOT_FOUND" });
  await assert.rejects(rdq.submit(type, undefined), TypeError);
  await assert.rejects(rdq.submit(defineBytesTask(type.queue, "work"), "text" as never), TypeError);
  await assert.rejects(rdq.submit(type, 1, { runAt: new Date("soon") }), /runAt is Invalid Date/);
  await assert.rejects(rdq.submit(type, 1, { delayMs: NaN }), /delayMs is NaN/);
  assert.equal(await count(type.queue), 0);
});

test("an adapter gets strings for placeholders in their order, and may wrap errors", async (t) => {
  const [type, client] = [await newType(), await pool.connect()];
  t.after(() => client.release(true));
  const adapter: Queryable = {
    async query(text, values) {
      assert.deepEqual(
        text.match(/\$\d+|\?/g) ?? [],
        values.map((_, index) => `$${index + 1}`),
      );
      assert.ok(values.every((value) => typeof value === "string"));
      const result = await client.query<object>(text, values).catch((cause: unknown) => {
        throw new Error(`failed with ${values.join()}`, { cause });
      });
      // Kysely makes up a row for a rollback.
      return text.startsWith("rollback") ? [{ command: "ROLLBACK" }] : result.rows;
    },
  };
  const adapted = new Rdq(adapter);
  assert.equal((await adapted.guard(type, 0, () => assert.fail("outside a transaction")))?.outcome, "new");
  await client.query("begin");
  await adapted.submitMany(type, [{ payload: 1 }]);
  const stored = await adapted.guard(type, 2, () => assert.fail("no"));
  assert.equal(String((await adapted.envelope(stored?.id ?? "")).payload), "2");
  await assert.rejects(
    adapted.submit(defineTask("nowhere", "work"), 1),
    (error) => error instanceof RdqError && !error.message.includes("failed with"),
  );
});

test("neither type parsers nor the session's formats change a payload or an answer", async (t) => {
  const type = defineBytesTask((await newType()).queue, "work");
  for (const oid of Object.values(pg.types.builtins)) {
    const usual = pg.types.getTypeParser(oid) as (text: string) => unknown;
    pg.types.setTypeParser(oid, () => assert.fail("the application's parser was used"));
    t.after(() => pg.types.setTypeParser(oid, usual));
  }
  const payloads = [Uint8Array.from({ length: 300 }, (_, n) => n).subarray(7), new Uint8Array()];
  const { id } = await rdq.submit(type, new Uint8Array([0, 255]), { headers: { a: "b" }, lane: "l" });
  await rdq.submitMany(
    type,
    payloads.map((payload) => ({ payload })),
  );
  const seen: Uint8Array[] = [];
  let first;
  const options = "-c bytea_output=escape -c DateStyle=German -c default_transaction_isolation=serializable";
  await newWorker({ connection: { options } })
    .handle(type, (task) => {
      seen.push(new Uint8Array(task.payload));
      if (task.id === id) first = task;
    })
    .runUntilIdle();
  assert.deepEqual(new Set(seen), new Set([new Uint8Array([0, 255]), ...payloads]));
  const { createdAt, deadlineAt, status } = await rdq.envelope(id);
  assert.equal(status, "SUCCEEDED");
  const expected = testTask(type, new Uint8Array([0, 255]), { id, headers: { a: "b" }, lane: "l", createdAt });
  assert.deepEqual(first, { ...expected, giveUpAt: deadlineAt });
});

test("a pool that loses an idle connection does not end the process", async (t) => {
  const own = new pg.Pool();
  t.after(() => own.end());
  const client = new Rdq(own);
  const {
    rows: [backend],
  } = await own.query<{ pid: number }>("select pg_backend_pid() as pid");
  await rows("select pg_terminate_backend($1)", backend?.pid);
  await until(() => own.totalCount === 0);
  assert.equal((await client.submit(await newType(), 1)).outcome, "new");
});

test("a guard stores only what fails, as it was before the work", async () => {
  const type = await newType<{ n: number }>();
  assert.equal(await rdq.guard(type, { n: 1 }, () => "done"), undefined);
  const stored = await rdq.guard(type, { n: 2 }, (payload) => {
    payload.n++;
    throw new PermanentError("never");
  });
  const { payload, attempts } = await rdq.envelope(stored?.id ?? "");
  assert.deepEqual([String(payload), attempts[0]?.errorClass, await count(type.queue)], ['{"n":2}', "PERMANENT", 1]);
});

test("a guard in a transaction undoes the failed work alone", async (t) => {
  const [type, table, client] = [await newType<number>(), await newTable(), await pool.connect()];
  t.after(() => client.release());
  const insert = (n: number) => client.query(`insert into ${table} values ($1)`, [n]);
  await client.query("begin");
  await rdq.within(client).guard(type, 1, insert);
  const stored = await rdq.within(client).guard(type, 2, (n) => insert(n).then(() => insert(1)));
  await client.query("commit");
  assert.deepEqual(await rows(`table ${table}`), [[1]]);
  assert.deepEqual(await outcomes(stored?.id ?? ""), ["FAILED"]);
});

test("a handler can be called without a database", async () => {
  assert.deepEqual(testTask(defineTask<unknown>("q", "h"), [new Date(0)]).payload, ["1970-01-01T00:00:00.000Z"]);
  assert.ok(testContext(AbortSignal.abort()).stopping.aborted);
  await testContext().complete(pool);
});

test("every fixture is read, and unknown keys change nothing", () => {
  const folder = new URL("../../fixtures/", import.meta.url);
  const json = (name: string) => JSON.parse(readFileSync(new URL(name, folder), "utf8")) as object;
  const read = (name: string) => parseEnvelope(json(`${name}.json`));
  for (const name of readdirSync(folder).filter((file) => file.endsWith(".json"))) parseEnvelope(json(name));
  const dead = read("dead");
  assert.deepEqual(
    [String(dead.payload), dead.seq, dead.attempts.length],
    ['{"order": 42, "card": "4242"}', 1769860800123456, 4],
  );
  assert.deepEqual(
    [dead.dead?.message, dead.dead?.deadAt],
    ["Zoë's card is declined 💳", new Date("2026-01-31T12:09:00.500Z")],
  );
  assert.deepEqual(read("future"), dead);
  assert.deepEqual(read("brief"), { ...dead, payload: null, attempts: [] });
  assert.deepEqual(
    [read("succeeded").payload, read("succeeded").attempts[0]?.startedAt],
    [Buffer.from("00ff0d0a80", "hex"), null],
  );
  assert.deepEqual(
    [read("in-flight").attemptCount, read("edited").redriveCount, read("redacted").redacted],
    [2, 1, true],
  );
  assert.throws(() => parseEnvelope({ ...json("dead.json"), envelope_version: 2 }), /its version is 2/);
  assert.throws(() => parseEnvelope({ ...json("dead.json"), created_at: null }), /it lacks created_at/);
  assert.throws(() => parseEnvelope(null), /it is no object/);
});

for (const way of ["submitted", "reported"]) {
  test(`a failure that is ${way} many times in a batch is sent once`, async (t) => {
    const type = await newType<number>();
    const query = t.mock.method(pg.Client.prototype, "query");
    const errors = [undefined, new Error("declined"), new Error("expired")];
    const tasks = Array.from({ length: 30 }, (_, n) => ({
      payload: n,
      error: way === "submitted" ? errors[n % 3] : undefined,
    }));
    const submitted = await rdq.submitMany(type, tasks);
    const worker = newWorker({ concurrency: tasks.length }).handle(type, ({ payload }) => {
      const error = errors[payload % 3];
      if (error) throw error;
    });
    await worker.runUntilIdle();
    const copies = query.mock.calls.map((call) => JSON.stringify(call.arguments).split("Error: declined").length - 1);
    assert.equal(Math.max(...copies), 1);
    for (const [n, { id }] of submitted.entries()) {
      assert.equal((await rdq.envelope(id)).attempts[0]?.message ?? undefined, errors[n % 3]?.message);
    }
  });
}
