import pg from "pg";
import { codeOf, ignore, typed, UNPARSED } from "../database.js";
import { causes } from "../failure.js";
import { now } from "./alarm.js";
import type { Settings } from "./settings.js";

/** The SQLSTATE that a role without the capability gets. */
export const INSUFFICIENT_PRIVILEGE = "42501";

/** The columns of a row, as PostgreSQL prints them. */
export type Row = (string | null)[];

/** The connection of one loop, which is opened again after it has broken. No pool shares it, so no handler can delay it. */
export class Session {
  /** Without a limit, a network that goes silent would block the loop for ever. */
  patienceMs = 30_000;
  /** A worker that starts in an outage does not know when that began, and assumes a day ago. */
  answeredAt = -86_400_000;
  /** False behind a pooler, which may lend the server's session to others, so that nothing may be left in it. */
  isDirect = false;
  onBreak: () => void = ignore;
  onNotice: (message: string, hint: string) => void = ignore;
  onNotification: (payload: string) => void = ignore;

  readonly #settings: Settings;
  readonly #inDoubt = new WeakSet<pg.Client>();
  #client: pg.Client | undefined;
  #needsTransactions = false;
  #calls = 0;
  #closed = false;
  #failures = 0;

  constructor(settings: Settings) {
    this.#settings = settings;
  }

  /** After an error, true means that the database has refused the call, and false that its fate is unknown. */
  isConnected(): boolean {
    return this.#client !== undefined;
  }

  /** Runs a statement in autocommit. With a name, it is prepared once on a direct connection. */
  async query<R = Row>(text: string, values: unknown[] = [], name = ""): Promise<R[]> {
    if (this.#closed) throw new Error("the worker has stopped");
    let opening = !this.#client;
    const client = (this.#client ??= this.#create());
    const watchdog = setTimeout(() => {
      client.connection.stream.destroy(new Error(`the database has not answered within ${this.patienceMs} ms`));
    }, this.patienceMs);
    this.#calls++;
    try {
      if (opening) {
        await this.#open(client);
        opening = false;
      }
      if (this.#needsTransactions) await client.query("begin isolation level read committed");
      const answer = client.query({ text, values, name: this.isDirect ? name : "", rowMode: "array", types: UNPARSED });
      // After an error, a commit rolls back.
      const { rows } = await (this.#needsTransactions ? answer.finally(() => client.query("commit")) : answer);
      if (this.#inDoubt.has(client)) throw new Error("the commit was cancelled before the standby had it");
      this.answeredAt = now();
      return rows as R[];
    } catch (error) {
      // 25006 comes from a primary that has become a standby.
      if (opening || !(error instanceof pg.DatabaseError) || /^(08|57P|25006)/.test(codeOf(error))) this.#drop(client);
      if (!opening && error instanceof pg.DatabaseError && error.code === INSUFFICIENT_PRIVILEGE) {
        error.message += "; give this role the capability worker with rdq.grant_access";
      }
      throw typed(error, text);
    } finally {
      this.#calls--;
      clearTimeout(watchdog);
    }
  }

  /** Logs the first of a series of errors and every thirtieth, and returns the milliseconds until the next try. */
  failed(doing: string, error: unknown): number {
    if (this.#failures % 30 === 0 && !this.#closed) {
      this.#settings.log("warn", `Cannot ${doing}, and will try again: ${summary(error)}`);
    }
    return 125 * 2 ** Math.min(this.#failures++, 4) * (0.5 + Math.random() / 2);
  }

  /** Ends a series of errors. */
  worked(doing: string): void {
    if (this.#failures > 0) this.#settings.log("info", `Can ${doing} again`);
    this.#failures = 0;
  }

  /** Closes it for good, and fails a call that is under way. */
  async close(): Promise<void> {
    const client = this.#client;
    this.#closed = true;
    if (!client) return;
    const impatience = setTimeout(() => this.#drop(client), 1000);
    if (this.#calls === 0) await client.end();
    clearTimeout(impatience);
    this.#drop(client);
  }

  async #open(client: pg.Client & { processID?: number }): Promise<void> {
    await client.connect();
    const text = "select pg_backend_pid(), current_setting('transaction_isolation')";
    const [[pid, level] = []] = (await client.query<Row>({ text, rowMode: "array", types: UNPARSED })).rows;
    // A pooler makes up the process id that it tells at the login.
    this.isDirect = Number(pid) === client.processID;
    this.#needsTransactions = !this.isDirect && level !== "read committed";
    if (this.isDirect) await client.query("set default_transaction_isolation = 'read committed'");
  }

  #create(): pg.Client {
    const { connection } = this.#settings;
    // The options of a pool hide the password from a spread.
    const client = new pg.Client({
      fallback_application_name: "rdq",
      keepAlive: true,
      password: connection.password,
      ...connection,
    });
    // The listener stays for ever: a client may emit several errors, and one without a listener ends the process.
    client.on("error", () => this.#drop(client));
    // A failover can undo a commit that was cancelled while it waited for the standby, so its fate is unknown.
    client.on("notice", ({ routine, message = "", hint = "" }) => {
      if (routine === "SyncRepWaitForLSN") this.#inDoubt.add(client);
      this.onNotice(message, hint);
    });
    client.on("notification", ({ payload }) => this.onNotification(payload ?? ""));
    return client;
  }

  #drop(client: pg.Client): void {
    client.connection.stream.destroy();
    if (this.#client !== client) return;
    this.#client = undefined;
    this.onBreak();
  }
}

/** Describes an error of the database for the log, without the details, which may quote arguments. */
export function summary(error: unknown): string {
  return `${causes(error).find(({ message }) => message)?.message ?? "unknown error"} (${codeOf(error) || "no code"})`;
}
