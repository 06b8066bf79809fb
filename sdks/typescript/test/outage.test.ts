// certify-worker stages most outages. These are the ones that it leaves out.

import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { test, type TestContext } from "node:test";
import pg from "pg";
import { gate, hasStatus, newType, newWorker, outcomes, rdq, rows, start, until } from "./support.js";

/** Starts a proxy to the database. `filter` sees each answer, and can swallow it or cut the connection. */
async function proxy(
  t: TestContext,
  filter: (answer: Buffer, connection: Socket) => "pass" | "swallow" | "cut",
): Promise<pg.ClientConfig> {
  const { host, port } = new pg.Client();
  const sockets: Socket[] = [];
  const server = createServer((near) => {
    const far = host.startsWith("/") ? connect(`${host}/.s.PGSQL.${port}`) : connect(port, host);
    sockets.push(near, far);
    near.pipe(far);
    for (const socket of [near, far])
      socket.on("error", () => near.destroy()).on("close", () => (near.destroy(), far.destroy()));
    far.on("data", (answer: Buffer) => {
      const verdict = filter(answer, near);
      if (verdict === "pass") near.write(answer);
      if (verdict === "cut") near.destroy();
    });
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return { host: "127.0.0.1", port: (server.address() as AddressInfo).port, ssl: false };
}

test("a claim whose answer is lost is repeated, and costs no attempt", async (t) => {
  const type = await newType();
  const { id } = await rdq.submit(type, 0);
  let answers = 0;
  const connection = await proxy(t, (answer) => (answer.includes(id) && answers++ === 0 ? "cut" : "pass"));
  await newWorker({ connection }).handle(type, String).runUntilIdle();
  assert.deepEqual([answers >= 2, await outcomes(id)], [true, ["SUCCEEDED"]]);
});

for (const lost of [1, 2]) {
  test(`a split exchange that loses ${lost} of its answers runs each task once`, async (t) => {
    const type = await newType<number>();
    await rdq.submitMany(
      type,
      Array.from({ length: 600 }, (_, payload) => ({ payload })),
    );
    const ran: number[] = [];
    const cut = new Set<Socket>();
    const connection = await proxy(t, (answer, socket) => {
      // A long answer begins before its commit, so this swallows it up to its end.
      if (ran.length >= 200 && cut.size < lost && answer.includes("application/json")) cut.add(socket);
      return !cut.has(socket) ? "pass" : answer.includes("Z\0\0\0\x05I") ? "cut" : "swallow";
    });
    await newWorker({ connection, concurrency: 200 })
      .handle(type, ({ payload }) => ran.push(payload))
      .runUntilIdle();
    const done = "select from rdq.tasks where queue = $1 and status = 'SUCCEEDED' and attempt_count = 1";
    assert.deepEqual([cut.size, ran.length, (await rows(done, type.queue)).length], [lost, 600, 600]);
  });
}

test("a worker that starts in an outage waits for the database", async (t) => {
  const type = await newType();
  const { id } = await rdq.submit(type, 0);
  const log: string[] = [];
  const connection = await proxy(t, () =>
    log.some((line) => line.startsWith("Cannot report and claim")) ? "pass" : "cut",
  );
  const stop = start(t, newWorker({ connection }, log).handle(type, String));
  await until(() => hasStatus(id, "SUCCEEDED"));
  await stop();
  assert.ok(log.includes("Can report and claim again"));
});

test("a missing password is no outage", async (t) => {
  // The first two steps of SCRAM, after which pg looks for the password.
  const steps = ["R\0\0\0\x17\0\0\0\x0aSCRAM-SHA-256\0\0", "R\0\0\0\x09\0\0\0\x0br"];
  const server = createServer((socket) => {
    let step = 0;
    socket.on("error", String).on("data", () => socket.write(steps[step++] ?? ""));
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());
  const connection = {
    host: "127.0.0.1",
    port: (server.address() as AddressInfo).port,
    ssl: false,
    password: () => "",
  };
  const worker = newWorker({ connection }).handle(await newType(), String);
  await assert.rejects(worker.run({ signal: AbortSignal.timeout(120_000) }), /password must be/);
});

test("on a silent network, a handler learns that its lease has run out, and a shutdown still ends", async (t) => {
  const type = await newType({ lease: 1 });
  await rdq.submit(type, 0);
  const log: string[] = [];
  const { opened, open } = gate();
  let silent = false;
  const connection = await proxy(t, () => (silent ? "swallow" : "pass"));
  const worker = newWorker({ connection }, log).handle(type, async (_, { stopping }) => {
    silent = true;
    await once(stopping, "abort");
    open();
  });
  const stop = start(t, worker);
  await opened;
  await stop();
  assert.match(log.join("\n"), /Stopping with 1 attempts unreported/);
});

test("a worker that loses only its listener polls on a full server", async (t) => {
  const type = await newType();
  const log: string[] = [];
  const admitted = new Set<Socket>();
  let listener: Socket | undefined;
  const connection = await proxy(t, (answer, socket) => {
    if (answer.includes("LISTEN")) listener ??= socket;
    if (!listener?.destroyed) admitted.add(socket);
    return admitted.has(socket) ? "pass" : "cut";
  });
  start(t, newWorker({ connection, pollIntervalMs: 100 }, log).handle(type, String));
  await until(() => listener && admitted.size === 3);
  listener?.destroy();
  await until(() => log.some((line) => line.startsWith("Cannot listen")));
  const { id } = await rdq.submit(type, 0);
  await until(() => hasStatus(id, "SUCCEEDED"));
  assert.equal([...admitted].filter(({ destroyed }) => destroyed).length, 1);
});

test("a problem of the periodic work is logged for as long as it lasts", async (t) => {
  const query = Reflect.get(pg.Client.prototype, "query") as (...given: unknown[]) => unknown;
  t.mock.method(pg.Client.prototype, "query", function (this: pg.Client, ...given: unknown[]) {
    const config = given[0] as Partial<pg.QueryConfig>;
    if (config.text?.includes("rdq.upkeep(")) config.text = "select 'a trigger fails', 0.05, $1::float8";
    return query.apply(this, given);
  });
  const log: string[] = [];
  start(t, newWorker({}, log).handle(await newType(), String));
  await until(() => log.filter((line) => line.includes("a trigger fails")).length > 1);
});
