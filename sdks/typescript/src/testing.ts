// For tests that call a handler without a database. With one, use Worker.runUntilIdle.

import { randomUUID } from "node:crypto";
import { CHECKPOINT, type CheckpointStore } from "./checkpoint.js";
import { checkOptions } from "./options.js";
import type { Task, TaskContext, TaskType } from "./task.js";

/** Makes a task in its first attempt. The payload is encoded and decoded, so that a `Date` in JSON becomes a string. */
export function testTask<T>(
  type: TaskType<T>,
  payload: NoInfer<T>,
  overrides: Partial<Omit<Task<T>, "payload">> = {},
): Task<T> {
  const task: Task<T> = {
    id: randomUUID(),
    queue: type.queue,
    handler: type.handler,
    payload: type.decode(Buffer.from(type.encode(payload))),
    contentType: type.contentType,
    headers: {},
    lane: null,
    handlerVersion: null,
    attemptNo: 1,
    attemptCount: 1,
    redriveCount: 0,
    createdAt: new Date(),
    giveUpAt: null,
  };
  checkOptions("testTask", overrides, task);
  return { ...task, ...overrides };
}

/**
 * Makes a context that completes nothing, and is cancelled only by the signal that you give it. It keeps a checkpoint in
 * memory, so call the handler with the same context again to see it resume.
 */
export function testContext(signal: AbortSignal = new AbortController().signal): TaskContext {
  let saved = "null";
  const store: CheckpointStore = {
    load: () => Promise.resolve(saved),
    save(json) {
      saved = json;
      return Promise.resolve();
    },
  };
  const context = { signal, stopping: signal, complete: () => Promise.resolve(), [CHECKPOINT]: store };
  return context;
}
