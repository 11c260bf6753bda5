// The columns that a table of documents has, and the text of their cells.
import { isTimestamp, typeOf } from "../fields";
import { dateOf } from "../format";
import {
  compareNumbers,
  ExactNumber,
  isNumber,
  type Json,
  type JsonObject,
  member,
  metadata,
  orderedObject,
  stringify,
} from "../json";

const FITTED_ROWS = 100;
export const CELL_LENGTH_MAX = 300;
const WIDTH_MAX = 36; // characters
const CONTENT_WIDTH_MAX = 56;
const HALF_CHARACTER_AT_END = /[\ud800-\udbff]$/; // the first half of a surrogate pair
const WHOLE_SECONDS = /^(\d{4}-\d\d-\d\dT[\d:]{8})\.0+(Z?)$/;
// A fraction with over 20 digits, as a division leaves it. Its first four significant ones are captured.
const LONG_FRACTION = /^(?=[^.]*\.\d{21})(-?(?:0\.0*|\d+\.)\d{4})\d+$/;
// Emoji are joined and styled by invisible characters, which are left alone there.
const INVISIBLE =
  /(?![ \n])(?!(?<=\p{Emoji}\p{VS}?)(?:\u200d(?=\p{Extended_Pictographic})|\p{VS})(?<![ -~]\p{VS}(?!\u20e3)))[\p{Cc}\p{Cs}\p{Z}\p{DI}]/gu;
const LOOKS_DIFFERENT = /^(?:|true|false|null|—|…|[-+]?\.?\d[\d.]*(?:e[-+]?\d+)?)$|^[ "[{]| $/i;

export interface Column {
  title: string;
  kind?: "id" | "moment" | "number";
  of: (row: JsonObject) => Json | undefined;
}

const ofMetadata = (name: string) => (row: JsonObject) => member(row["@metadata"], name);

function scoreOf(row: JsonObject): number | undefined {
  const score = ofMetadata("@index-score")(row);
  return score === undefined ? undefined : Number(Number(stringify(score)).toPrecision(4));
}

/** Writes each character that cannot be seen, or that looks like a plain space, as its escape in JSON. */
export const withVisibleEscapes = (json: string) =>
  json.replace(INVISIBLE, (character) =>
    character
      .split("")
      .map((unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`)
      .join(""),
  );

/** Tells whether a string, written without quotes, could be taken for another value or for a missing one. */
const needsQuotes = (text: string) => LOOKS_DIFFERENT.test(text) || text.search(INVISIBLE) >= 0 || text.includes("\n");

/**
 * Returns the text of a cell: on one line, shortened if it is long, and without a timestamp's fraction of zeros. It is
 * the value's JSON, except that a string has quotes only where it could be misread without them.
 */
export function textOf(value: Json | undefined): string {
  if (value instanceof ExactNumber) return shorten(value.text.replace(LONG_FRACTION, "$1…"), CELL_LENGTH_MAX);
  return textWithin(value, CELL_LENGTH_MAX);
}

export function textWithin(value: Json | undefined, lengthMax: number): string {
  if (value === undefined) return "";
  const isBare = typeof value === "string" && !needsQuotes(value);
  const text = isBare ? value.replace(WHOLE_SECONDS, "$1$2") : stringify(value);
  return shorten(text, lengthMax);
}

/** Cuts a long text, and makes its invisible characters visible. */
export function shorten(text: string, lengthMax: number): string {
  const start = withVisibleEscapes(text.slice(0, lengthMax).replace(HALF_CHARACTER_AT_END, ""));
  return text.length > lengthMax ? `${start}…` : start;
}

const COLLATOR = new Intl.Collator(undefined, { numeric: true });
const TYPE_ORDER = ["null", "boolean", "number", "string", "timestamp", "array", "object"];

/** Compares values for sorting: by type, and then numbers by all their digits, timestamps by time, the rest as text. */
export function compareValues(one: Json, other: Json): number {
  if (isNumber(one) && isNumber(other)) return compareNumbers(one, other);
  const byType = TYPE_ORDER.indexOf(typeOf(one)) - TYPE_ORDER.indexOf(typeOf(other));
  if (byType) return byType;
  if (typeof one !== "string" || typeof other !== "string") return COLLATOR.compare(textOf(one), textOf(other));
  if (!isTimestamp(one)) return COLLATOR.compare(one, other);
  const fractionOf = (timestamp: string) => Number(/\.\d+/.exec(timestamp)?.[0] ?? 0);
  return +dateOf(one) - +dateOf(other) || fractionOf(one) - fractionOf(other);
}

/** The column with a document's whole content, for documents of many collections, which share no fields. */
const CONTENT: Column = {
  title: "@content",
  of: (row) => orderedObject(Object.entries(row).filter(([name]) => name !== "@metadata")),
};

/** Returns a column for each top-level field of the rows, and for the metadata that they have. */
export function columnsOf(rows: JsonObject[], isMixed?: boolean): Column[] {
  const names = new Set(isMixed ? [] : rows.flatMap(Object.keys));
  names.delete("@metadata");
  const ifAny = (column: Column) => (rows.some(column.of) ? [column] : []);
  const hasSeveral = isMixed || new Set(rows.map((row) => metadata(row, "@collection"))).size > 1;
  return [
    ...ifAny({ title: "@id", kind: "id", of: ofMetadata("@id") }),
    ...(hasSeveral ? [{ title: "@collection", of: ofMetadata("@collection") }] : []),
    ...ifAny({ title: "@index-score", of: scoreOf }),
    ...[...names].map((name): Column => ({ title: name, of: (row) => member(row, name) })),
    ...(isMixed ? [CONTENT] : []),
    ...ifAny({ title: "@last-modified", kind: "moment", of: ofMetadata("@last-modified") }),
  ];
}

/**
 * Adds the width, in characters, and the alignment that suit the first values of a column. With `hasButtons`, it leaves
 * room for the buttons in the title and in cells.
 */
export function fitColumn(column: Column, rows: JsonObject[], hasButtons = false): Column & { width: number } {
  const values = rows
    .map(column.of)
    .filter((value) => value != null)
    .slice(0, FITTED_ROWS);
  const kind = column.kind ?? (values.length && values.every(isNumber) ? "number" : undefined);
  const titleLength = column.title.length + (hasButtons ? 5 : 2);
  const longest = Math.max(4, ...values.map((value) => textOf(value).length)) + (hasButtons && kind ? 3 : 0);
  const widthMax = column === CONTENT ? CONTENT_WIDTH_MAX : WIDTH_MAX;
  return { ...column, kind, width: kind === "moment" ? 28 : Math.min(Math.max(titleLength, longest), widthMax) + 4 };
}

/** Returns the titles of the default columns for these rows, except `@id`. */
export const titlesOf = (rows: JsonObject[], isMixed?: boolean) =>
  columnsOf(rows, isMixed)
    .map((column) => column.title)
    .filter((title) => title !== "@id");
