// The handler of __init__.py, on the TypeScript SDK.
import { openSync, writeSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { defineBytesTask, PermanentError, TransientError, Worker } from "rdq";

const { HISTORY, RDQ_NAME: name, RDQ_QUEUES, RDQ_CONCURRENCY } = process.env;
const history = openSync(HISTORY, "a");

async function work({ id, attemptNo, payload }) {
  const record = (fields) =>
    writeSync(history, JSON.stringify({ client: name, task: id, attempt: attemptNo, ...fields }) + "\n");
  // The clock has only milliseconds. The claim came before the beginning, and the report comes after the end.
  record({ op: "begin", end: (Date.now() + 1) * 1000 });
  const [milliseconds, script] = String(payload).split(",");
  await setTimeout(Number(milliseconds));
  const letter = script[attemptNo - 1];
  record({ op: "end", end: Date.now() * 1000, outcome: letter ? "FAILED" : "SUCCEEDED" });
  if (letter) throw new (letter === "p" ? PermanentError : TransientError)("as planned");
}

const worker = new Worker({ name, concurrency: Number(RDQ_CONCURRENCY) });
for (const queue of RDQ_QUEUES.split(" ")) worker.handle(defineBytesTask(queue, "work"), work);
await worker.run();
