// Tries each of `adapters`, which the test takes from the page, with its real library.
import assert from "node:assert/strict";
import { PrismaPg } from "@prisma/adapter-pg";
import prisma from "@prisma/client";
import { sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import knex from "knex";
import { CompiledQuery, Kysely, ParseJSONResultsPlugin, PostgresDialect } from "kysely";
import pg from "pg";
import postgres from "postgres";
import { defineTask, Rdq, Worker } from "rdq";

const pool = new pg.Pool();
const rdq = new Rdq(pool);
const type = defineTask("q", "work");
const kysely = new Kysely({ dialect: new PostgresDialect({ pool }), plugins: [new ParseJSONResultsPlugin()] });
const patient = { maxWait: 60_000, timeout: 60_000 };
const transactions = {
  Knex: (work) => knex({ client: "pg", connection: {} }).transaction(work),
  Kysely: (work) => kysely.transaction().execute(work),
  Drizzle: (work) => drizzle(pool).transaction(work),
  Prisma: (work) => new prisma.PrismaClient({ adapter: new PrismaPg({}) }).$transaction(work, patient),
  "postgres.js": (work) => postgres().begin(work),
};
const nestings = (client) => ({
  Drizzle: (isolationLevel, accessMode, text) =>
    drizzle(client).transaction((tx) => tx.execute(text), { isolationLevel, accessMode, deferrable: false }),
  Kysely: (level, mode, text) =>
    new Kysely({ dialect: new PostgresDialect({ pool: { connect: async () => client } }) })
      .transaction()
      .setIsolationLevel(level)
      .setAccessMode(mode)
      .execute((tx) => tx.executeQuery(CompiledQuery.raw(text))),
  Knex: (isolationLevel, mode, text) =>
    knex({ client: "pg" }).transaction((tx) => tx.raw(text), {
      connection: client,
      isolationLevel,
      readOnly: mode === "read only",
    }),
});
const says = (words) => (error) => words.test(`${error.message} ${error.cause?.message}`);

await pool.query("select rdq.create_queue('q'); create table ledger (name text); create table notes ()");
for (const [name, within] of Object.entries(adapters)) {
  await transactions[name](async (tx) => {
    assert.equal((await within(tx).submit(type, name)).outcome, "new");
    const fails = () => (name === "postgres.js" ? tx.savepoint((inner) => inner`select 1 / 0`) : assert.fail());
    assert.equal((await within(tx).guard(type, name, fails, { delayMs: 3_600_000 })).outcome, "new");
  });
  const undone = async (tx) => (await within(tx).submit(type, "rolled back"), assert.fail("undo"));
  await assert.rejects(transactions[name](undone), /undo/);
}
await new Worker()
  .handleInTransaction(type, pool, async ({ payload }, _, client) => {
    const db = drizzle(client);
    await db.execute(sql`insert into ledger values (${payload})`);
    await assert.rejects(db.transaction((tx) => tx.execute(sql`select 1 / 0`)));
    for (const nested of Object.values(nestings(client))) {
      await nested("read committed", "read write", "insert into notes default values");
      await nested("read committed", "read only", "table notes");
      await assert.rejects(nested("read committed", "read only", "delete from notes"), says(/read-only transaction/));
      await assert.rejects(nested("serializable", "read write", "delete from notes"), says(/cannot be serializable/));
    }
  })
  .runUntilIdle();
const { rows } = await pool.query("table ledger");
assert.deepEqual(rows.map(({ name }) => name).sort(), Object.keys(transactions).sort());
assert.equal((await pool.query("table notes")).rowCount, 3 * rows.length);
process.exit();
