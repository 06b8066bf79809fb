// The TypeScript SDK's worker in test_fleet.py.
import { defineBytesTask, HttpError, loadCheckpoint, saveCheckpoint, Worker } from "rdq";

await new Worker()
  .handle(defineBytesTask("typescript", "call"), async ({ payload }, context) => {
    const checkpoint = (await loadCheckpoint(context)) ?? 0;
    await saveCheckpoint(context, checkpoint + 1);
    const response = await fetch(`${payload}?${checkpoint}`);
    if (!response.ok) throw new HttpError(response.status, response.headers, await response.text());
  })
  .run();
