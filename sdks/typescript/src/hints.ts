// Reads what the errors of libraries carry: a status, codes, and a request to wait. No library is known here, only the
// places where they commonly keep these. The database judges them, and they change no class.

import { type HttpHeaders, waitHeaders } from "./errors.js";

/** One element of a failure's `hints`. */
export type Hint =
  { status: number; headers: Record<string, string> } | { codes: string[]; headers?: Record<string, string> };

const places = (...paths: string[]) => paths.map((path) => path.split("."));

const STATUSES = places(
  "status",
  "statusCode",
  "response.status",
  "response.statusCode",
  "$metadata.httpStatusCode",
  "responseCode",
  "code",
);
const HEADERS = places("response.headers", "$response.headers", "responseHeaders", "headers");
/** A request that its signal has ended has a timeout only as that signal's reason. */
const CODES = places("code", "sqlState", "original.code", "meta.code", "config.signal.reason.name");
const ABORTS = places("cause.name", "constructor.name");
/** Anything longer, or with a space, is a message, which may quote the payload. */
export const CODE = /^[\w.]{1,100}$/;
/** The `code` of gRPC is a small number, whose name only the message has. */
const GRPC_MESSAGE = /^\d\d? ([A-Z_]+): /;
/** A `google.rpc.RetryInfo` in an encoded status: the seconds of its delay as a varint, and whether nanoseconds follow. */
const RETRY_INFO = /\/google\.rpc\.RetryInfo\x12.\n.(?:\x08([\x80-\xff]{0,5}[^\x80-\xff]))?(\x10)?/s;

/** Returns the hint of one error, if it carries anything. `storable` makes a text fit for the database. */
export function hintOf(error: { message: string }, storable: (text: string) => string): Hint | undefined {
  try {
    const status = statusOf(error);
    if (status) {
      const all = read(error, HEADERS).find((value) => typeof value === "object" && value !== null) ?? {};
      const kept = [...waitHeaders(all as HttpHeaders)].map(([name, value]) => [name, storable(value)] as const);
      return { status, headers: Object.fromEntries(kept) };
    }
    const codes = codesOf(error);
    // An abort does not say why. The class of its wrapper may, as with a client's own timeout.
    const [cause, wrapper] = read(error, ABORTS);
    if (cause === "AbortError" && typeof wrapper === "string" && CODE.test(wrapper)) codes.push(wrapper);
    const wait = pushbackOf(error) ?? 0;
    if (wait > 0) return { codes, headers: { "retry-after": String(wait) } };
    return codes.length ? { codes } : undefined;
  } catch {
    // A getter that throws costs only the hint.
    return undefined;
  }
}

/** Returns the status of HTTP, or the reply of SMTP, if that is one of an error. */
export function statusOf(error: object): number | undefined {
  return read(error, STATUSES).find(
    (value): value is number => typeof value === "number" && value >= 400 && value < 600,
  );
}

/** Returns the trailers of a failed call of gRPC. */
export function trailersOf(error: object): Record<string, unknown> | undefined {
  return (error as { metadata?: { getMap?: () => Record<string, unknown> } }).metadata?.getMap?.();
}

/** Returns the whole seconds that a gRPC server has asked to wait, if it has. Negative ones ask not to come again. */
export function pushbackOf(error: object): number | undefined {
  const { "grpc-retry-pushback-ms": given, "grpc-status-details-bin": details } = trailersOf(error) ?? {};
  if (typeof given === "string") return /^\d+$/.test(given) ? Math.ceil(Number(given) / 1000) : -1;
  const found = Buffer.isBuffer(details) && RETRY_INFO.exec(details.toString("latin1"));
  if (!found) return undefined;
  const seconds = Buffer.from(found[1] ?? "", "latin1").reduceRight((sum, byte) => sum * 128 + (byte % 128), 0);
  return seconds + (found[2] ? 1 : 0);
}

/** Returns the codes of an error. */
export function codesOf(error: { message: string }): string[] {
  const found = [...read(error, CODES), GRPC_MESSAGE.exec(error.message)?.[1]];
  return found.filter((code): code is string => typeof code === "string" && CODE.test(code));
}

function read(error: object, paths: string[][]): unknown[] {
  const step = (value: unknown, name: string) => (value as Record<string, unknown> | null | undefined)?.[name];
  return paths.map((path) => path.reduce(step, error));
}
