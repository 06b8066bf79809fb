// Failed calls wait for a database that is away. The tests move the clock by which they do.

import assert from "node:assert/strict";
import { Socket } from "node:net";
import { test, type TestContext } from "node:test";
import pg from "pg";
import { Rdq } from "rdq";
import { newType, outcomes, rows, until } from "./support.js";

const down = new Error("down");
const fail = () => Promise.reject(down);
const READ_ONLY = { options: "-c default_transaction_read_only=on" };
const STOPPED = { host: "/no-server" };

/** Makes a queue, and a pool whose next logins have the settings of `logins`. Each takes a second of the clock. */
async function newShop(t: TestContext, config: pg.PoolConfig = {}) {
  const type = await newType({ backoff_base: 0, dedupe_while: "waiting" });
  const state = { now: 0, logins: [] as pg.ClientConfig[], losesCommit: false };
  t.mock.method(performance, "now", () => state.now);
  class Lossy extends Socket {
    override emit(event: string, ...data: unknown[]): boolean {
      if (event !== "data" || !state.losesCommit || !String(data[0]).includes("COMMIT"))
        return super.emit(event, ...data);
      state.losesCommit = false;
      void rows("select from rdq.claim(array[$1], 'elsewhere')", type.queue).then(() => this.destroy());
      return true;
    }
  }
  class Client extends pg.Client {
    constructor() {
      super({ ssl: false, stream: () => new Lossy(), ...state.logins.shift() });
      state.now += 1000;
    }
  }
  const pool = new pg.Pool({ Client, ...config }).on("error", String);
  t.after(() => pool.end());
  const statuses = async () => (await rows("select status from rdq.tasks where queue = $1", type.queue)).flat();
  return Object.assign(state, { type, pool, statuses, guard: () => new Rdq(pool).guard(type, 1, fail) });
}

test("a failed call outlasts refusals and a read-only session, but another submit tries once", async (t) => {
  const shop = await newShop(t, { maxUses: 1 });
  const rdq = new Rdq(shop.pool);
  shop.logins = [STOPPED, STOPPED, READ_ONLY];
  await shop.guard();
  shop.logins = [STOPPED, STOPPED, READ_ONLY];
  await assert.rejects(rdq.submit(shop.type, 2), { code: "ENOENT" });
  await rdq.submit(shop.type, 3, { error: down });
  shop.logins = [{}, STOPPED, READ_ONLY];
  await rdq.within({ query: (text, values) => shop.pool.query(text, values) }).guard(shop.type, 4, fail);
  assert.deepEqual([shop.logins, await shop.statuses()], [[], Array(3).fill("PENDING")]);
});

test("the patience counts once for a pool, and renews after a quiet minute or a commit", async (t) => {
  const shop = await newShop(t);
  const tries = async () => {
    shop.logins = Array<pg.ClientConfig>(20).fill(STOPPED);
    await assert.rejects(shop.guard(), { code: "ENOENT", callError: down });
    return 20 - shop.logins.length;
  };
  assert.deepEqual([await tries(), await tries(), await tries()], [11, 1, 1]);
  shop.now += 60_000;
  assert.deepEqual([await tries(), await tries()], [11, 1]);

  // The one try is not spent on sessions that the outage has left in the pool.
  shop.logins = [READ_ONLY, READ_ONLY];
  await Promise.all([shop.pool.query("select"), shop.pool.query("select")]);
  await shop.guard();
  (await shop.pool.connect()).release(true);
  shop.logins = [STOPPED];
  await shop.guard();
});

test("a missing database or role, and a call in the caller's transaction, fail at once", async (t) => {
  const shop = await newShop(t);
  shop.logins = [{ database: "nowhere" }, { user: "no_such_role" }, READ_ONLY];
  await assert.rejects(shop.guard(), { code: "3D000" });
  await assert.rejects(shop.guard(), { code: /^28/ });
  const client = await shop.pool.connect();
  await client.query("begin");
  const guarded = new Rdq({ query: (text, values) => client.query(text, values) }).guard(shop.type, 1, fail);
  await assert.rejects(
    guarded.finally(() => client.release(true)),
    { code: "25006" },
  );
});

test("a commit whose answer is lost makes one task, although its callback runs", async (t) => {
  const shop = await newShop(t);
  await rows("select rdq.set_endpoint($1, 'work', 'https://shop.example')", shop.type.queue);
  shop.losesCommit = true;
  const stored = await shop.guard();
  assert.equal(stored?.outcome, "new");
  assert.deepEqual([await shop.statuses(), await outcomes(stored.id)], [["IN_FLIGHT"], ["FAILED"]]);

  // The receiver of that callback must still fail.
  shop.losesCommit = true;
  await assert.rejects(shop.guard(), down);

  shop.losesCommit = true;
  const all = await new Rdq(shop.pool).submitMany(shop.type, [{ payload: 2, error: down }, { payload: 3 }]);
  assert.deepEqual([all[1]?.outcome, (await shop.statuses()).length, shop.losesCommit], ["new", 3, false]);
});

test("a burst that takes longer than the limit is stored", async (t) => {
  const onConnect = (client: pg.ClientBase): unknown => client.query("select pg_sleep(0.5)");
  const shop = await newShop(t, { max: 1, maxUses: 1, onConnect });
  await Promise.all(Array.from({ length: 23 }, shop.guard));
  assert.equal((await shop.statuses()).length, 23);
});

test("in a long outage, a call does not wait ten seconds for a connection", async (t) => {
  const shop = await newShop(t, { max: 1 });
  shop.logins = Array<pg.ClientConfig>(11).fill(STOPPED);
  await assert.rejects(shop.guard());
  const held = await shop.pool.connect();
  const refused = assert.rejects(shop.guard(), /after 2 s/);
  await until(() => shop.pool.waitingCount);
  shop.now += 2000;
  await refused.finally(() => held.release());
});
