// Prints the payload of each attempt, and lets it succeed.
import { defineBytesTask, Worker } from "rdq";

await new Worker({ name: "typescript" })
  .handle(defineBytesTask("payments", "charge"), ({ payload }) => console.log(Buffer.from(payload).toString("hex")))
  .runUntilIdle();
