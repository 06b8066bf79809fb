import type pg from "pg";
import { RdqError } from "./errors.js";
import { causes } from "./failure.js";

/**
 * A pool or client of `pg`, or anything else that runs a statement and resolves to `{ rows }` or to the rows.
 *
 * So that an adapter is one line, the values are strings, each placeholder appears once and in order, and no statement
 * but that of `migrate` has a question mark.
 */
export interface Queryable {
  query(text: string, values: string[]): PromiseLike<{ rows: unknown[] } | unknown[]>;
}

/** Leaves every value as PostgreSQL has sent it, whatever parsers the application has set. */
export const UNPARSED: pg.CustomTypesConfig = { getTypeParser: () => String };

/** Runs a statement whose only column is JSON as text, and returns the value of each row. */
export async function call<Row>(db: Queryable, text: string, ...values: string[]): Promise<Row[]> {
  try {
    const isPg = isPool(db) || isClient(db);
    const result = await (isPg ? (db as pg.Pool).query({ text, values, types: UNPARSED }) : db.query(text, values));
    const rows: unknown[] = Array.isArray(result) ? result : result.rows;
    return rows.map((row) => {
      const value: unknown = Object.values(row as object)[0];
      // A plugin of Kysely may have parsed it.
      return (typeof value === "string" || Buffer.isBuffer(value) ? JSON.parse(String(value)) : value) as Row;
    });
  } catch (error) {
    throw typed(error, text);
  }
}

/** Turns a refusal of rdq into an RdqError, also if a query builder has wrapped it. Other errors stay as they are. */
export function typed(error: unknown, statement: string): unknown {
  const cause = causes(error).findLast(({ code }) => typeof code === "string" && /^RD\d{3}$/.test(code));
  if (!cause) return error;
  // Knex puts the statement before the message.
  const message = cause.message.replace(`${statement} - `, "");
  return new RdqError(String(cause.code), typeof cause.hint === "string" ? `${message}. ${cause.hint}` : message, {
    cause,
  });
}

/** Returns the SQLSTATE or system code of an error, or an empty string. */
export function codeOf(error: unknown): string {
  return (
    causes(error)
      .map(({ code }) => code)
      .find((code) => typeof code === "string") ?? ""
  );
}

/** The application may have another copy of pg, so `instanceof` cannot tell. */
export function isPool(db: Queryable): db is pg.Pool {
  return "idleCount" in db;
}

/** Tells whether a subclass or a patch has replaced a pool's `query`, as to join the request's transaction. */
export function hasOwnQuery(pool: pg.Pool): boolean {
  let definitions = 0;
  for (let level: object | null = pool; level; level = Reflect.getPrototypeOf(level)) {
    if (Object.hasOwn(level, "query")) definitions++;
  }
  return definitions > 1;
}

/** Tells whether this is a single connection of pg. */
export function isClient(db: Queryable): boolean {
  return "getTypeParser" in db;
}

/** A pool emits the error of an idle connection that it has dropped. Without a listener, that ends the process. */
export function survivePoolErrors(db: Queryable): void {
  if (isPool(db) && !db.listeners("error").includes(ignore)) db.on("error", ignore);
}

export function ignore(): undefined {
  return undefined;
}
