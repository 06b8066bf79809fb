// No compiler finds a misspelt option in JavaScript, and without its `delayMs`, next month's task would run now.

/** The names of some options. The compiler sees to it that none is missing, and that there is no other. */
export type OptionNames<Options> = Readonly<Record<keyof Options, unknown>>;

/** The least `likeness` of a name that is suggested. */
const LEAST_LIKENESS = 0.3;

/** @throws TypeError if a part of the options would have no effect */
export function checkOptions<Options>(where: string, options: Options, known: NoInfer<OptionNames<Options>>): void {
  const mistake = mistakeIn(options, known);
  if (mistake) throw new TypeError(`${where} ${mistake}`);
}

/** Describes the first part of the options that has no effect, without its value, which may be a secret. */
export function mistakeIn(options: unknown, known: object): string | undefined {
  if (options === undefined || options === null) return undefined;
  const names = Object.keys(known);
  const kind = Object.prototype.toString.call(options).slice(8, -1);
  if (kind !== "Object" && !names.some((name) => name in (Object(options) as object))) {
    return `takes an object of the options ${names.join(", ")}, and has got a value of the type ${kind}`;
  }
  const unknown = Object.keys(options).find((name) => !Object.hasOwn(known, name));
  if (unknown === undefined) return undefined;
  const [likely = ""] = names.toSorted((one, other) => likeness(unknown, other) - likeness(unknown, one));
  const guess = likeness(unknown, likely) >= LEAST_LIKENESS ? ` Did you mean "${likely}"?` : "";
  return `has no option ${JSON.stringify(unknown)}.${guess} It takes ${names.join(", ")}`;
}

/** Returns the share, from 0 to 1, of the pairs of letters that two names have in common. */
function likeness(one: string, other: string): number {
  const pairsOf = (name: string) => {
    const letters = name.toLowerCase().replaceAll(/[-_]/g, "");
    return new Set(Array.from(letters.slice(1), (letter, index) => letters.charAt(index) + letter));
  };
  const [a, b] = [pairsOf(one), pairsOf(other)];
  return (2 * [...a].filter((pair) => b.has(pair)).length) / (a.size + b.size);
}
