import assert from "node:assert/strict";
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { AmbiguousError, type Envelope, PermanentError, TransientError } from "rdq";
import { HOUR_MS, newType, newWorker, rdq } from "./support.js";

/** Lets a task fail of each value, from the same line. */
async function failOf(errors: unknown[], maxAttempts = 1): Promise<Envelope[]> {
  const type = await newType<number>({ max_attempts: maxAttempts });
  const submitted = await rdq.submitMany(
    type,
    errors.map((_, payload) => ({ payload })),
  );
  await newWorker()
    .handle(type, ({ payload }) => {
      throw errors[payload];
    })
    .runUntilIdle();
  return Promise.all(submitted.map(({ id }) => rdq.envelope(id)));
}

class CardDeclined extends Error {}

test("the type and message are those of the root cause, whatever is thrown", async () => {
  const cycle = new Error("outer");
  cycle.cause = new RangeError("inner", { cause: cycle });
  const cases: [unknown, string, string][] = [
    [new Error("cannot charge", { cause: new CardDeclined("declined") }), "CardDeclined", "declined"],
    [new TransientError("later", { cause: new RangeError() }), "RangeError", "later"],
    [new AggregateError([new URIError("first"), new RangeError("second")]), "URIError", "first"],
    [new DOMException("too slow", "TimeoutError"), "TimeoutError", "too slow"],
    [new Error("odd", { cause: { status: 500 } }), "Error", "odd"],
    [runInNewContext("new TypeError('of another realm')"), "TypeError", "of another realm"],
    [{ message: "plain", code: "E_PLAIN" }, "E_PLAIN", "plain"],
    [cycle, "RangeError", "inner"],
    ["a string", "NonError", "a string"],
    [undefined, "NonError", "undefined"],
    [{ status: 503n }, "NonError", "{ status: 503n }"],
    [new Error("a\0b\ud800"), "Error", "a\ufffdb\ufffd"],
    [
      Object.defineProperty(new Error("x"), "name", { get: () => assert.fail() }),
      "unknown",
      "the error could not be described",
    ],
  ];
  const dead = await failOf(cases.map(([error]) => error));
  assert.deepEqual(
    dead.map(({ dead }) => [dead?.errorType, dead?.message]),
    cases.map(([, ...expected]) => expected),
  );
  assert.match(dead[0]?.attempts[0]?.stack ?? "", /^Error: cannot charge\n +at .*\nCaused by: \w+: declined\n +at /s);
  assert.match(dead[2]?.attempts[0]?.stack ?? "", /\nAlso: RangeError: second\n/);
});

test("'fetch failed' is grouped by what has failed beneath it", async (t) => {
  const server = createServer((socket) => socket.once("data", () => socket.end())).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());
  const { port } = server.address() as AddressInfo;
  const get = () => fetch(`http://127.0.0.1:${port}/`).catch((error: unknown) => error);
  const errors = [await get(), await get()];
  await once(server.close(), "close");
  errors.push(await get());
  assert.deepEqual(errors.map(String), Array(3).fill("TypeError: fetch failed"));
  const [first, second, refused] = (await failOf(errors)).map(({ dead }) => dead);
  assert.deepEqual([first?.errorType, refused?.errorType], ["SocketError", "ECONNREFUSED"]);
  assert.equal(first?.fingerprint, second?.fingerprint);
  assert.notEqual(first?.fingerprint, refused?.fingerprint);
});

test("one wrapper keeps different causes apart, and data does not split one", async () => {
  const causes = [
    ...["order 17 is unknown", "order 9000 is unknown", "the ledger is closed"].map((text) => new Error(text)),
    "busy",
    "gone",
  ];
  const errors = causes.map((cause) => new Error("cannot charge", { cause }));
  const named = ["one", "another"].map((text) => new PermanentError(text, { groupAs: "bank" }));
  const prints = (await failOf([...errors, ...named])).map(({ dead }) => dead?.fingerprint);
  assert.deepEqual(
    prints.map((print) => prints.indexOf(print)),
    [0, 0, 2, 3, 4, 5, 5],
  );
});

test("the outermost class counts, and that of an AggregateError only if its members agree", async () => {
  const [never, later] = [new PermanentError("never"), new TransientError("later", { retryAfterMs: 5 * HOUR_MS })];
  const cases: [Error, string][] = [
    [new Error("wrapped", { cause: never }), "PERMANENT"],
    [new AmbiguousError("perhaps", { cause: never, retryAfterMs: NaN }), "AMBIGUOUS"],
    [new AggregateError([never, never]), "PERMANENT"],
    [new AggregateError([never, later]), "AMBIGUOUS"], // the queue's default
    [new TransientError("for ever", { retryAfterMs: Infinity }), "TRANSIENT"],
    [later, "TRANSIENT"],
  ];
  const tasks = await failOf(
    cases.map(([error]) => error),
    2,
  );
  assert.deepEqual(
    tasks.map(({ attempts }) => attempts[0]?.errorClass),
    cases.map(([, expected]) => expected),
  );
  assert.equal(Math.round((Number(tasks.at(-1)?.nextAttemptAt) - Date.now()) / HOUR_MS), 5);
});
