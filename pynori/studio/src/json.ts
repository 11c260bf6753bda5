// Parses and writes JSON values. A number that a double would change is kept as its original digits.

export class ExactNumber {
  constructor(readonly text: string) {}
  toString() {
    return this.text;
  }
}

export type Json = null | boolean | number | string | ExactNumber | Json[] | JsonObject;
export type JsonObject = { [name: string]: Json };

/** Parses JSON. A number that JavaScript would write with other digits, such as 1.0, becomes an ExactNumber. */
export function parse(text: string): unknown {
  return JSON.parse(text, (_, value, context?: { source: string }) =>
    typeof value === "number" && context && String(value) !== context.source ? new ExactNumber(context.source) : value,
  );
}

/** Parses JSON whose numbers are computed with. Only an integer that a double would round becomes an ExactNumber. */
export function parseStatistics(text: string): unknown {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value, context?: { source: string }) =>
    typeof value === "number" && context && /^-?\d+$/.test(context.source) && !Number.isSafeInteger(value)
      ? new ExactNumber(context.source)
      : value,
  );
}

export const isNumber = (value: Json | undefined) => typeof value === "number" || value instanceof ExactNumber;

export const isObject = (value: Json | undefined): value is JsonObject =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !isNumber(value);

/** Returns an object's own property, or undefined if the value is not an object or lacks the property. */
export const member = (value: Json | undefined, name: string): Json | undefined =>
  isObject(value) && Object.hasOwn(value, name) ? value[name] : undefined;

/** The value at a path such as Address.City. A path through an array, as in Lines[].Product, gives an array. */
export function valueAt(value: Json | undefined, path: string): Json | undefined {
  const direct = member(value, path);
  if (direct !== undefined) return direct;
  // A name may contain dots, so each dot in turn is tried as the end of the first name.
  for (const separator of path.matchAll(/(\[\])?\.|\[\]$/g)) {
    const inner = member(value, path.slice(0, separator.index));
    if (inner === undefined) continue;
    if (separator[0] === "[]") return inner;
    const rest = path.slice(separator.index + separator[0].length);
    if (separator[1] && Array.isArray(inner)) return inner.map((item) => valueAt(item, rest) ?? null);
    const nested = valueAt(inner, rest);
    if (nested !== undefined) return nested;
  }
  return undefined;
}

/** Returns a string from a document's @metadata, or "" if there is none under that name. */
export function metadata(document: Json, name: string): string {
  const value = member(member(document, "@metadata"), name);
  return typeof value === "string" ? value : "";
}

/** Writes JSON on one line. With an indent, each member and item gets its own line, except in arrays of numbers. */
export function stringify(value: Json, indent?: string): string {
  if (value instanceof ExactNumber) return value.text;
  if (typeof value !== "object" || value === null) return JSON.stringify(value ?? null);
  const isList = Array.isArray(value);
  const inner = indent === undefined || (isList && value.every(isNumber)) ? undefined : `${indent}  `;
  const parts = isList
    ? value.map((item) => stringify(item, inner))
    : Object.entries(value)
        .filter(([, content]) => content !== undefined)
        .map(([name, content]) => `${JSON.stringify(name)}: ${stringify(content, inner)}`);
  const body = inner && parts.length ? `\n${inner}${parts.join(`,\n${inner}`)}\n${indent}` : parts.join(", ");
  return isList ? `[${body}]` : `{${body}}`;
}
