// These are functions of a context, and not its members, because applications write a TaskContext as a literal in their
// tests. No message here quotes a checkpoint.

import { PermanentError } from "./errors.js";
import { readJson, writeJson } from "./json.js";
import type { TaskContext } from "./task.js";

const MOST_BYTES = 65_536;
/** `JSON.stringify` escapes a surrogate only if it has no partner. */
const NUL_OR_SURROGATE = /\\u(0000|d[89a-f])/;

/** The key of a context's `CheckpointStore`. The worker and the handler may have two copies of this package. */
export const CHECKPOINT = Symbol.for("rdq.checkpoint");

/** Keeps the JSON of one task's checkpoint, which is `"null"` if there is none. */
export interface CheckpointStore {
  load(): Promise<string>;
  save(json: string): Promise<void>;
}

/**
 * Resolves to the task's last checkpoint, and to undefined only if it has none. A read that fails rejects.
 *
 * @param parse checks the value, as for `defineTask`. Without it, the type is taken on trust.
 */
export async function loadCheckpoint<T = unknown>(
  context: TaskContext,
  parse?: (json: unknown) => T,
): Promise<T | undefined> {
  const value = readJson(Buffer.from(await storeOf(context).load()), "checkpoint");
  if (value === null) return undefined;
  return parse ? parse(value) : (value as T);
}

/**
 * Commits how far the task has got, as JSON of up to 64 KiB, for its later attempts. Null clears the checkpoint. Commit
 * your own writes first. The step between the last save and a crash runs twice.
 *
 * A save or load waits a minute for a database that is away. Let its error pass then, and the task is released, which
 * costs no attempt.
 *
 * It works in a shutdown, also after the signals have aborted. A transactional handler has no checkpoint. After these
 * errors, the last checkpoint stays:
 *
 * @throws CancelledError if this attempt no longer holds the task
 * @throws PermanentError if the value is too large, or JSON or PostgreSQL would lose a part of it. Each retry would
 * repeat the work, and fail again.
 */
export async function saveCheckpoint(context: TaskContext, value: unknown): Promise<void> {
  const bytes = encode(value);
  if (bytes.length > MOST_BYTES) {
    const advice = "Keep the data elsewhere, and save a key or a position. Nothing was changed.";
    throw new PermanentError(`the checkpoint has ${bytes.length} bytes, and the limit is ${MOST_BYTES}. ${advice}`);
  }
  const json = bytes.toString();
  // PostgreSQL would refuse it too, but quote it in its log.
  if (NUL_OR_SURROGATE.test(json.replaceAll("\\\\", ""))) {
    throw new PermanentError("the checkpoint has NUL or an unpaired surrogate, which PostgreSQL cannot store");
  }
  await storeOf(context).save(json);
}

function encode(value: unknown): Buffer {
  try {
    return writeJson(value, "checkpoint");
  } catch (error) {
    // Any other message may quote the value, as that of a cycle names its keys.
    const isOurs = error instanceof TypeError && error.message.startsWith("the checkpoint ");
    throw new PermanentError(isOurs ? error.message : "the checkpoint has a cycle, or cannot be written as JSON");
  }
}

function storeOf(context: TaskContext & { [CHECKPOINT]?: CheckpointStore }): CheckpointStore {
  const store = context[CHECKPOINT];
  if (!store) throw new TypeError("a checkpoint needs the handler's whole second argument, or a testContext()");
  return store;
}
