// Helps with filters on timestamps. The server compares a string as a point in time only in the forms of ISO 8601.
import { isTimestamp } from "../../fields";
import type { Subject } from "./queries";
import type { Filter, Operator } from "./selection";

const RANGES: Operator[] = [">", ">=", "<", "<="];
const TYPED_TIME = /^(\d{4}-\d\d-\d\d)(?: +|T)(\d\d?):(\d\d)(:\d\d(?:\.\d{1,7})?)? ?(Z|[+-]\d\d:\d\d)?$/i;

export const TIMESTAMP_HINT =
  "Write 2024-03-31 for the midnight that begins that day, or 2024-03-31 14:30. Times are in UTC unless they end in an offset such as +02:00.";

const typesOf = ({ fields }: Subject, path: string) => fields.find((field) => field.path === path)?.types;

/** Tells whether the newest documents have timestamps in a field, and no other strings. */
export function holdsTimestamps(subject: Subject, path: string): boolean {
  const types = typesOf(subject, path);
  return path === "@last-modified" || Boolean(types?.has("timestamp") && !types.has("string"));
}

/** Returns the filter with a typed time in the server's form. Throws an Error if it would compare timestamps as text. */
export function withTimestamp(subject: Subject, filter: Filter): Filter {
  const [path, operator, value] = filter;
  const isRange = RANGES.includes(operator);
  const isComparison = isRange || operator === "=" || operator === "!=";
  if (!isComparison || typeof value !== "string" || isTimestamp(value) || !holdsTimestamps(subject, path))
    return filter;
  const [, day, hour = "", minute, seconds = ":00", zone = ""] = TYPED_TIME.exec(value.trim()) ?? [];
  const timestamp = day ? `${day}T${hour.padStart(2, "0")}:${minute}${seconds}${zone.toUpperCase()}` : value.trim();
  if (isTimestamp(timestamp)) return [path, operator, timestamp];
  if (isRange) throw new Error(`${path} holds timestamps, and '${value}' is not one.`);
  return filter;
}

/** Returns a warning if a filter compares a field that has both timestamps and other strings. */
export function mixedTimesCaveat(subject: Subject, [path, operator]: Filter): string | undefined {
  const types = typesOf(subject, path);
  const comparesOrder = operator === "during" || RANGES.includes(operator);
  if (!comparesOrder || !types?.has("timestamp") || !types.has("string")) return undefined;
  return `${path} has timestamps and other strings, so this filter may miss documents. A date such as "2024-03-31 14:30", without a T and seconds, is not a timestamp.`;
}
