import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { hasStatus, newTable, newType, newWorker, outcomes, pool, rdq, rows, start, until } from "./support.js";

for (const [statements, status, booked] of [
  ["1, begin, 2, rollback, BEGIN;, 3, commit", "SUCCEEDED", [1, 3]],
  ["begin, 1, begin, 2, rollback, commit", "DEAD", []],
  ["begin, 1", "DEAD", []],
  ["1, commit", "DEAD", []],
  ["1, rollback, 2", "DEAD", []],
  ["1, rollback, nonsense", "PENDING", []],
  ["1, rollback and chain", "DEAD", []],
  ["1, select; commit, nonsense", "DEAD", [1]],
] as const) {
  test(`a handler that runs "${statements}" leaves its task ${status}`, async () => {
    const [type, table] = [await newType(), await newTable()];
    const { id } = await rdq.submit(type, 0);
    let kept: pg.PoolClient | undefined;
    const worker = newWorker().handleInTransaction(type, pool, async (_task, _context, client) => {
      kept = client;
      for (const text of statements.split(", "))
        await client.query(Number(text) ? `insert into ${table} values (${text})` : text);
    });
    await worker.runUntilIdle();
    assert.deepEqual([(await rdq.envelope(id)).status, (await rows(`table ${table}`)).flat()], [status, booked]);
    await assert.rejects(async () => kept?.query("select"), /has ended/);
  });
}

test("neither the wait for a connection nor a read-only one spends an attempt", async (t) => {
  const [type, small] = [await newType(), new pg.Pool({ max: 1 })];
  const { id } = await rdq.submit(type, 0);
  const taken = await small.connect();
  await taken.query("set default_transaction_read_only = on");
  start(
    t,
    newWorker({ timeoutMs: 5000 }).handleInTransaction(type, small, () => 0),
  );
  t.after(() => small.end());
  await until(() => hasStatus(id, "IN_FLIGHT"));
  await setTimeout(5500);
  taken.release();
  await until(async () => (await outcomes(id)).length);
  assert.deepEqual(await outcomes(id), ["SUCCEEDED"]);
});

test("a handler that is stopped leaves no statement running", async (t) => {
  const type = await newType();
  await rdq.submit(type, 0);
  const slow = `select pg_sleep(600), '${type.queue}'`;
  const runs = async () => (await rows("select from pg_stat_activity where query = $1", slow)).length;
  const stop = start(
    t,
    newWorker().handleInTransaction(type, pool, (_task, _context, client) => client.query(slow)),
  );
  await until(runs);
  await stop();
  await until(async () => !(await runs()));
});

test("a shutdown hands back a task that waits for a connection", async (t) => {
  const [type, small] = [await newType(), new pg.Pool({ max: 1 })];
  const { id } = await rdq.submit(type, 0);
  const taken = await small.connect();
  t.after(async () => {
    taken.release();
    await small.end();
  });
  const stop = start(t, newWorker().handleInTransaction(type, small, String));
  await until(() => small.waitingCount);
  await stop();
  assert.deepEqual(await outcomes(id), ["RELEASED"]);
});
