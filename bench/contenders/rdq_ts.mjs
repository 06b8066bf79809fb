// The TypeScript SDK of rdq, with every default but the concurrency.

import { QUEUE, execute, load, serve } from "../peer_process.mjs";

const { Rdq, Worker, defineTask } = await load("rdq");
const { default: pg } = await load("pg");

class Sdk {
  async connect(sessions) {
    this.rdq = new Rdq(new pg.Pool({ max: sessions }));
  }

  async submitMany(work, payloads) {
    const tasks = payloads.map((payload) => ({ payload: { payload } }));
    await this.rdq.submitMany(defineTask(QUEUE, work), tasks);
  }

  async run(work, concurrency) {
    const handler = (task) => execute(work, task.payload.payload, task.attemptNo);
    void new Worker({ concurrency }).handle(defineTask(QUEUE, work), handler).run();
  }
}

await serve(new Sdk());
