// The transaction of a handler, which also completes its task.

import type { Socket } from "node:net";
import type pg from "pg";
import { call, ignore, UNPARSED } from "../database.js";
import { PermanentError } from "../errors.js";
import { type Attempt, NoConnectionError } from "./attempt.js";

// The setting ends with the transaction, and so shows whether it is still ours. Unlike a query for the transaction's id,
// it takes no snapshot, and does not hold back vacuum.
const BEGIN = "begin isolation level read committed; set local rdq.handling = 'on'; show transaction_read_only";
const IS_OURS = "select (current_setting('rdq.handling', true) is not distinct from 'on')::text";
const CONTROL =
  /^\s*(?:(begin|start)|(commit|end)|rollback|abort)(?:\s+(?:work|transaction))?(?:[\s,]+(?:isolation|level|serializable|repeatable|read|committed|uncommitted|only|write|not|deferrable))*[\s;]*$/i;
const NOT_QUERYABLE = "Client has encountered a connection error and is not queryable";
const MOST_READ_ONLY = 20;
const CANCEL_PATIENCE_MS = 2000;

/** It is permanent, because another attempt could repeat what this one has committed. */
const ended = () => new PermanentError("the handler must not end rdq's transaction; check what it has written");

export async function inTransaction(
  pool: pg.Pool,
  attempt: Attempt,
  work: (client: pg.PoolClient) => unknown,
): Promise<void> {
  const { signal } = attempt;
  attempt.isTransactional = true;
  const client = await attempt.offTheClock(begin(pool, signal)).catch((cause: unknown) => {
    throw new NoConnectionError("there is no connection for the transaction", { cause });
  });
  const guard = new Guard(client);
  let dropped: Promise<void> | undefined;
  // pg knows no signals. Closing the connection rolls back, but only once its statement has ended.
  const drop = () => {
    guard.isOpen = false;
    dropped ??= cancelStatement(pool, client)
      .catch(ignore)
      .then(() => client.release(true));
  };
  // If the server ends the session between two statements, pg says why only in this event.
  let lostBy: Error | undefined;
  const hear = (error: Error) => (lostBy ??= error);
  client.on("error", hear);
  signal.addEventListener("abort", drop);
  try {
    signal.throwIfAborted();
    await Promise.resolve(guard.handle)
      .then(work)
      .finally(async () => {
        guard.isOpen = false;
        // If this fails, so does the completion.
        const [isOurs] = await call<boolean>(client, IS_OURS).catch(() => [true]);
        if (!isOurs) throw ended();
      });
    if (guard.isRolledBack) throw ended();
    if (guard.isNested) throw new PermanentError("the handler has left a transaction of its own open");
    await attempt.complete(client);
    await client.query("commit");
  } catch (error) {
    await (dropped ?? client.query("rollback").catch(drop));
    // The message keeps its end, by which the database knows a lost connection.
    if (lostBy && error instanceof Error && error.message === NOT_QUERYABLE)
      error.message = `${lostBy.message}: ${NOT_QUERYABLE}`;
    throw error;
  } finally {
    client.off("error", hear);
    signal.removeEventListener("abort", drop);
    if (dropped) await dropped;
    else client.off("error", ignore).release();
  }
}

/** After a failover, a pool may keep connections to a server that has become read-only. This closes those that it meets. */
async function begin(pool: pg.Pool, signal: AbortSignal): Promise<pg.PoolClient> {
  for (let tries = 0; tries < MOST_READ_ONLY; tries++) {
    const client = await borrow(pool, signal);
    // The pool does not listen to a client that it has lent.
    client.on("error", ignore);
    let isWritable = false;
    try {
      // The handler's timeout does not run yet, and the connection may have gone silent in its pool.
      const query = { text: BEGIN, rowMode: "array", types: UNPARSED, query_timeout: 30_000 };
      const results: unknown = await client.query(query);
      isWritable = (results as pg.QueryArrayResult[]).at(-1)?.rows[0]?.[0] === "off";
    } finally {
      if (!isWritable) client.release(true);
    }
    if (isWritable) return client;
  }
  throw new Error("the database is read-only");
}

/** Stops waiting at the signal, so that a shutdown hands the task back at once. */
function borrow(pool: pg.Pool, signal: AbortSignal): Promise<pg.PoolClient> {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const giveUp = () => reject(signal.reason as Error);
    signal.addEventListener("abort", giveUp);
    pool.connect().then((client) => {
      signal.removeEventListener("abort", giveUp);
      if (signal.aborted) client.release();
      else resolve(client);
    }, reject);
  });
}

/** Lends a client that cannot be released, or used after its attempt. A transaction on it becomes a savepoint. */
class Guard {
  readonly handle: pg.PoolClient;
  isOpen = true;
  isRolledBack = false;
  isNested = false;

  constructor(client: pg.PoolClient) {
    const send = client.query.bind(client) as (...all: unknown[]) => unknown;
    const query = (first: string | { text?: string }, ...rest: unknown[]): unknown => {
      const instead = this.#translate(typeof first === "string" ? first : (first.text ?? ""));
      if (!(instead instanceof Error)) return send(instead ?? first, ...rest);
      const callback = rest.at(-1);
      return typeof callback === "function"
        ? setImmediate(callback as (error: Error) => void, instead)
        : Promise.reject(instead);
    };
    this.handle = new Proxy(client, {
      get: (target, key): unknown => (key === "query" ? query : key === "release" ? ignore : Reflect.get(target, key)),
    });
  }

  #translate(text: string): string | Error | undefined {
    if (!this.isOpen) return new Error("the transaction of this attempt has ended");
    const [controls, begins, commits] = CONTROL.exec(text) ?? [];
    if (!controls) return undefined;
    const [level] = /serializable|repeatable\s+read/i.exec(text) ?? [];
    if (level) {
      // To go on at a weaker level could lose an update.
      return new PermanentError(
        `a transaction within rdq's is a savepoint at read committed, and cannot be ${level.toLowerCase()}; ` +
          "drop the option, and lock the rows with FOR UPDATE",
      );
    }
    if (begins && this.isNested) {
      // A rollback of one would undo writes of the other.
      this.isRolledBack = true;
      return new PermanentError("two transactions overlap on the handler's client; await one before the next");
    }
    if (begins || this.isNested) {
      this.isNested = !this.isNested;
      // This mode ends with its savepoint. No other has an effect at read committed.
      const mode = /read\s+only/i.test(text) ? "; set transaction read only" : "";
      return `${begins ? "savepoint" : commits ? "release" : "rollback to"} rdq_nested${mode}`;
    }
    if (commits) return ended();
    // The rollback follows when the handler has ended, so that nothing runs outside the transaction until then.
    this.isRolledBack = true;
    return "";
  }
}

interface Unconnected {
  connection: { stream: Socket };
}

/** Sends PostgreSQL's CancelRequest, which needs no free connection, and passes a pooler. pg has no call for it. */
async function cancelStatement(pool: pg.Pool, client: pg.PoolClient): Promise<void> {
  const { host, port, processID = 0, secretKey = 0 } = client as pg.Client & { processID?: number; secretKey?: number };
  const request = Buffer.alloc(16);
  [request.length, 80_877_102, processID, secretKey].forEach((word, place) => request.writeInt32BE(word, 4 * place));
  // Only a socket such as the pool's own reaches a server behind a tunnel, or behind the connector of a cloud.
  const socket = new (client.constructor as new (options: unknown) => Unconnected)(pool.options).connection.stream;
  let impatience;
  await new Promise((resolve) => {
    impatience = setTimeout(resolve, CANCEL_PATIENCE_MS);
    socket.on("error", resolve).on("close", resolve);
    socket.once("connect", () => socket.resume().write(request));
    if (host.startsWith("/")) socket.connect(`${host}/.s.PGSQL.${port}`);
    else socket.connect(port, host);
  }).catch(ignore);
  clearTimeout(impatience);
  socket.destroy();
}
