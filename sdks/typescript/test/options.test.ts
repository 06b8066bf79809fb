import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { defineBytesTask, defineTask, Rdq, TransientError } from "rdq";
import { testTask } from "rdq/testing";
import { newType, newWorker, pool, rdq, rows } from "./support.js";

function warnings(t: TestContext): string[] {
  const log: string[] = [];
  t.mock.method(console, "warn", (text: string) => log.push(text));
  return log;
}

test("an unknown option is refused with the likely one, and without its value", async () => {
  const type = await newType();
  const [worker, wrong] = [newWorker(), (name: string): object => ({ [name]: "secret" })];
  const calls: Record<string, () => unknown> = {
    inject: () => new Rdq(pool, wrong("injectHeaders")),
    delayMs: () => rdq.submit(type, 1, wrong("delay")),
    runAt: () => rdq.submitMany(type, [{ payload: 1 }, { ...wrong("run_at"), payload: 2 }]),
    id: () => rdq.guard(type, 1, () => assert.fail(), wrong("taskId")),
    timeoutMs: () => newWorker(wrong("timeout")),
    maxAttempts: () => worker.handle(type, String, wrong("attempts")),
    backoffCapMs: () => worker.handleInTransaction(type, pool, String, wrong("backoffCap")),
    signal: () => worker.run(wrong("abortSignal")),
    attemptNo: () => testTask(type, 1, wrong("attempt")),
  };
  for (const [likely, call] of Object.entries(calls)) {
    const message = new RegExp(`^(?!.*secret).* has no option "\\w+". Did you mean "${likely}"`);
    await assert.rejects(Promise.resolve().then(call), { name: "TypeError", message });
  }
  await assert.rejects(worker.runUntilIdle(wrong("x")), { message: 'runUntilIdle has no option "x". It takes signal' });
  assert.deepEqual(await rows("select from rdq.tasks where queue = $1", type.queue), []);
});

test("options of the wrong kind, or in the wrong place, are refused", async () => {
  const [type, options] = [defineTask("nowhere", "work"), { delayMs: 5000 } as never];
  for (const call of [
    () => rdq.submit(type, 1, 5000 as never),
    () => rdq.submit(type, 1, new Date() as never),
    () => rdq.submitMany(type, [{ payload: 1 }], options),
    () => newWorker().run(AbortSignal.abort() as never),
    () => defineTask("q", "work", { parse: String } as unknown as () => string),
    () => defineTask("q", "work", String, options),
    () => defineBytesTask("q", "work", options),
  ]) {
    await assert.rejects(Promise.resolve().then<unknown>(call), { name: "TypeError", message: / takes / });
  }
});

test("an error with an unknown option is still that error, and warns once", (t) => {
  const log = warnings(t);
  for (const cause of [1, 2]) assert.equal(new TransientError("down", { cause, retryAfter: 5 } as object).cause, cause);
  new (class extends TransientError {})("down", { own: 1 } as object);
  assert.equal(log.length, 1);
  assert.match(log.join(), /TransientError has no option "retryAfter". Did you mean "retryAfterMs"/);
});

test("a wait that is no number is read, or else named once", (t) => {
  const log = warnings(t);
  t.mock.method(Date, "now", () => 1000);
  const given: unknown[] = ["5000", 5000n, new Date(6000), null, NaN, "soon", "later"];
  assert.deepEqual(
    given.map((wait) => new TransientError("down", { retryAfterMs: wait as number }).retryAfterMs),
    [5000, 5000, 5000, undefined, NaN, NaN, NaN],
  );
  assert.deepEqual(log, ["rdq: retryAfterMs ignores a string that is no number of milliseconds"]);
});

test("a library's duration is read as its milliseconds, and one that cannot be converted hides no error", (t) => {
  warnings(t);
  const given: unknown[] = [{ valueOf: () => 5000 }, Object.create(null)];
  assert.deepEqual(
    given.map((wait) => new TransientError("down", { retryAfterMs: wait as number }).retryAfterMs),
    [5000, NaN],
  );
});
