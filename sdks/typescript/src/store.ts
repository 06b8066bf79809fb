// Commits the submit of a failed call, and repeats it while the database is away and the patience lasts.

import { setTimeout as sleep } from "node:timers/promises";
import type pg from "pg";
import { ignore, isPool, type Queryable } from "./database.js";
import { causes } from "./failure.js";
import { SHORT_LIMIT_MS, STORE_LIMIT_MS, type StorePatience } from "./patience.js";

/** The mean time between two tries of a call. */
const STORE_PAUSE_MS = 200;
const STATEMENT_LIMIT_MS = STORE_LIMIT_MS + 1000;
const IDLE_LIMIT_MS = 5000;
/** For a submit, because it counts the time in which a large batch is sent. */
const LONG_IDLE_LIMIT_MS = 60_000;
/**
 * A server that does not notice that its client has gone would keep the task's id locked against the next try. So it
 * gets limits too, unless it has some.
 */
const BEGIN_LIMITED = `begin; select set_config(name, value, true)
from (
  values ('statement_timeout', '${STATEMENT_LIMIT_MS}'), ('idle_in_transaction_session_timeout', '${IDLE_LIMIT_MS}')
) as l (name, value)
where current_setting(name) = '0'`;
/** Not set_config(), which a hardened database denies to applications. */
const BEGIN = `begin; set local idle_in_transaction_session_timeout = ${LONG_IDLE_LIMIT_MS}`;

const NO_CONNECTION =
  "the pool had no free connection, or could not open one; give rdq a pool of its own, or use rdq.within(client)";
const NO_ANSWER = "the database is slow, or an open transaction has the task's id or dedupe key";
const NO_COMMIT = "the database has not confirmed the commit, so the task may exist";

/** The connection is lost or was ended, or the server is stopping, starting, full or read-only. */
const OUTAGE_STATES = /^(08...|57P0[1235]|25P03|53300|25006)$/;
/** The codes of Node and of postgres.js. A stopped server has no Unix socket, and a stopped container no name. */
const NETWORK_CODES =
  /^(ECONN[A-Z]+|E(HOST|NET)(UNREACH|DOWN)|EPIPE|ETIMEDOUT|ENOENT|ENOTFOUND|EAI_AGAIN|CONNECTION_CLOSED|CONNECT_TIMEOUT)$/;
/** pg has no code for these. */
const NETWORK_MESSAGES = /Connection terminated|encountered a connection error|timeout exceeded when trying to connect/;
/** PgBouncer has the one SQLSTATE 08P01 for these and for an outage. */
const WRONG_LOGIN = /authentication failed|no such (database|user)|does not exist/;
/** With this PgBouncer ends the connection that begins a transaction, if its pool_mode is statement. */
const NO_TRANSACTIONS = "transaction blocks not allowed";

const withoutTransactions = new WeakSet<pg.Pool>();

/** The submit of failed calls. */
export interface Storing<T> {
  patience: StorePatience;
  /** A guard limits the time of each try. For a submit, only the driver does. */
  isLimited: boolean;
  callError?: unknown;
  submit: (db: Queryable) => Promise<T>;
}

/** Stores through a pool, or through an adapter that is in no transaction and finds its own connections. */
export async function store<T>(db: Queryable, call: Storing<T>): Promise<T> {
  let giveUpAt;
  for (;;) {
    try {
      const result = await (isPool(db) ? tryOn(db, call) : call.submit(db));
      call.patience.committed(performance.now());
      return result;
    } catch (error) {
      const now = performance.now();
      // The commits of other calls renew the patience, so this call needs an end of its own.
      giveUpAt ??= now + STORE_LIMIT_MS;
      if (!isOutage(error) || !call.patience.refused(now, now) || now > giveUpAt) throw error;
    }
    await sleep(STORE_PAUSE_MS * (0.5 + Math.random()));
  }
}

/** Goes on past the pool's idle connections, which may be left from an outage that is over. */
async function tryOn<T>(pool: pg.Pool, call: Storing<T>): Promise<T> {
  const start = performance.now();
  const limit = call.patience.beginTry(start);
  for (let stale = pool.idleCount; ; stale--) {
    const client = await (call.isLimited ? borrow(pool, call, start, limit) : pool.connect());
    const autocommit = withoutTransactions.has(pool) || (!call.isLimited && isInTransaction(client));
    try {
      return await commit(client, call, autocommit, start);
    } catch (error) {
      if (!autocommit && String(error).includes(NO_TRANSACTIONS)) withoutTransactions.add(pool);
      else if (!isOutage(error) || stale <= 0) throw error;
    }
  }
}

/**
 * Tests often begin a transaction on a pool of one connection, which a submit must not commit. An older copy of pg
 * cannot tell.
 */
function isInTransaction(client: Partial<pg.PoolClient>): boolean {
  return client.getTransactionStatus?.() === "T";
}

async function borrow(pool: pg.Pool, { patience, callError }: Storing<unknown>, start: number, limit: number) {
  const connecting = pool.connect();
  const earliest = performance.now() + SHORT_LIMIT_MS;
  const deadline = () => Math.max(earliest, patience.deadline(start, limit));
  return inTime(connecting, deadline, () => {
    // A request for a connection cannot be withdrawn, so that goes back when it comes.
    connecting.then((late) => late.release(), ignore);
    const now = performance.now();
    patience.refused(now - limit, now);
    return new GaveUp(limit, NO_CONNECTION, callError);
  });
}

/** Submits in a transaction if it may, so that a submit which ends after the limit stores nothing. */
async function commit<T>(client: pg.PoolClient, call: Storing<T>, autocommit: boolean, start: number) {
  const { patience, isLimited, callError, submit } = call;
  const end = Math.max(performance.now() + SHORT_LIMIT_MS, patience.deadline(start, STORE_LIMIT_MS));
  const deadline = () => end;
  const step = <R>(answer: Promise<R>, why: string) =>
    isLimited ? inTime(answer, deadline, () => new GaveUp(STORE_LIMIT_MS, why, callError)) : answer;
  // Without a listener, a lost connection would end the process.
  client.on("error", ignore);
  try {
    if (!autocommit) await step(client.query(isLimited ? BEGIN_LIMITED : BEGIN), NO_ANSWER);
    const result = await step(submit(client), autocommit ? NO_COMMIT : NO_ANSWER);
    if (!autocommit) await step(client.query("commit"), NO_COMMIT);
    client.off("error", ignore).release();
    return result;
  } catch (error) {
    // Closing the connection rolls back, and rids the pool of a session that may stay read-only for ever.
    client.release(true);
    throw error;
  }
}

/** Waits for a step until a deadline, which may move. */
function inTime<R>(step: Promise<R>, deadline: () => number, giveUp: () => Error): Promise<R> {
  let timer: NodeJS.Timeout;
  const expired = new Promise<never>((_, reject) => {
    const left = () => Math.max(0, deadline() - performance.now());
    const watch = () => (timer = setTimeout(() => (left() > 0 ? watch() : reject(giveUp())), left()));
    watch();
  });
  return Promise.race([step, expired]).finally(() => clearTimeout(timer));
}

class GaveUp extends Error {
  constructor(limitMs: number, why: string, callError: unknown) {
    super(`rdq gave up storing the failed call after ${limitMs / 1000} s: ${why}`, { cause: callError });
  }
}

/** Tells whether the database is away, so that the same submit may soon succeed. */
function isOutage(error: unknown): boolean {
  // Its cause is the error of the call, which says nothing about the database.
  if (error instanceof GaveUp) return false;
  const root = causes(error).at(-1);
  if (!root) return false;
  const { code, message, routine } = root;
  if (typeof code !== "string") return NETWORK_MESSAGES.test(message);
  // At a login, this is a database whose allow_connections is off.
  const isClosed = code === "55000" && routine === "CheckMyDatabase";
  return isClosed || NETWORK_CODES.test(code) || (OUTAGE_STATES.test(code) && !WRONG_LOGIN.test(message));
}
