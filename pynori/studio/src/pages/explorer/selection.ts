// What the user has asked of a collection (filters, search, order and limit), and how that is kept in the URL.
import { isNumber, type Json, parse, stringify } from "../../json";

/** The comparisons of a filter, each with its words. */
export const OPERATORS = {
  "=": "is",
  "!=": "is not",
  ">": "is greater than",
  ">=": "is at least",
  "<": "is less than",
  "<=": "is at most",
  starts: "starts with",
  words: "contains the words",
  during: "is in the period",
  missing: "is missing",
  exists: "is present",
} as const;

export type Operator = keyof typeof OPERATORS;

/** A condition on the field at `path`. The value of `during` is a year, a month or a day, such as "2024-03". */
export type Filter = [path: string, operator: Operator, value?: Json];

export interface Selection {
  filters: Filter[];
  search: string;
  order?: { path: string; isDescending: boolean };
  limit?: number;
}

/** The arguments of the URL that hold a selection. */
export const SELECTION_ARGUMENTS = ["filter", "search", "sort", "order", "limit"];
export const EVERYTHING: Selection = { filters: [], search: "", order: undefined, limit: undefined };

const PERIOD = /^(?!0000)\d{4}(-(0[1-9]|1[0-2])(-(0[1-9]|[12]\d|3[01]))?)?$/;
const LIMIT = /^[1-9]\d{0,8}$/;

export const takesValue = (operator: Operator) => operator !== "missing" && operator !== "exists";

/** Tells whether a query can name a field. RQL has no empty name. */
export const isQueryable = (path: string) => path !== "" && path !== "@content";

/** Returns the words of a search, without the characters that have a meaning in the server's `search()`. */
export const wordsOf = (text: string) => text.split(/[\s"*?\\]+/).filter((word) => /[\p{L}\p{Nd}]/u.test(word));

function isPeriod(value: Json | undefined): boolean {
  if (typeof value !== "string" || !PERIOD.test(value)) return false;
  return new Date(value).toISOString().startsWith(value); // February 30 would become a day in March
}

/** Says what is wrong with a filter, or returns undefined if it is valid. */
export function problemOf([path, operator, value]: Filter): string | undefined {
  if (typeof path !== "string" || !isQueryable(path)) return "A filter needs a field.";
  if (!Object.hasOwn(OPERATORS, operator)) return `A filter has the unknown comparison ${operator}.`;
  if (!takesValue(operator)) return undefined;
  const isString = typeof value === "string";
  if (operator === "during") return isPeriod(value) ? undefined : "A period is written as 2024, 2024-03 or 2024-03-31.";
  if (operator === "words") return isString && wordsOf(value).length ? undefined : "Enter at least one word.";
  if (operator === "starts") return isString && value ? undefined : "Enter the beginning of a string.";
  if (isString || isNumber(value)) return undefined;
  if (operator !== "=" && operator !== "!=") return "Only numbers, strings and timestamps have an order.";
  return value === null || typeof value === "boolean" ? undefined : "A filter cannot compare an object or an array.";
}

function readFilters(text: string): Filter[] {
  let filters: unknown;
  try {
    filters = parse(text);
  } catch {
    throw new Error("Its filters are not valid JSON. The address may be cut off.");
  }
  if (!Array.isArray(filters) || !filters.every(Array.isArray)) throw new Error("Its filters are not a list.");
  const problem = (filters as Filter[]).map(problemOf).find(Boolean);
  if (problem) throw new Error(problem);
  return filters as Filter[];
}

/** Reads a selection from the arguments of a URL. It throws an Error if they are invalid. */
export function readSelection(given: Record<string, string | undefined>): Selection {
  if (given.limit && !LIMIT.test(given.limit)) throw new Error(`Its limit is not a positive number: ${given.limit}`);
  return {
    filters: readFilters(given.filter || "[]"),
    search: given.search ?? "",
    order: given.sort ? { path: given.sort, isDescending: given.order === "desc" } : undefined,
    limit: given.limit ? Number(given.limit) : undefined,
  };
}

/** Returns the arguments of the URL for a selection. */
export const argumentsOf = ({ filters, search, order, limit }: Selection) => ({
  filter: filters.length ? stringify(filters as Json) : "",
  search,
  sort: order?.path,
  order: order?.isDescending ? "desc" : "",
  limit: limit?.toString(),
});

/** Adds a filter, unless it is there already. */
export function withFilter(filters: Filter[], filter: Filter): Filter[] {
  const isThere = filters.some((other) => stringify(other as Json) === stringify(filter as Json));
  return isThere ? filters : [...filters, filter];
}

export const hasConditions = ({ filters, search }: Selection) => filters.length > 0 || search !== "";

/** Tells whether the documents come from an index, as opposed to the list of the newest ones. */
export const needsQuery = (selection: Selection) => hasConditions(selection) || selection.order !== undefined;

/** Writes a year, a month or a day in words, as in "March 2024". */
export function periodName(period: string): string {
  const [year, month, day] = period.split("-");
  if (!month) return year;
  const monthName = new Date(2000, Number(month) - 1).toLocaleString("en", { month: "long" });
  return day ? `${Number(day)} ${monthName} ${year}` : `${monthName} ${year}`;
}
