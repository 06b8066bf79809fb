// The worker that certify-worker tests.
import { get } from "node:http";
import { text } from "node:stream/consumers";
import { defineBytesTask, PermanentError, TransientError, Worker } from "rdq";

const { RDQ_QUEUES, RDQ_POLL_INTERVAL } = process.env;

await new Worker({ pollIntervalMs: RDQ_POLL_INTERVAL * 1000, graceMs: 600_000 })
  .handle(defineBytesTask(RDQ_QUEUES, "fetch"), async ({ payload, lane }) => {
    // Loading fetch would slow each of its many starts.
    const body = await text(await new Promise((resolve, reject) => get(String(payload), resolve).on("error", reject)));
    if (body === "transient") throw new TransientError(body);
    if (body === "permanent") throw new PermanentError(body);
    if (body === "retry-after") throw new TransientError(body, { retryAfterMs: 3_600_000, holdLane: true });
    if (body !== "ok") throw new Error(body === "lane" ? lane : body);
  })
  .run();
