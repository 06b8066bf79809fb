// JSON payloads and checkpoints that arrive as they were sent, or not at all. No message here quotes one.

import { PermanentError } from "./errors.js";

const UTF8 = new TextDecoder("utf-8", { fatal: true });
// TypeScript 6, which the linters use, does not declare rawJSON.
const { rawJSON } = JSON as unknown as { rawJSON: (text: string) => unknown };

/** @throws TypeError if JSON would lose or change a part of the payload */
export function writeJson(payload: unknown, what = "payload"): Buffer {
  const json = JSON.stringify(payload, function (this: Record<string, unknown>, key, value: unknown) {
    if (typeof value === "bigint" && needsBigInt(String(value))) return rawJSON(String(value));
    const lost = loss(value, this[key], Array.isArray(this));
    if (lost) throw new TypeError(`the ${what} has ${lost}, which would not arrive as it is; convert it first`);
    return value;
  }) as string | undefined;
  if (json === undefined) throw new TypeError(`the ${what} is ${typeof payload}, which JSON cannot express`);
  return Buffer.from(json);
}

/** Reads an integer that a number would change as a BigInt. */
export function readJson(bytes: Buffer, what = "payload"): unknown {
  let text, plain: unknown;
  try {
    plain = JSON.parse((text = UTF8.decode(bytes)));
  } catch {
    throw new PermanentError(`the ${what} is not JSON in UTF-8`);
  }
  if (!/(?:^|[\s:,[])-?(?:\d{16}|[\d.]+[eE]\+?\d{3})/.test(text)) return plain;
  return JSON.parse(text, (_, value: unknown, { source = "" }: { source?: string } = {}) => {
    if (needsBigInt(source)) return BigInt(source);
    if (value === Infinity || value === -Infinity) throw new PermanentError(`the ${what} has a number beyond 1.8e308`);
    return value;
  });
}

function needsBigInt(token: string): boolean {
  return /^-?\d{16,}$/.test(token) && (String(Number(token)) !== token || BigInt(Number(token)) !== BigInt(token));
}

/** Names what would be lost of a value, which `toJSON` may have made from the `original`. */
function loss(value: unknown, original: unknown, isElement: boolean): string | false {
  if (typeof value === "string" || typeof value === "boolean" || Number.isSafeInteger(value)) return false;
  if (typeof value === "number") {
    return Number.isFinite(value) ? needsBigInt(String(value)) && "an integer beyond 2^53" : String(value);
  }
  const kind = Object.prototype.toString.call(value ?? original).slice(8, -1);
  if (value === null) return kind === "Date" && "an invalid Date";
  // As a property it is left out, but in an array it would become null.
  if (typeof value !== "object" && typeof value !== "bigint") return isElement && `${typeof value} in an array`;
  return !/^(Object|Array|String|Number|Boolean|Module)$/.test(kind) && `a value of the type ${kind}`;
}
