import { randomUUID } from "node:crypto";

/** Returns a UUID of version 7, as the database makes them (RFC 9562, section 5.7). */
export function newId(): string {
  const time = Date.now().toString(16).padStart(12, "0");
  return randomUUID().replace(/^.{8}-.{4}-4/, `${time.slice(0, 8)}-${time.slice(8)}-7`);
}
