import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { type Handler, loadCheckpoint, type Metrics, saveCheckpoint } from "rdq";
import { gate, HOUR_MS, newTable, newType, newWorker, outcomes, pool, rdq, rows, start, until } from "./support.js";

test("thirty deploys leave no item of a batch undone", async () => {
  const [deploys, itemsPerDeploy, items] = [30, 3, 100];
  const type = await newType();
  const { id } = await rdq.submit(type, 0);
  const sent: number[] = [];
  let deploy = new AbortController();
  const worker = newWorker({ graceMs: HOUR_MS }).handle(type, async ({ attemptNo }, context) => {
    for (let next = (await loadCheckpoint<number>(context)) ?? 0; next < items && !context.stopping.aborted;) {
      sent.push(next++);
      await saveCheckpoint(context, next);
      if (next % itemsPerDeploy === 0 && attemptNo <= deploys) deploy.abort();
    }
  });
  for (let count = 0; count < deploys; count++) {
    deploy = new AbortController();
    await worker.runUntilIdle({ signal: deploy.signal });
  }
  await worker.runUntilIdle();
  assert.deepEqual(sent, [...Array(items).keys()]);
  assert.deepEqual(await outcomes(id), [...Array<string>(deploys).fill("RELEASED"), "SUCCEEDED"]);
});

test("only a handler whose own code was told of a shutdown is released", async (t) => {
  const type = await newType<string>();
  const { opened, open } = gate();
  const ways: Record<string, [Handler<string>, string]> = {
    "never looks": [() => opened, "SUCCEEDED"],
    "takes only its signal": [(_, { signal }) => opened.then(() => signal.throwIfAborted()), "SUCCEEDED"],
    "has finished before": [(_, { stopping }) => stopping.throwIfAborted(), "SUCCEEDED"],
    returns: [(_, { stopping }) => once(stopping, "abort"), "RELEASED"],
    throws: [(_, { stopping }) => setTimeout(HOUR_MS, 0, { signal: stopping }), "RELEASED"],
    fails: [(_, { stopping }) => once(stopping, "abort").then(() => assert.fail()), "FAILED"],
    "is skipped": [() => assert.fail(), "RELEASED"],
  };
  const submitted = await rdq.submitMany(
    type,
    Object.keys(ways).map((payload) => ({ payload })),
  );
  let started = 0;
  const worker = newWorker({ graceMs: HOUR_MS })
    .use(async ({ payload }, context, next) => {
      started++;
      const work = payload.includes("skipped") ? undefined : next();
      await Promise.all([work, once(context.stopping, "abort")]);
    })
    .handle(type, (task, context) => ways[task.payload]?.[0](task, context));
  const stop = start(t, worker);
  await until(() => started === submitted.length);
  const stopped = stop();
  open();
  await stopped;
  assert.deepEqual(
    await Promise.all(submitted.map(({ id }) => outcomes(id))),
    Object.values(ways).map(([, outcome]) => [outcome]),
  );
});

test("a transaction whose handler was told of a shutdown is rolled back, even if it swallows the refusal", async (t) => {
  const [lent, own, table] = [await newType<number>(), await newType(), await newTable()];
  const submitted = [await rdq.submit(lent, 1), await rdq.submit(lent, 2), await rdq.submit(own, 0)];
  const { opened, open } = gate();
  let written = 0;
  const worker = newWorker({ graceMs: HOUR_MS })
    .handleInTransaction(lent, pool, async ({ payload }, context, client) => {
      await client.query(`insert into ${table} values ($1)`, [payload]);
      written++;
      await (payload === 1 ? opened : once(context.stopping, "abort"));
    })
    .handle(own, async (_, { stopping, complete }) => {
      const client = await pool.connect();
      await client.query(`begin; insert into ${table} values (3)`);
      written++;
      await once(stopping, "abort");
      await complete(client)
        .then(() => client.query("commit"))
        .catch(() => client.query("rollback"));
      client.release();
    });
  const stop = start(t, worker);
  await until(() => written === submitted.length);
  const stopped = stop();
  open();
  await stopped;
  assert.deepEqual(await rows(`table ${table}`), [[1]]);
  const ends = await Promise.all(submitted.map(({ id }) => outcomes(id)));
  assert.deepEqual(ends, [["SUCCEEDED"], ["RELEASED"], ["RELEASED"]]);
});

test("a handler that takes no signal and swallows the refusal of its completion is released", async (t) => {
  const type = await newType();
  const { id } = await rdq.submit(type, 0);
  let graceEnds: Promise<unknown> | undefined;
  const worker = newWorker()
    .use((_, { signal }, next) => ((graceEnds = once(signal, "abort")), next()))
    .handle(type, async (_, { complete }) => {
      await graceEnds;
      await complete({ query: () => assert.fail() }).catch(String);
    });
  const stop = start(t, worker);
  await until(() => graceEnds !== undefined);
  await stop();
  await until(async () => (await outcomes(id)).length > 0);
  assert.deepEqual(await outcomes(id), ["RELEASED"]);
});

test("a handler that returns at a signal which middleware has lent it is released", async (t) => {
  const type = await newType();
  const { id } = await rdq.submit(type, 0);
  let graceEnds: Promise<unknown> | undefined;
  const worker = newWorker()
    .use((_, { signal }, next) => ((graceEnds = once(signal, "abort")), next()))
    .handle(type, () => graceEnds);
  const stop = start(t, worker);
  await until(() => graceEnds !== undefined);
  await stop();
  await until(async () => (await outcomes(id)).length > 0);
  assert.deepEqual(await outcomes(id), ["RELEASED"]);
});

test("a guard stores no task for the signal of the handler that calls it", async (t) => {
  const [type, item] = [await newType(), await newType()];
  const { id } = await rdq.submit(type, 0);
  let stored: unknown = "not begun";
  const worker = newWorker({ graceMs: HOUR_MS }).handle(type, async (_, { stopping }) => {
    stored = undefined;
    stored = await rdq.guard(item, 1, () => setTimeout(HOUR_MS, 0, { signal: stopping }));
  });
  const stop = start(t, worker);
  await until(() => stored === undefined);
  await stop();
  assert.deepEqual([stored, await outcomes(id)], [undefined, ["RELEASED"]]);
});

test("a shutdown buries a call that must not be repeated only if it had begun", async (t) => {
  const type = await newType<string>();
  const [begun, waited] = [await rdq.submit(type, "begins"), await rdq.submit(type, "waits")];
  const [log, samples, calls]: [string[], string[], string[]] = [[], [], []];
  const metrics: Metrics = (name, labels) => void samples.push(labels.outcome ?? labels.reason ?? name);
  let started = 0;
  const worker = newWorker({ metrics }, log)
    .use(async ({ payload }, { signal }, next) => {
      started++;
      if (payload.includes("waits")) await once(signal, "abort");
      await next();
    })
    .handle(type, ({ payload }, { signal }) => (calls.push(payload), once(signal, "abort")), { ambiguousAttempts: 1 });
  const stop = start(t, worker);
  await until(() => started === 2);
  await stop();
  const statuses = [(await rdq.envelope(begun.id)).status, (await rdq.envelope(waited.id)).status];
  assert.deepEqual([calls, statuses], [["begins"], ["DEAD", "PENDING"]]);
  assert.deepEqual(samples.sort(), ["AMBIGUOUS", "RELEASED", "RELEASED"]);
  assert.match(log.join(), new RegExp(`${begun.id} is a dead letter`));
});
