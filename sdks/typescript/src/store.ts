// Bounds the time in which a guard stores a failed call through a pool. By default pg waits for ever, and so would
// requests that each hold a connection and need a second one.

import type pg from "pg";
import { ignore } from "./database.js";

const LIMIT_SECONDS = 10;
/** The server may not notice that its client has gone, so it gets limits too, unless it has some. */
const BEGIN = `begin; select set_config(name, '${LIMIT_SECONDS + 1}s', true)
from unnest(array['statement_timeout', 'idle_in_transaction_session_timeout']) as name
where current_setting(name) = '0'`;

const NO_CONNECTION =
  "the pool had no free connection, or could not open one; give rdq a pool of its own, or use rdq.within(client)";
const NO_ANSWER = "the database is slow, or an open transaction has the task's id or dedupe key";
const NO_COMMIT = "the database has not confirmed the commit, so the task may exist";

/** Calls `submit` in a transaction, so that a submit which ends after the limit stores nothing. */
export async function storeInTime<T>(
  pool: pg.Pool,
  callError: unknown,
  submit: (client: pg.PoolClient) => Promise<T>,
): Promise<T> {
  let timer;
  const expired = new Promise((resolve) => (timer = setTimeout(resolve, LIMIT_SECONDS * 1000)));
  const inTime = <R>(step: Promise<R>, why: string): Promise<R> => {
    const message = `rdq gave up storing the failed call after ${LIMIT_SECONDS} s: ${why}`;
    return Promise.race([step, expired.then(() => Promise.reject(new Error(message, { cause: callError })))]);
  };
  const connecting = pool.connect();
  let client;
  try {
    client = await inTime(connecting, NO_CONNECTION);
    // Without a listener, a lost connection would end the process.
    client.on("error", ignore);
    await inTime(client.query(BEGIN), NO_ANSWER);
    const result = await inTime(submit(client), NO_ANSWER);
    await inTime(client.query("commit"), NO_COMMIT);
    client.off("error", ignore).release();
    return result;
  } catch (error) {
    // Closing the connection rolls back. A request for one cannot be withdrawn, so it goes back when it comes.
    if (client) client.release(true);
    else connecting.then((late) => late.release(), ignore);
    throw error;
  } finally {
    clearTimeout(timer);
  }
}
