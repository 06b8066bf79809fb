// The contract's application in JavaScript. See way.py for what it does, and program.py for its jobs.

import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";
import pg from "pg";
import { defineTask, HttpError, Rdq, Worker } from "rdq";

// The standard output is for answers.
globalThis.console = new console.Console(process.stderr);
const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const CHARGE = defineTask("payments", "charge");

async function run({ database: url, partner, timeout, isNextRelease, holdsConnections, orders }) {
  const pool = new pg.Pool({ connectionString: url });
  const own = new pg.Pool({ connectionString: url });
  const guards = new Rdq(own);

  async function charge(id, order) {
    const body = JSON.stringify(order);
    order.items.length = 0;
    const signal = AbortSignal.timeout(timeout * 1000);
    const response = await fetch(partner, { method: "POST", headers: { "Idempotency-Key": id }, body, signal });
    if (!response.ok) throw new HttpError(response.status, response.headers, await response.text());
  }

  async function pay(id, order) {
    const stored = await guards.guard(CHARGE, order, () => charge(id, order), { id });
    return stored === undefined;
  }

  async function serve(order) {
    const held = holdsConnections ? await pool.connect() : undefined;
    try {
      return (await pay(randomUUID(), isNextRelease ? { ...order, currency: "EUR" } : order)) ? "done" : "stored";
    } catch (error) {
      return String(error);
    } finally {
      held?.release();
    }
  }

  if (!orders) {
    const stop = new AbortController();
    const worker = new Worker({ connection: url }).handle(CHARGE, (task) => pay(task.id, task.payload));
    await Promise.all([worker.run({ signal: stop.signal }), lines.next().then(() => stop.abort())]);
  }
  const answers = await Promise.all(orders?.map(serve) ?? []);
  await Promise.all([pool.end(), own.end()]);
  return answers;
}

for await (const line of lines) process.stdout.write(`${JSON.stringify(await run(JSON.parse(line)))}\n`);
