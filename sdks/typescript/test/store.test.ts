import assert from "node:assert/strict";
import { describe, test } from "node:test";
import pg from "pg";
import { defineBytesTask, defineTask, Rdq } from "rdq";
import { newType, newWorker, pool, rdq, rows, until } from "./support.js";

const down = new Error("down");
const fail = () => Promise.reject(down);
const statuses = async (queue: string) => (await rows("select status from rdq.tasks where queue = $1", queue)).flat();

test("a submit with an error needs no right to set_config, and commits no open transaction", async (t) => {
  const type = await newType();
  // A revoke would reach the other tests, so a function that fails hides the real one.
  const schema = type.queue.replaceAll("-", "");
  await pool.query(`create schema ${schema};
    create function ${schema}.set_config(text, text, bool) returns int return 1 / 0`);
  const single = new pg.Pool({ max: 1, idleTimeoutMillis: 0, options: `-c search_path=${schema},pg_catalog` });
  t.after(() => single.end());
  await new Rdq(single).submit(type, 1, { error: down });
  await single.query("begin");
  await new Rdq(single).submit(type, 2, { error: down });
  await single.query("rollback");
  assert.deepEqual(await statuses(type.queue), ["PENDING"]);
});

test("a submit with an error stays in the transaction that a pool's own query joins", async (t) => {
  const [type, client] = [await newType(), await pool.connect()];
  const joining = Object.assign(new pg.Pool(), { query: client.query.bind(client) });
  t.after(() => client.release(true));
  t.after(() => joining.end());
  await client.query("begin");
  await new Rdq(joining).submit(type, 1, { error: down });
  await client.query("rollback");
  assert.deepEqual(await statuses(type.queue), []);
});

await describe("a guard", { concurrency: true }, () => {
  test("gives up on a full pool, says why, and neither stores later nor keeps a connection", async (t) => {
    const [type, full] = [await newType(), new pg.Pool({ max: 1 })];
    t.after(() => full.end());
    const held = await full.connect();
    const guarded = new Rdq(full).guard(type, 1, fail).finally(() => held.release());
    await assert.rejects(guarded, { message: /no free connection/, cause: down, callError: down });
    await full.query("select");
    assert.deepEqual(await statuses(type.queue), []);
  });

  test("gives up on a lock, and stores nothing later", async (t) => {
    const [type, client] = [await newType({ dedupe_while: "live" }), await pool.connect()];
    t.after(() => client.release(true));
    await client.query("begin");
    await rdq.within(client).submit(type, 1, { dedupeKey: "k" });
    await assert.rejects(rdq.guard(type, 2, fail, { dedupeKey: "k" }), { message: /dedupe key/, callError: down });
    const waiting = "select from pg_locks where not granted and pg_backend_pid() = any(pg_blocking_pids(pid))";
    await until(async () => !(await client.query(waiting)).rowCount);
    await client.query("rollback");
    assert.deepEqual(await statuses(type.queue), []);
  });

  test("keeps the error of the call beside a refusal, and beside a lost savepoint", async (t) => {
    const nowhere = defineTask("nowhere", "work");
    await assert.rejects(rdq.guard(nowhere, 1, fail), { reason: "UNKNOWN_QUEUE", callError: down });
    const client = await pool.connect();
    t.after(() => client.release(true));
    await client.query("begin");
    const guarded = rdq.within(client).guard(nowhere, 1, () => client.query("rollback").then(fail));
    await assert.rejects(guarded, { code: "25P01", callError: down });
  });

  test("stores the options as they were before the work", async () => {
    const options = { giveUpAt: new Date("2100-01-01"), headers: { step: "first" } };
    const work = () => {
      options.giveUpAt.setUTCFullYear(2200);
      options.headers.step = "second";
      return fail();
    };
    const stored = await rdq.guard(await newType(), 1, work, options);
    const found = await rows("select give_up_at, headers from rdq.task where id = $1", stored?.id);
    assert.deepEqual(found, [[new Date("2100-01-01"), { step: "first" }]]);
  });

  test("knows its handler's task although the work changes the bytes", async () => {
    const type = defineBytesTask((await newType({ backoff_base: 0, max_attempts: 1 })).queue, "work");
    await rdq.submit(type, Buffer.from("secret"));
    const wipe = (bytes: Uint8Array) => {
      bytes.fill(0);
      return fail();
    };
    await newWorker()
      .handle(type, ({ payload }) => rdq.guard(type, payload, wipe))
      .runUntilIdle();
    assert.deepEqual(await statuses(type.queue), ["DEAD"]);
  });
});
