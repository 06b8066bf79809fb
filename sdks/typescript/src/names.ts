/** Refuses a name that the database would refuse. */
export function checkName(what: "queue" | "handler", name: unknown): void {
  if (typeof name !== "string" || !/^[a-z0-9][a-z0-9._-]{0,239}$/.test(name)) {
    throw new RangeError(
      `no task can name the ${what} "${String(name)}": use up to 240 of a-z 0-9 . _ -, first a letter or digit`,
    );
  }
}
