import assert from "node:assert/strict";
import { test } from "node:test";
import { defineTask } from "rdq";

const { encode, decode } = defineTask("q", "work");

test("an integer that a number would change arrives as a BigInt", () => {
  const text = String.raw`[1234567890123456789, -9007199254740993, 9007199254740991, 0.5, "\" 1234567890123456789"]`;
  assert.deepEqual(decode(Buffer.from(text)), [
    1234567890123456789n,
    -9007199254740993n,
    9007199254740991,
    0.5,
    '" 1234567890123456789',
  ]);
  assert.throws(() => decode(Buffer.from("[1e999]")), /beyond/);
});

test("a submit refuses what JSON would lose, and nothing else", () => {
  for (const value of [
    new Set([1]),
    new Map(),
    NaN,
    -Infinity,
    [undefined],
    new Date(NaN),
    /x/,
    new Uint8Array(1),
    2 ** 60,
    1n,
  ]) {
    assert.throws(() => encode({ value }), TypeError);
  }
  const kept = { large: [1e20, 1e300, -1234567890123456789n], nothing: null };
  const sent = encode({ ...kept, absent: undefined, at: new Date(0) });
  assert.deepEqual(decode(Buffer.from(sent)), { ...kept, at: "1970-01-01T00:00:00.000Z" });
});
