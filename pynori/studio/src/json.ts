// Parses and writes JSON values. A number that a double would change is kept as its original digits.

export class ExactNumber {
  constructor(readonly text: string) {}
  toString() {
    return this.text;
  }
}

export type Json = null | boolean | number | string | ExactNumber | Json[] | JsonObject;
export type JsonObject = { [name: string]: Json };

const NUMERIC_NAME = /"\d+"\s*:/;
const STRING_OR_NAME = /"([^"\\]*(?:\\.[^"\\]*)*")(\s*:)?/g;

/** Builds an object that lists its members in the given order. A plain one would move names such as 2024 to the front. */
export function orderedObject(members: [string, Json][]): JsonObject {
  const object = Object.fromEntries(members);
  const names = [...new Set(members.map(([name]) => name))];
  if (Object.keys(object).every((name, index) => name === names[index])) return object;
  return new Proxy(object, { ownKeys: (target) => [...new Set([...names, ...Reflect.ownKeys(target)])] });
}

function keepDigits(_: string, value: Json, context?: { source: string }): Json {
  const wouldChange = typeof value === "number" && context && String(value) !== context.source;
  return wouldChange ? new ExactNumber(context.source) : value;
}

/**
 * Parses JSON, and keeps the order of members. A number that JavaScript would write with other digits, such as 1.0,
 * becomes an ExactNumber.
 */
export function parse(text: string): unknown {
  if (!NUMERIC_NAME.test(text)) return JSON.parse(text, keepDigits);
  // While it is parsed, every name has a prefix, so that none is numeric.
  const prefixed = text.replace(STRING_OR_NAME, (string, rest, colon) => (colon ? `"_${rest}${colon}` : string));
  return JSON.parse(prefixed, (name, value: Json, context?: { source: string }) => {
    if (!isObject(value)) return keepDigits(name, value, context);
    return orderedObject(Object.entries(value).map(([prefixedName, content]) => [prefixedName.slice(1), content]));
  });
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

/** Splits a number into its sign, the power of ten of its first significant digit, and its significant digits. */
function decimalOf(text: string) {
  const [, minus, whole, fraction = "", exponent = "0"] = /^(-?)(\d+)(?:\.(\d+))?(?:e(.+))?$/i.exec(text)!;
  const digits = (whole + fraction).replace(/^0+/, "");
  const sign = minus ? -1 : 1;
  const power = digits.length - fraction.length + Number(exponent);
  return { sign: digits ? sign : 0, power, digits: digits.replace(/0+$/, "") };
}

/** Compares two numbers by all their digits, for sorting. */
export function compareNumbers(one: number | ExactNumber, other: number | ExactNumber): number {
  if (typeof one === "number" && typeof other === "number") return one - other;
  const first = decimalOf(`${one}`);
  const second = decimalOf(`${other}`);
  if (first.sign !== second.sign || !first.sign) return first.sign - second.sign;
  const byDigits = Number(first.digits > second.digits) - Number(first.digits < second.digits);
  return first.sign * (first.power - second.power || byDigits);
}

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
