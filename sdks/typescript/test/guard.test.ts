import assert from "node:assert/strict";
import { AsyncResource } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { defineTask, type SubmitOptions, type Task, type TaskType, TransientError } from "rdq";
import { HOUR_MS, newType, newWorker, rdq, rows } from "./support.js";

const fail = () => Promise.reject(new Error("down"));
const outside = new AsyncResource("pool");

const WAYS: [string, (type: TaskType<number>, task: Task<number>) => unknown, string][] = [
  ["the same payload", (type, task) => rdq.guard(type, task.payload, fail), "DEAD"],
  ["another context", (type, task) => outside.runInAsyncScope(() => rdq.guard(type, task.payload, fail)), "DEAD"],
  ["the same id", (type, { id }) => rdq.guard(type, 2, fail, { id }), "DEAD"],
  ["the same key", (type) => rdq.guard(type, 2, fail, { dedupeKey: "k" }), "DEAD"],
  ["a changing payload", (type, task) => rdq.guard(type, task.payload + 1, fail), "SUCCEEDED,DEAD"],
  ["other work", (type, task) => task.payload === 1 && rdq.guard(type, 2, fail), "SUCCEEDED,SUCCEEDED"],
];

for (const [name, handler, statuses] of WAYS) {
  test(`a guard in a handler hides no failure, with ${name}`, async () => {
    const type = await newType<number>({ backoff_base: 0, max_attempts: 1, dedupe_while: "live" });
    await rows("select rdq.submit($1, 'work', ' 1.0'::json, dedupe_key => 'k')", type.queue);
    await newWorker()
      .handle(type, (task) => handler(type, task))
      .runUntilIdle();
    const found = await rows("select status from rdq.tasks where queue = $1 order by created_at", type.queue);
    assert.equal(found.flat().map(String).join(), statuses);
  });
}

test("a guard rejects while its callback runs", async () => {
  const type = await newType();
  const { id } = await rdq.submit(type, 1);
  await rows("select from rdq.claim(array[$1], 'elsewhere')", type.queue);
  await rdq.guard(type, 1, fail, { id });
  await rows("select rdq.set_endpoint($1, $2, 'https://shop.example')", type.queue, type.handler);
  await assert.rejects(rdq.guard(type, 1, fail, { id }), /down/);
});

test("a guard refuses a wrong name before the work", async () => {
  for (const type of [defineTask("q", "Charge"), defineTask("my queue", "h")]) {
    await assert.rejects(
      rdq.guard(type, 1, () => 0),
      RangeError,
    );
  }
});

test("a guard refuses before the call what the database would refuse after it", async () => {
  const type = await newType();
  const [soon, long] = [new Date(Date.now() + HOUR_MS), "x".repeat(65_537)];
  const headersOf = (bytes: number) => ({ a: "<", b: "x".repeat(bytes - '{"a": "<", "b": ""}'.length) });
  const wrong: SubmitOptions[] = [
    ...["order-42", ""].map((id) => ({ id })),
    ...[0, 2.5, 10_001].map((maxAttempts) => ({ maxAttempts })),
    ...["", long, "\0", "\ud800"].flatMap((text) => [{ dedupeKey: text }, { lane: text }]),
    ...[{ "rdq.own": "" }, { a: 1 as never }, { "\0": "" }, headersOf(16_385)].map((headers) => ({ headers })),
    { handlerVersion: long.slice(0, 241) },
    { contentType: "" },
    { giveUpAt: new Date(Date.now() * 1000) },
  ];
  for (const options of wrong) {
    await assert.rejects(rdq.guard(type, 1, String, options), /a failed call could not be stored/);
    await assert.rejects(rdq.submit(type, 1, options), { code: /^(22|RD002)/ });
  }
  const stored = await rdq.guard(type, 1, fail, {
    id: `{${randomUUID().replaceAll("-", "")}}`,
    maxAttempts: 10_000,
    dedupeKey: 44 as never,
    lane: long.slice(1),
    handlerVersion: "💳".repeat(240),
    runAt: soon,
    giveUpAt: new Date(),
    headers: headersOf(16_384),
  });
  assert.equal(stored?.outcome, "new");
});

test("a call that runs once is retried only if its own code calls the failure transient", async () => {
  const type = await newType({ ambiguous_attempts: 1 });
  const cause = Object.assign(new Error("refused"), { code: "ECONNREFUSED" });
  const [calls, statuses]: [Error[], string[]] = [[], []];
  for (const error of [cause, new TransientError("nothing was sent", { cause })]) {
    const stored = await rdq.guard(type, 1, () => (calls.push(error), Promise.reject(error)));
    statuses.push((await rdq.envelope(stored?.id ?? "")).status);
  }
  assert.deepEqual([calls.length, statuses], [2, ["DEAD", "PENDING"]]);
});
