// Says in words what a filter does, and what is doubtful about an order.
import { isTimestamp, typeOf } from "../../fields";
import { ExactNumber, type Json, stringify } from "../../json";
import { textOf, withVisibleEscapes } from "../../parts/columns";
import { type Filter, OPERATORS, periodName, takesValue } from "./selection";
import { scalarsOf } from "./values";

const SORTED_BYTES = 512; // of a string, on the server
const TIME_WORDS: Record<string, string> = { ">": "is after", ">=": "is from", "<": "is before", "<=": "is up to" };

/** Returns the comparison of a filter in words, and its value. A string has its quotes. */
export function describe([, operator, value = null]: Filter): [comparison: string, value: string] {
  if (!takesValue(operator)) return [OPERATORS[operator], ""];
  if (operator === "during") return [`${value}`.length > "2024-03".length ? "is on" : "is in", periodName(`${value}`)];
  if (isTimestamp(value) && operator !== "starts") return [TIME_WORDS[operator] ?? OPERATORS[operator], textOf(value)];
  return [OPERATORS[operator], withVisibleEscapes(stringify(value))];
}

export const sentenceOf = (filter: Filter) => [filter[0], ...describe(filter)].join(" ").trimEnd();

/** Tells whether the server sorts a number by the nearest double, which may lack some of its digits. */
function isRoundedInOrder(value: Json): boolean {
  if (!(value instanceof ExactNumber)) return false;
  if (/^-?\d+$/.test(value.text)) return BigInt.asIntN(64, BigInt(value.text)) !== BigInt(value.text);
  return value.text.replace(/e.*|\D/gi, "").replace(/^0+|0+$/g, "").length > 17;
}

const isSpeltNumber = (value: Json | undefined) => typeof value === "string" && /^-?\d+(\.\d+)?$/.test(value);

/** Returns a warning if a filter compares the order of strings that look like numbers. */
export const speltNumberCaveat = ([path, operator, value]: Filter) =>
  operator in TIME_WORDS && isSpeltNumber(value)
    ? `${path} is compared as a string, so "10" is less than "9", and numbers do not match.`
    : undefined;

/** Returns sentences about the ways in which the server's order of these values may surprise. */
export function orderCaveats(values: (Json | undefined)[]): string[] {
  const scalars = values.flatMap(scalarsOf).filter((value) => value !== null);
  const isLong = (value: Json) => typeof value === "string" && new TextEncoder().encode(value).length > SORTED_BYTES;
  const caveats = [
    new Set(scalars.map(typeOf)).size > 1 &&
      "This field has values of several types. They ascend as booleans, numbers, strings, timestamps.",
    scalars.length > 0 && scalars.every(isSpeltNumber) && 'These values are strings, so "10" is less than "9".',
    values.some(Array.isArray) && "An array is sorted by its smallest item, or by its largest when descending.",
    scalars.some(isRoundedInOrder) && "Numbers beyond 64 bits are sorted by their first 16 digits only.",
    scalars.some(isLong) && `Strings are sorted by their first ${SORTED_BYTES} bytes only.`,
  ];
  return caveats.filter((caveat) => caveat !== false);
}
