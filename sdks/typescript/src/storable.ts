// What `rdq._check_task` refuses in every queue. A guard cannot ask the database before each call.

const MOST_ATTEMPTS = 10_000;
const MOST_KEY_BYTES = 65_536;
const MOST_HEADER_BYTES = 16_384;
const [EARLIEST, LATEST] = [Date.parse("0001-01-01T00:00:00Z"), Date.parse("9999-12-31T23:59:59.999Z")];
/** The spellings of a UUID that PostgreSQL takes. */
const VALID_ID = /^(([0-9a-f]{4}-?){7}[0-9a-f]{4}|\{([0-9a-f]{4}-?){7}[0-9a-f]{4}\})$/i;

/** Refuses a name that the database would refuse. */
export function checkName(what: "queue" | "handler", name: unknown): void {
  if (typeof name !== "string" || !/^[a-z0-9][a-z0-9._-]{0,239}$/.test(name)) {
    throw new RangeError(
      `no task can name the ${what} "${String(name)}": use up to 240 of a-z 0-9 . _ -, first a letter or digit`,
    );
  }
}

/** The options of a task as the database reads them. Null stands for none. */
interface Sent {
  task_id?: unknown;
  dedupe_key?: unknown;
  lane?: unknown;
  handler_version?: unknown;
  max_attempts?: unknown;
  run_at?: string | null;
  give_up_at?: string | null;
  delay?: number;
  headers?: Record<string, unknown>;
}

/** Refuses options that the database would refuse. It quotes none, since they may be secrets. */
export function checkStorable(options: object, contentType: string): void {
  const sent = JSON.parse(JSON.stringify(options), (_, value: unknown) => {
    need(typeof value !== "string" || isText(value), "an option has NUL or an unpaired surrogate");
    return value;
  }) as Sent;
  const [id, key, lane, version] = [sent.task_id, sent.dedupe_key, sent.lane, sent.handler_version].map(textOf);
  need(id === undefined || VALID_ID.test(id), "id is not a UUID; derive one from your id");
  need(isKey(key), `dedupeKey must have 1 to ${MOST_KEY_BYTES} bytes`);
  need(isKey(lane), `lane must have 1 to ${MOST_KEY_BYTES} bytes`);
  need(/^.{0,240}$/su.test(version ?? ""), "handlerVersion has more than 240 characters");
  need(/^[ -~]{1,240}$/.test(contentType), "contentType is no media type");
  const attempts = Number(textOf(sent.max_attempts) ?? 1);
  const isBudget = Number.isInteger(attempts) && attempts >= 1 && attempts <= MOST_ATTEMPTS;
  need(isBudget, `maxAttempts must be a whole number from 1 to ${MOST_ATTEMPTS}`);
  checkTimes(sent);
  checkHeaders(sent.headers ?? {});
}

function checkTimes({ run_at, give_up_at, delay }: Sent): void {
  const timeOf = (text: Sent["run_at"]) => (text === undefined || text === null ? undefined : Date.parse(text));
  const starts = [timeOf(run_at), delay === undefined ? undefined : Date.now() + delay * 1000];
  const deadline = timeOf(give_up_at);
  const isUsable = (time = EARLIEST) => time >= EARLIEST && time <= LATEST;
  need([...starts, deadline].every(isUsable), "runAt, delayMs or giveUpAt is not within the years 1 to 9999");
}

function checkHeaders(headers: Record<string, unknown>): void {
  const all = Object.entries(headers);
  for (const [name, value] of all) {
    need(typeof value === "string", "headers has a value that is no string");
    need(isText(name) && !name.startsWith("rdq."), 'headers has a name that is no text, or begins with "rdq."');
  }
  // The text of a jsonb has a space after each colon and comma.
  const bytes = Buffer.byteLength(JSON.stringify(headers)) + 2 * all.length - 1;
  need(bytes <= MOST_HEADER_BYTES, `headers has more than ${MOST_HEADER_BYTES} bytes`);
}

/** The database takes any JSON for a text, such as a number for a key. */
function textOf(value: unknown): string | undefined {
  if (value === undefined || value === null) return undefined;
  return typeof value === "string" ? value : JSON.stringify(value);
}

function isText(text: string): boolean {
  return text.isWellFormed() && !text.includes("\0");
}

function isKey(text: string | undefined): boolean {
  return text === undefined || (text !== "" && Buffer.byteLength(text) <= MOST_KEY_BYTES);
}

function need(holds: boolean, problem: string): void {
  if (!holds) throw new RangeError(`a failed call could not be stored: ${problem}`);
}
