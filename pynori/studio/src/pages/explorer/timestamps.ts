// Helps with filters on timestamps. The server compares a string as a point in time only in the forms of ISO 8601.
import { isTimestamp } from "../../fields";
import type { Json } from "../../json";
import type { Subject } from "./queries";
import type { Filter, Operator } from "./selection";

const RANGES: Operator[] = [">", ">=", "<", "<="];
const TYPED_TIME = /^(\d{4}-\d\d-\d\d)(?: +|T)(\d\d?):(\d\d)(:\d\d(?:\.\d{1,7})?)? ?(Z|[+-]\d\d:\d\d)?$/i;
const LOCAL_DATE = /^(\d\d?[./-]\d\d?[./-]\d{2,4}|\d{4}[./]\d\d?[./]\d\d?)\b/;
const BEGINS_WITH_DAY = /^\d{4}-\d\d-\d\d/;

export const TIMESTAMP_HINT =
  "Write 2024-03-31 for the midnight that begins that day, or 2024-03-31 14:30. Times are in UTC unless they end in an offset such as +02:00.";

const sampledValues = ({ fields }: Subject, path: string) => fields.find((field) => field.path === path)?.values ?? [];

/** Tells whether a value spells a date in a form that the server takes for plain text. */
const isTextDate = (value: Json | undefined) =>
  typeof value === "string" && BEGINS_WITH_DAY.test(value) && !isTimestamp(value);

/** Tells whether the newest documents have timestamps in a field, and no dates in another form. */
export function holdsTimestamps(subject: Subject, path: string): boolean {
  const values = sampledValues(subject, path);
  return path === "@last-modified" || (values.some(isTimestamp) && !values.some(isTextDate));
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
  const meansDate = isRange || (/^\d/.test(value) && !sampledValues(subject, path).includes(value));
  if (!meansDate) return filter; // such as "" or "n/a"
  throw new Error(
    `${path} holds timestamps, and '${value}' is not one. For a month or a year, choose "is in the period".`,
  );
}

/** Returns a warning if a range may compare some dates as text and others as points in time. */
export function mixedTimesCaveat(subject: Subject, [path, operator, bound]: Filter): string | undefined {
  if (operator !== "during" && !RANGES.includes(operator)) return undefined;
  const values = sampledValues(subject, path);
  const mayBeOtherDate = (value: Json) => typeof value === "string" && /\d/.test(value) && !isTimestamp(value);
  const isMixed = values.some(isTimestamp) && values.some(mayBeOtherDate);
  const hasDoubtfulBound = operator !== "during" && isTextDate(bound) && !values.some(isTextDate);
  const hasLocalDates = [bound, ...values].some((value) => typeof value === "string" && LOCAL_DATE.test(value));
  if (!isMixed && !hasDoubtfulBound && !hasLocalDates) return undefined;
  return `The filter on ${path} may miss documents or include wrong ones. Only ISO forms such as 2024-03-31 and 2024-03-31T14:30:00Z are timestamps; other dates are text.`;
}
