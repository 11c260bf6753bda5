// Formats numbers, sizes and times for display, and quotes names and strings for RQL.

export const count = (number: number) => number.toLocaleString("en");

/** Writes a number with a noun in the singular or plural, as in "1 document" and "2,000 documents". */
export const counted = (number: number, noun: string) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

export function size(bytes: number): string {
  const units = ["B", "KB", "MB", "GB", "TB"];
  let unit = 0;
  for (; bytes >= 1024 && unit < units.length - 1; unit++) bytes /= 1024;
  return `${bytes.toLocaleString("en", { maximumFractionDigits: unit && bytes < 10 ? 1 : 0 })} ${units[unit]}`;
}

/** Escapes a string for use between two of the given quotes in RQL. */
export const escaped = (text: string, quote: string) => text.replaceAll("\\", "\\\\").replaceAll(quote, `\\${quote}`);

/** Writes a string or a name as an RQL string literal. */
export const quoted = (name: string) => `'${escaped(name, "'")}'`;

const ESCAPED_CHARACTERS: Record<string, string> = {
  n: "\n",
  r: "\r",
  t: "\t",
  "/": "/",
  "\\": "\\",
  "'": "'",
  '"': '"',
};

/** Reads an RQL string literal, in either kind of quotes. An unknown escape keeps its backslash, as on the server. */
export function unquoted(literal: string): string {
  const quote = literal[0];
  return literal.slice(1, -1).replace(/\\u([\da-fA-F]{4})|\\(.)|''|""/gs, (match, hex?: string, character?: string) => {
    if (hex) return String.fromCharCode(Number.parseInt(hex, 16));
    if (character) return ESCAPED_CHARACTERS[character] ?? match;
    return match[0] === quote ? quote : match;
  });
}

/** Returns the query for all documents of a collection or, without one, of the database. */
export const queryOf = (collection?: string) => `from ${collection ? quoted(collection) : "@all_docs"}`;

const PATH = String.raw`[\p{L}_][\p{L}\w]*(?:\[\d*\]|\.[\p{L}\w]+)*`;
// Automatic indexes also have fields with names such as id() and search(Name).
const PLAIN_FIELD = new RegExp(String.raw`^(?:${PATH}(?:\(\))?|(?:search|exact)\(${PATH}\))$`, "u");

/** Writes the path of a field for RQL, in quotes unless it is valid without them. */
export const fieldName = (path: string) => (PLAIN_FIELD.test(path) ? path : quoted(path));

/** Formats milliseconds in the largest unit that fits, as in "1.5 min". */
export function duration(ms: number): string {
  const [unit, length] = (
    [
      ["d", 864e5],
      ["h", 36e5],
      ["min", 6e4],
      ["s", 1e3],
    ] as const
  ).find(([, unitMs]) => ms >= unitMs) ?? ["ms", 1];
  return `${(ms / length).toLocaleString("en", { maximumFractionDigits: ms / length < 10 ? 1 : 0 })} ${unit}`;
}

/** Parses a timestamp of the server, which leaves out the Z of some timestamps in UTC. */
export const dateOf = (utc: string) => new Date(/(Z|[+-]\d\d:\d\d)$/.test(utc) ? utc : `${utc}Z`);

/** Converts milliseconds since 1970 to the value of a datetime-local input. */
export const toLocalInput = (ms: number) =>
  Number.isNaN(ms) ? "" : new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

/** Writes a timestamp in local time with all digits of its fraction of a second, as in "2024-03-01 14:30:05.0012". */
export function exactLocalTime(utc: string): string {
  const fraction = /\.\d*[1-9]/.exec(utc)?.[0] ?? "";
  return toLocalInput(+dateOf(utc)).replace("T", " ") + fraction;
}

const INDEX_NAME_LENGTH_MAX = 48;

/** Cuts the name of an automatic index, which lists all its fields, to one line. */
export const shortIndexName = (name: string) =>
  name.startsWith("Auto/") && name.length > INDEX_NAME_LENGTH_MAX ? `${name.slice(0, INDEX_NAME_LENGTH_MAX)}…` : name;
