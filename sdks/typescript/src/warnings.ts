// Mistakes in the options of an error. To throw for them would hide the failure that it stands for.

/** Bounds the log and the memory, if a program passes its data as options. */
const MOST_WARNINGS = 100;
const given = new Set<string>();

/** Gives each warning once in a process. */
export function warnOnce(message: string): void {
  if (given.has(message) || given.size >= MOST_WARNINGS) return;
  given.add(message);
  console.warn(`rdq: ${message}`);
}
