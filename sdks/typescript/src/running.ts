// A handler often calls the same guarded code as the application. If the guard swallowed the error there, the task would
// succeed although its work has failed. So guards know what runs in this process.

import { AsyncLocalStorage } from "node:async_hooks";
import { isDeepStrictEqual } from "node:util";
import { readJson } from "./json.js";
import type { Task } from "./task.js";

/**
 * Lists each queue/handler whose guard has led to a task. No guard hands work back to one of them, or a payload that
 * changes with each call would go round for ever.
 */
const HANDED_BY = "rdq-handed-by";

interface Running {
  /** A pool or an emitter may run a handler's work in any context, so a guard looks at all tasks. */
  tasks: Map<symbol, Task<Buffer>>;
  context: AsyncLocalStorage<symbol>;
}

// The worker and the client may come from two copies of this package.
const shared = globalThis as Record<symbol, Running | undefined>;
const { tasks, context }: Running = (shared[Symbol.for("rdq.running")] ??= {
  tasks: new Map(),
  context: new AsyncLocalStorage(),
});

/** Calls a task's handler. */
export async function whileRunning(task: Task<Buffer>, handler: () => unknown): Promise<void> {
  const key = Symbol();
  // A copy, because the handler may change the bytes by which a guard knows its task.
  tasks.set(key, { ...task, payload: Buffer.from(task.payload) });
  try {
    await context.run(key, handler);
  } finally {
    tasks.delete(key);
  }
}

export function isRunning(id: string | undefined): boolean {
  return [...tasks.values()].some((task) => task.id === id?.toLowerCase());
}

/** Returns the headers that a guard adds to its task. */
export function lineage(): Record<string, string> {
  const task = current();
  return task ? { [HANDED_BY]: [...handedBy(), `${task.queue}/${task.handler}`].join(" ") } : {};
}

/** Tells whether a failure of this work is that of an attempt in this process. */
export function belongsToAttempt(
  { queue, handler }: { queue: string; handler: string },
  payload: Buffer,
  { id, lane }: { id?: string | undefined; lane?: string | undefined },
): boolean {
  const isSameWork = (task: Task<Buffer>) =>
    task.handler === handler &&
    // A redrive may have moved the task.
    (task.redriveCount > 0 || (task.queue === queue && (lane ?? task.lane) === task.lane)) &&
    isSamePayload(task.payload, payload);
  return handedBy().includes(`${queue}/${handler}`) || isRunning(id) || [...tasks.values()].some(isSameWork);
}

function current(): Task<Buffer> | undefined {
  const key = context.getStore();
  return key && tasks.get(key);
}

function handedBy(): string[] {
  return current()?.headers[HANDED_BY]?.split(" ") ?? [];
}

function isSamePayload(one: Buffer, other: Buffer): boolean {
  try {
    return one.equals(other) || isDeepStrictEqual(readJson(one), readJson(other));
  } catch {
    return false;
  }
}
