// Mistakes that no compiler finds in JavaScript. They are no errors, because a program may work in spite of them.

/** The names of some options. The compiler sees to it that none is missing. */
export type OptionNames<Options> = Readonly<Record<keyof Options, true>>;

/** Bounds the log and the memory, if a program passes its data as options. */
const MOST_WARNINGS = 100;
const given = new Set<string>();

/** Gives each warning once in a process. */
export function warnOnce(message: string, warn = (text: string) => console.warn(`rdq: ${text}`)): void {
  if (given.has(message) || given.size >= MOST_WARNINGS) return;
  given.add(message);
  warn(message);
}

/** Names each option that has no effect, but not its value, which may be a secret. */
export function warnOfUnknown(where: string, options: unknown, known: object, warn?: (text: string) => void): void {
  if (typeof options !== "object" || options === null) return;
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(known, name)) continue;
    const names = Object.keys(known).join(", ");
    warnOnce(`${where} ignores the unknown option ${JSON.stringify(name)}; it takes ${names}`, warn);
  }
}
