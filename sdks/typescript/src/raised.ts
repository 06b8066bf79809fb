// Reads what one error says of the other side. From that, the database decides whether it was merely busy.

import { CODE, codesOf, pushbackOf, statusOf, trailersOf } from "./hints.js";

/** A link of a failure's `raised`. */
export interface Sign {
  /** Of HTTP. */
  status?: number;
  /** Of SMTP, whose 451 means something else. */
  reply?: number;
  codes?: string[];
  /** For what no code tells. */
  busy?: true | undefined;
}

interface LibraryError {
  message: string;
  name?: unknown;
  /** Nodemailer names the command that was refused. */
  command?: unknown;
  code?: unknown;
  /** Anthropic's, which is all that an error in a stream has. */
  type?: unknown;
  /** DynamoDB has one for each item of a transaction. */
  CancellationReasons?: unknown;
}

/** How grpc-js says that a call has found no connection. `UNAVAILABLE` alone can come after the method has run. */
const GRPC_UNCONNECTED = /^14 UNAVAILABLE: (\w+: )?(No connection established|Name resolution failed)/;
/** As a 500 does, these leave the work in doubt, also with a pushback. */
const GRPC_IN_DOUBT = /^\d+ (CANCELLED|DATA_LOSS|DEADLINE_EXCEEDED|INTERNAL|UNKNOWN): /;

/** Returns the sign of one error, or none if it carries nothing. */
export function signsOf(error: LibraryError): Sign[] {
  try {
    const status = statusOf(error);
    if ("responseCode" in error && typeof error.command === "string") return status ? [{ reply: status }] : [];
    if (status) return [{ status, codes: serviceCodes(error, [error.name, error.code]) }];
    // AWS names an error after its code, also in a stream, where it has no status.
    const codes = [...codesOf(error), ...serviceCodes(error, "$fault" in error ? [error.name] : [])];
    return codes.length ? [{ codes, busy: isBusyGrpc(error) || undefined }] : [];
  } catch {
    // A getter that throws costs only the sign.
    return [];
  }
}

/** Returns the codes with which a vendor says more than with its status. AWS, for one, throttles with a 400. */
function serviceCodes({ type, CancellationReasons: reasons }: LibraryError, own: unknown[]): string[] {
  const codeOf = (reason?: { Code?: unknown } | null) => reason?.Code;
  const found = [...own, type, ...(Array.isArray(reasons) ? reasons.map(codeOf) : [])];
  return [...new Set(found)].filter((code): code is string => typeof code === "string" && CODE.test(code));
}

function isBusyGrpc(error: LibraryError): boolean {
  const { message } = error;
  const trailers = trailersOf(error);
  if (!trailers || GRPC_IN_DOUBT.test(message)) return false;
  if ((pushbackOf(error) ?? -1) >= 0) return true;
  // With trailers, a server has answered, and passed on the failure of a call of its own.
  return GRPC_UNCONNECTED.test(message) && Object.keys(trailers).length === 0;
}
