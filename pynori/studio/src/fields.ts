// Lists the fields of a sample of documents, for the schema view, the choice of columns and the completion of queries.
import { isNumber, isObject, type Json, type JsonObject } from "./json";

export const FIELDS_MAX = 500;
export const DEPTH_MAX = 6;
const ITEMS_MAX = 20; // of each array
const TIMESTAMP = /^\d{4}-(0[1-9]|1[0-2])-[0-3]\d(T([01]\d|2[0-3]):[0-5]\d:[0-5]\d(\.\d{1,7})?(Z|[+-]\d\d:\d\d)?)?$/;

/** Tells whether the server compares a value as a point in time. */
export const isTimestamp = (value: Json | undefined) => typeof value === "string" && TIMESTAMP.test(value);

export interface FieldSummary {
  path: string;
  /** The documents that have this field. */
  holders: Set<JsonObject>;
  /** How many values of each type the field has. */
  types: Map<string, number>;
  /** The strings, numbers and booleans that the field holds. */
  values: Json[];
}

/** Names the type of a value: null, boolean, number, string, timestamp, array or object. */
export function typeOf(value: Json): string {
  if (value === null) return "null";
  if (Array.isArray(value)) return "array";
  if (isNumber(value)) return "number";
  return isTimestamp(value) ? "timestamp" : typeof value;
}

/** Summarizes every field of the documents. Nested fields have paths such as Address.City and Lines[].Product. */
export function fieldsOf(documents: JsonObject[], depthMax = DEPTH_MAX, itemsMax = ITEMS_MAX): FieldSummary[] {
  const factsByPath = new Map<string, FieldSummary>();
  function visit(document: JsonObject, path: string, value: Json, depth: number) {
    if (depth > depthMax || (factsByPath.size >= FIELDS_MAX && !factsByPath.has(path))) return;
    const facts: FieldSummary = factsByPath.get(path) ?? { path, holders: new Set(), types: new Map(), values: [] };
    factsByPath.set(path, facts);
    facts.holders.add(document);
    facts.types.set(typeOf(value), (facts.types.get(typeOf(value)) ?? 0) + 1);
    if (Array.isArray(value)) {
      for (const item of value.slice(0, itemsMax)) visit(document, `${path}[]`, item, depth + 1);
    } else if (isObject(value)) {
      for (const [name, inner] of Object.entries(value)) visit(document, `${path}.${name}`, inner, depth + 1);
    } else if (value !== null) {
      facts.values.push(value);
    }
  }
  for (const document of documents) {
    for (const [name, value] of Object.entries(document)) if (name !== "@metadata") visit(document, name, value, 1);
  }
  return [...factsByPath.values()];
}
