import assert from "node:assert/strict";
import { test } from "node:test";
import { defineTask, type HandlerOptions, type TaskType } from "rdq";
import { hasStatus, newType, newWorker, pool, rdq, rows, start, until } from "./support.js";

async function declared({ queue }: TaskType<unknown>): Promise<unknown> {
  return (await rows("select rdq.declared_policies($1)", queue))[0]?.[0];
}

async function works(type: TaskType<unknown>): Promise<void> {
  const { id } = await rdq.submit(type, 0);
  await until(() => hasStatus(id, "SUCCEEDED"));
}

test("handlers of one name have a policy for each queue", async () => {
  const [one, other] = [await newType(), await newType()];
  await newWorker()
    .handle(one, String, { maxAttempts: 2, jitter: undefined })
    .handleInTransaction(other, pool, String, { jitter: 0 })
    .runUntilIdle();
  assert.deepEqual(await declared(one), { work: { max_attempts: 2 } });
  assert.deepEqual(await declared(other), { work: { jitter: 0 } });
});

test("a value that would be lost is refused at once, by name", () => {
  const wrong = [{ maxAttempts: NaN }, { jitter: null }, { backoffCapMs: "1h" }, { ladderMs: ["1"] }];
  for (const options of wrong) {
    const register = () => newWorker().handle(defineTask("q", "refund"), String, options as HandlerOptions);
    assert.throws(register, new RegExp(`^(?=.*refund).*${Object.keys(options).join()}`));
  }
});

test("a wrong value for one queue stops the start, and changes no other", async () => {
  const [one, other] = [await newType(), await newType()];
  const worker = newWorker().handle(one, String, { maxAttempts: 2 }).handle(other, String, { ladderMs: [] });
  await assert.rejects(worker.run(), { reason: "INVALID_ARGUMENT", message: /^(?=.*work).*ladder/ });
  assert.deepEqual(await declared(one), {});
});

test("a worker that reconnects does not overrule a newer one", async (t) => {
  const type = await newType();
  start(t, newWorker({ connection: { application_name: type.queue } }).handle(type, String, { maxAttempts: 2 }));
  await works(type);
  await newWorker().handle(type, String, { maxAttempts: 3 }).runUntilIdle();
  await rows("select pg_terminate_backend(pid, 60000) from pg_stat_activity where application_name = $1", type.queue);
  await works(type);
  assert.deepEqual(await declared(type), { work: { max_attempts: 3 } });
});

test("a queue that is created again gets the policies", async (t) => {
  const type = await newType();
  const log: string[] = [];
  start(t, newWorker({}, log).handle(type, String, { maxAttempts: 2 }));
  await until(async () => JSON.stringify(await declared(type)) !== "{}");
  await rows("select rdq.drop_queue($1)", type.queue);
  await until(() => log.join().includes("is not served"));
  await rows("select rdq.create_queue($1)", type.queue);
  await works(type);
  assert.deepEqual(await declared(type), { work: { max_attempts: 2 } });
});
