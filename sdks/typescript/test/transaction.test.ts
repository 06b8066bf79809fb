import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, createServer, Socket } from "node:net";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { defineTask, Rdq, type TaskContext } from "rdq";
import { gate, hasStatus, newTable, newType, newWorker, outcomes, pool, rdq, rows, start, until } from "./support.js";

for (const [statements, status, booked] of [
  ["1, begin, 2, rollback, BEGIN;, 3, commit", "SUCCEEDED", [1, 3]],
  ["begin, 1, begin, 2, rollback, commit", "DEAD", []],
  ["begin, 1", "DEAD", []],
  ["begin isolation level read uncommitted read write not deferrable, 1, commit", "SUCCEEDED", [1]],
  ["1, START TRANSACTION READ ONLY, select, commit, 2", "SUCCEEDED", [1, 2]],
  ["begin read only, 1, commit", "PENDING", []],
  ["1, begin isolation level serializable", "DEAD", []],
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

test("the history says why the server has ended the session of a handler", async () => {
  const type = await newType();
  const { id } = await rdq.submit(type, 0);
  const worker = newWorker().handleInTransaction(type, pool, async (_task, _context, client) => {
    const closed = new Promise((resolve) => client.once("end", resolve));
    await client.query("set local idle_in_transaction_session_timeout = 1");
    await closed;
  });
  await worker.runUntilIdle();
  const history = "select message, rdq._is_outage_message(message) from rdq.history($1::uuid)";
  const [[message, isOutage] = []] = await rows(history, id);
  assert.match(String(message), /idle-in-transaction timeout/);
  assert.equal(isOutage, true);
});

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

test("a cancel stops the statement through a tunnel", async (t) => {
  const type = await newType();
  const { id } = await rdq.submit(type, 0);
  const { host, port } = new pg.Client();
  const stream = () => {
    const socket = new Socket();
    const connect = socket.connect.bind(socket);
    socket.connect = () => (host.startsWith("/") ? connect(`${host}/.s.PGSQL.${port}`) : connect(port, host));
    return socket;
  };
  const unused = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
  await once(unused, "listening");
  const tunneled = new pg.Pool({ stream, host: "127.0.0.1", port: (unused.address() as AddressInfo).port });
  const slow = `select pg_sleep(600), '${type.queue}'`;
  const runs = async () => (await rows("select from pg_stat_activity where query = $1", slow)).length;
  start(
    t,
    newWorker().handleInTransaction(type, tunneled, (_task, _context, client) => client.query(slow)),
  );
  t.after(() => (unused.close(), tunneled.end()));
  await until(runs);
  await rows("select rdq.cancel($1::uuid)", id);
  await until(async () => !(await runs()));
});

test("a borrowed connection goes back as it came", async (t) => {
  const type = await newType<number>({ max_attempts: 1 });
  const single = new pg.Pool({ max: 1, idleTimeoutMillis: 0 });
  t.after(() => single.end());
  const own = `set default_transaction_isolation = 'repeatable read'; set statement_timeout = '7min';
    set lock_timeout = '8min'; set search_path = public, pg_catalog; listen orders`;
  single.on("connect", (client) => {
    client.setTypeParser(pg.types.builtins.TEXT, (text) => `parsed ${text}`);
    void client.query(own);
  });
  const state = async () => {
    const client = await single.connect();
    const { rows } = await client.query(`
      select concat_ws(' ', now() = statement_timestamp(), current_user, nullif(current_setting('rdq.handling', true), ''),
        array(select pg_listening_channels()), array(select name || setting from pg_settings where name !~ '^plpgsql' order by name),
        array(select objid from pg_locks where pid = pg_backend_pid() and locktype = 'advisory'))`);
    client.release();
    return [
      client,
      [
        rows,
        client
          .eventNames()
          .map((name) => [name, client.listenerCount(name)])
          .sort(),
      ],
    ] as const;
  };
  const [first, before] = await state();
  const ways: ((client: pg.PoolClient, context: TaskContext) => unknown)[] = [
    (client) => client.query("select"),
    (client) => client.query("select 1 / 0"),
    (client) => client.query("rollback"),
    (client) => client.query("begin read only"),
    (client) => client.query("commit; begin read only"),
    // After a timeout, the pool gets no connection back, and makes a new one.
    (_, { signal }) => once(signal, "abort"),
  ];
  const producer = new Rdq(single);
  await producer.migrate();
  for (const way of ways.keys()) {
    const { id } = await producer.submit(type, way);
    const timeoutMs = way === 5 ? 1000 : undefined;
    await newWorker({ timeoutMs })
      .handleInTransaction(type, single, ({ payload }, context, client) => ways[payload]?.(client, context))
      .runUntilIdle();
    const [client, after] = await state();
    assert.deepEqual(
      [await outcomes(id), after, client === first],
      [[way ? "FAILED" : "SUCCEEDED"], before, !timeoutMs],
    );
  }
});

test("every hand-back and its death are logged with their reasons", async (t) => {
  const type = await newType({ max_releases: 0, max_attempts: 1 });
  const [newer, slow] = [defineTask(type.queue, "newer"), defineTask(type.queue, "slow")];
  const reasons = {
    [(await rdq.submit(type, 0)).id]: 'no connection for the handler: database "rdq_absent" does not exist',
    [(await rdq.submit(newer, 0)).id]: "no handler 'newer'",
    [(await rdq.submit(slow, 0)).id]: "has stopped the handler",
  };
  const [log, { opened, open }] = [[] as string[], gate()];
  const worker = newWorker({}, log)
    .handleInTransaction(type, new pg.Pool({ database: "rdq_absent" }), String)
    .handle(slow, (_, { signal }) => (open(), once(signal, "abort")));
  const stop = start(t, worker);
  await opened;
  await until(() => log.filter((line) => line.includes("dead letter")).length === 2);
  await stop();
  for (const [id, reason] of Object.entries(reasons)) {
    const lines = log.filter((line) => line.includes(id)).join("\n");
    assert.match(lines, new RegExp(`^Handed back .*${reason}.*\n.* is a dead letter \\(UNROUTABLE\\).*$`));
  }
});
