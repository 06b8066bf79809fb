// The worker that certify-worker tests.
import { defineBytesTask, HttpError, PermanentError, TransientError, Worker } from "rdq";

const { RDQ_QUEUES, RDQ_POLL_INTERVAL, RDQ_UNTIL_IDLE } = process.env;

class CardExpired extends Error {}

function errorOf(body, cause) {
  const [one, word, other] = body.split(" ");
  if (word === "and") return new AggregateError([errorOf(one), errorOf(other)], body);
  if (word === "from") return errorOf(one, errorOf(other));
  if (body === "later") return new TransientError(body, { retryAfterMs: 3_600_000 });
  if (body === "retry-after") return new TransientError(body, { retryAfterMs: 3_600_000, holdLane: true });
  const kinds = { transient: TransientError, permanent: PermanentError, expired: CardExpired };
  return new (kinds[body] ?? Error)(body, { cause });
}

await new Worker({ pollIntervalMs: RDQ_POLL_INTERVAL * 1000, graceMs: 600_000 })
  .handle(defineBytesTask(RDQ_QUEUES, "fetch"), async ({ payload, lane }) => {
    const response = await fetch(String(payload));
    const body = await response.text();
    if (!response.ok) throw new HttpError(response.status, response.headers, body);
    if (body === "block") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 12_000);
    else if (body !== "ok") throw body === "lane" ? new Error(lane) : errorOf(body);
  })
  [RDQ_UNTIL_IDLE ? "runUntilIdle" : "run"]();
