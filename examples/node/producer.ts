// Stores an order and submits its task in one transaction: either both exist, or neither does.
import pg from "pg";

const order = Number(process.argv[2]);
const db = new pg.Client(); // with a pool, use pool.connect(): pool.query() would leave the transaction
await db.connect();
try {
  await db.query("begin");
  const { rows } = await db.query("select rdq.submit('shop', 'charge', $1::json) as id", [JSON.stringify({ order })]);
  await db.query("insert into orders (id) values ($1)", [order]);
  await db.query("commit");
  console.log(`submitted ${rows[0].id}`);
} catch (error) {
  await db.query("rollback");
  throw error;
} finally {
  await db.end();
}
