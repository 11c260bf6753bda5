// Converts between stored values and the text of form fields. A parser's error names the field by its label.

/** Parses a list of names with commas or line breaks between them. A name in double quotes is a JSON string. */
export function splitList(text: string): string[] {
  const items = text.match(/\s*"(?:[^"\\]|\\["\\/bfnrt]|\\u[\da-fA-F]{4})*"\s*(?=,|\n|$)|[^,\n]+/g) ?? [];
  return items
    .map((item) => item.trim())
    .filter(Boolean)
    .map(unquote);
}

function unquote(item: string): string {
  try {
    return item.startsWith('"') ? JSON.parse(item) : item;
  } catch {
    return item;
  }
}

/** The reverse of `splitList`. It quotes each name that would not be read back as it is. */
export function joinList(names?: readonly string[] | null): string {
  const needsQuotes = (name: string) => /^$|[,\n\r]|^[\s"]|\s$/.test(name);
  return (names ?? []).map((name) => (needsQuotes(name) ? JSON.stringify(name) : name)).join(", ");
}

/** Parses a whole number from a form field, and returns null if it is empty. An error names the field by `label`. */
export function parseCount(label: string, text: string): number | null {
  if (!text.trim()) return null;
  if (!/^\d{1,15}$/.test(text.trim())) throw new Error(`${label} must be a whole number, got '${text}'.`);
  return Number(text);
}

const UNIT_SECONDS: Record<string, number> = {
  s: 1,
  sec: 1,
  second: 1,
  min: 60,
  minute: 60,
  h: 3_600,
  hour: 3_600,
  d: 86_400,
  day: 86_400,
  w: 604_800,
  week: 604_800,
};

/**
 * Converts a duration such as "14d" or "90 min" to the server's form, as in "14.00:00:00", which it also accepts. It
 * returns null if the field is empty.
 */
export function parseTimespan(label: string, given: string): string | null {
  const text = given.trim();
  if (!text || /^(\d+\.)?\d\d:\d\d:\d\d(\.\d+)?$/.test(text)) return text || null;
  if (/\d ?m$/i.test(text)) throw new Error(`${label}: '${text}' could mean minutes or months. Write 30min or 30d.`);
  const [, amount, unit] = /^(\d{1,7}) ?(?!ms$)([a-z]+?)s?$/.exec(text.toLowerCase()) ?? [];
  if (!Object.hasOwn(UNIT_SECONDS, unit ?? ""))
    throw new Error(`${label} must be a duration such as 30min, 12h or 14d, got '${text}'.`);
  const total = Number(amount) * UNIT_SECONDS[unit];
  return `${Math.floor(total / 86_400)}.${new Date((total % 86_400) * 1_000).toISOString().slice(11, 19)}`;
}

/** Converts a duration in the server's form to milliseconds. Anything else gives 0. */
export function timespanMs(given?: string | null): number {
  const [, days = 0, hours = 0, minutes = 0, seconds = 0] =
    /^(?:(\d+)\.)?(\d\d):(\d\d):([\d.]+)$/.exec(given ?? "") ?? [];
  return (((Number(days) * 24 + Number(hours)) * 60 + Number(minutes)) * 60 + Number(seconds)) * 1_000;
}

/** The reverse of `parseTimespan`. */
export function formatTimespan(given?: string | null): string {
  const [, days = "0", ...rest] = /^(?:(\d+)\.)?(\d\d):(\d\d):(\d\d)(?:\.0+)?$/.exec(given ?? "") ?? [];
  if (!rest.length) return given ?? "";
  const total = Number(days) * 86_400 + rest.reduce((sum, part) => sum * 60 + Number(part), 0);
  if (!total) return "0s";
  const unit = ["d", "h", "min", "s"].find((candidate) => total % UNIT_SECONDS[candidate] === 0)!;
  return `${total / UNIT_SECONDS[unit]}${unit}`;
}

/** Like `formatTimespan`, for a setting in which zero means the same as none. */
export const formatOptionalTimespan = (given?: string | null) => formatTimespan(given).replace(/^0s$/, "");

/** Returns the properties that make a field a checkbox with this state. */
export const checkbox = (isOn?: unknown) => ({ type: "checkbox", value: isOn ? "true" : "" });
