// The columns that a table of documents has, and the text of their cells.
import { isNumber, type Json, type JsonObject, member, metadata, stringify } from "../json";

const FITTED_ROWS = 100;
const CELL_LENGTH_MAX = 300;
const WIDTH_MAX = 36; // characters
const CONTENT_WIDTH_MAX = 56;
const HALF_CHARACTER_AT_END = /[\ud800-\udbff]$/; // the first half of a surrogate pair
const WHOLE_SECONDS = /^(\d{4}-\d\d-\d\dT[\d:]{8})\.0+(Z?)$/;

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

/** Returns the text of a cell: on one line, shortened if it is long, and without a timestamp's fraction of zeros. */
export function textOf(value: Json | undefined): string {
  const text =
    value === undefined ? "" : typeof value === "string" ? value.replace(WHOLE_SECONDS, "$1$2") : stringify(value);
  const start = text.slice(0, CELL_LENGTH_MAX).replace(HALF_CHARACTER_AT_END, "");
  return (text.length > CELL_LENGTH_MAX ? `${start}…` : text).replace(/\r?\n|\r/g, " ↵ ");
}

/** The column with a document's whole content, for documents of many collections, which share no fields. */
const CONTENT: Column = { title: "@content", of: ({ "@metadata": _, ...fields }) => fields };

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

/** Adds the width, in characters, and the alignment that suit the first values of a column. */
export function fitColumn(column: Column, rows: JsonObject[]): Column & { width: number } {
  const values = rows
    .map(column.of)
    .filter((value) => value != null)
    .slice(0, FITTED_ROWS);
  const longest = Math.max(4, column.title.length + 2, ...values.map((value) => textOf(value).length));
  const kind = column.kind ?? (values.length && values.every(isNumber) ? "number" : undefined);
  return {
    ...column,
    kind,
    width: kind === "moment" ? 28 : Math.min(longest, column === CONTENT ? CONTENT_WIDTH_MAX : WIDTH_MAX) + 4,
  };
}

/** Returns the titles of the default columns for these rows, except `@id`. */
export const titlesOf = (rows: JsonObject[], isMixed?: boolean) =>
  columnsOf(rows, isMixed)
    .map((column) => column.title)
    .filter((title) => title !== "@id");
