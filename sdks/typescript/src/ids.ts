import { randomUUID } from "node:crypto";
import { warnOnce } from "./warnings.js";

/** The spellings of a UUID that PostgreSQL takes. */
const VALID_ID = /^(([0-9a-f]{4}-?){7}[0-9a-f]{4}|\{([0-9a-f]{4}-?){7}[0-9a-f]{4}\})$/i;

/** Returns a UUID of version 7, as the database makes them (RFC 9562, section 5.7). */
export function newId(): string {
  const time = Date.now().toString(16).padStart(12, "0");
  return randomUUID().replace(/^.{8}-.{4}-4/, `${time.slice(0, 8)}-${time.slice(8)}-7`);
}

/** Does not throw, because the application works for as long as its calls succeed. */
export function warnOfWrongId({ queue, handler }: { queue: string; handler: string }, id?: string | null): void {
  if (id === undefined || id === null || VALID_ID.test(id)) return;
  warnOnce(
    `the id of a guard of ${queue}/${handler} is not a UUID, so a failed call cannot be stored; derive a UUID from your id`,
  );
}
