import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test, type TestContext } from "node:test";
import { Rdq, TransientError } from "rdq";
import { newType, newWorker, pool, rdq } from "./support.js";

function warnings(t: TestContext): string[] {
  const log: string[] = [];
  t.mock.method(console, "warn", (text: string) => log.push(text));
  return log;
}

test("each unknown option is named once, without its value", async (t) => {
  const [type, log] = [await newType(), warnings(t)];
  const wrong: object = { delay: "secret" };
  const stopped = { ...wrong, signal: AbortSignal.abort() };
  for (const payload of [1, 2]) {
    await new Rdq(pool, wrong).submit(type, payload, { ...wrong, delayMs: 1 });
    await rdq.submitMany(type, [{ ...wrong, payload }]);
    await rdq.guard(type, payload, String, wrong);
    const worker = newWorker(wrong, log).handle(type, String);
    await worker.run(stopped);
    await worker.runUntilIdle(stopped);
    new TransientError("down", { ...wrong, cause: 1 });
    new (class extends TransientError {})("down", { own: 1 } as object);
  }
  assert.deepEqual(
    log.map((text) => /(\w+) ignores the unknown option "delay"/.exec(text)?.[1]),
    ["Rdq", "submit", "submitMany", "guard", "Worker", "run", "runUntilIdle", "TransientError"],
  );
  assert.doesNotMatch(log.join(), /secret/);
});

test("a guard warns once of an id that is no UUID", async (t) => {
  const [type, log] = [await newType(), warnings(t)];
  for (const id of [undefined, randomUUID(), `{${"A0".repeat(16)}}`]) await rdq.guard(type, 1, String, { id });
  assert.equal(log.length, 0);
  for (const id of ["order-42", "order-43"]) await rdq.guard(type, 1, String, { id });
  assert.match(log.join("\n"), /^(?!.*order-).*is not a UUID.*$/);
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
