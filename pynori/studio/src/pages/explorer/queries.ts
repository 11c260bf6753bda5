// Writes the RQL for a selection. A filter means what its chip says: strings are compared with their case, and 1 is not
// "1", although a plain comparison in RQL ignores both differences.

import { type FieldSummary, fieldsOf, isTimestamp } from "../../fields";
import { queryOf, quoted } from "../../format";
import { type Json, type JsonObject, metadata, stringify } from "../../json";
import { type Filter, isQueryable, type Selection, wordsOf } from "./selection";
import { isStopWord, mayBeginToken, tokensOf } from "./tokens";
import { NUMBER } from "./values";

const SEARCHED_FIELDS_MAX = 24;
const ID_PREFIXES_MAX = 8;
const ID_SIZE_BYTES_MAX = 512;
const PREPARED_FIELDS_MAX = 16;
const PREPARED_LENGTH_MAX = 100; // characters; longer strings are seldom sorted or compared as a whole

const PLAIN_PATH = /^[A-Za-z_]\w*(\[\])*(\.[A-Za-z_]\w*(\[\])*)*$/;
const KEYWORDS =
  /^(all|and|as|asc|between|by|desc|distinct|false|filter|from|group|in|include|limit|load|not|null|offset|or|order|select|true|update|where)$/i;
const METADATA_FIELDS = new Map([
  ["@id", "id()"],
  ["@collection", "@metadata.@collection"],
  ["@last-modified", "@metadata.@last-modified"],
]);

/** The collection that is explored, with what its newest documents tell about it. */
export interface Subject {
  collection?: string;
  fields: FieldSummary[];
  /** The names of the top-level fields. One with a dot is told from a nested field by quotes. */
  names: Set<string>;
  /** What the ids have up to their first slash, such as orders/, in lower case. */
  idPrefixes: string[];
}

/** Tells whether RQL can name a member. It has no empty name, takes [] or [0] for the way into an array, and id() for the id. */
export const isNameable = (name: string) =>
  !name.split(".").includes("") && !/\[\d*\](\.|$)/.test(name) && name.toLowerCase() !== "id()";

/** Tells whether a column can be filtered and sorted. */
export const canQuery = ({ names }: Pick<Subject, "names">, path: string) =>
  isQueryable(path) && (!names.has(path) || isNameable(path));

export function subjectOf(collection: string | undefined, sample: JsonObject[]): Subject {
  const names = new Set(sample.flatMap(Object.keys));
  const prefixes = sample.flatMap(
    (document) =>
      metadata(document, "@id")
        .toLowerCase()
        .match(/^[^/]*\//) ?? [],
  );
  const idPrefixes = [...new Set(prefixes)].slice(0, ID_PREFIXES_MAX);
  return {
    collection,
    names,
    idPrefixes,
    fields: fieldsOf(sample).filter((field) => canQuery({ names }, field.path)),
  };
}

/** Writes a string for RQL, with escapes for the characters that an editor would not show or keep. */
const stringLiteral = (text: string) =>
  quoted(text).replace(
    /[\p{Cc}\u2028\u2029]/gu,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );

export const literal = (value: Json) => (typeof value === "string" ? stringLiteral(value) : stringify(value));

function fieldOf({ names }: Subject, path: string): string {
  const isPlain = PLAIN_PATH.test(path) && !KEYWORDS.test(path) && !(path.includes(".") && names.has(path));
  return METADATA_FIELDS.get(path) ?? (isPlain ? path : stringLiteral(path));
}

function equality(field: string, value: Json): string {
  if (field === "id()") return `id() = ${literal(value)}`;
  // `= true` would also find 'true'.
  if (typeof value === "boolean") return `${field} between ${value} and ${value}`;
  if (typeof value !== "string" || isTimestamp(value)) return `${field} = ${literal(value)}`;
  const same = `exact(${field} = ${literal(value)})`;
  // A string also finds the number or the boolean that it spells.
  if (NUMBER.test(value) && Number.isFinite(Number(value))) return `${same} and not ${field} = ${value}`;
  if (/^(true|false)$/i.test(value)) return `${same} and not ${field} between false and true`;
  return same;
}

/** Restricts a comparison with a string to strings. The server would compare numbers and booleans by their spelling. */
const ofStrings = (field: string, condition: string) =>
  field === "id()" ? condition : `${condition} and not (${field} >= -1e308 or ${field} between false and true)`;

function startsWith(field: string, prefix: string): string {
  const condition = `startsWith(${field}, ${literal(prefix)})`;
  const mayBeginOtherType =
    /^[-\d]/.test(prefix) || ["true", "false"].some((word) => word.startsWith(prefix.toLowerCase()));
  return mayBeginOtherType ? ofStrings(field, condition) : condition;
}

/** Writes one range, and not two comparisons, which different items of an array could fulfil. */
function during(field: string, period: string): string {
  const [year, month, day] = period.split("-");
  const lastMonth = month ?? "12";
  const lastDay = day ?? new Date(Date.UTC(2000 + (Number(year) % 400), Number(lastMonth), 0)).getUTCDate();
  return `${field} between '${year}-${month ?? "01"}-${day ?? "01"}' and '${year}-${lastMonth}-${lastDay}T23:59:59.9999999'`;
}

/** Returns the words of a search, and the parts of words such as not_paid, that no index holds. */
export const ignoredWordsOf = (text: string) =>
  wordsOf(text)
    .flatMap(tokensOf)
    .map((token) => token.text)
    .filter(isStopWord);

const hasIndexedToken = (word: string) => tokensOf(word).some((token) => !isStopWord(token.text));

const ACRONYM = /^(\p{L}\.)+\p{L}?$/u; // the index has U.S.A. without its dots
const JOINED_LETTERS = /^(.*\p{L})[&@'’](\p{L}+)$/u;
const TOKEN_STARTS_MAX = 6; // the last ones of a word, since each makes the query longer

/** Writes the terms for a token that begins with this text. */
const beginningOf = (text: string) => (ACRONYM.test(text) ? `${text}* ${text.replaceAll(".", "")}*` : `${text}*`);

/**
 * Returns conditions, of which one holds if a field has the word, or with the `ending` "*" a word that begins with it.
 *
 * The index splits order_shipped, but not order_shipped2, so the rest of a word may join its last tokens into one.
 * Each of them is tried as the start of the last token. The server splits what is before it, like every quoted term.
 */
function waysToFind(field: string, word: string, ending: string): string[] {
  const searchFor = (term: string) => `search(${field}, ${literal(term)})`;
  if (/^[a-z\d]+$/i.test(word)) return [searchFor(word + ending)];
  if (!ending) return [searchFor(`"${word}"`)];
  const tokens = tokensOf(word);
  const lastTokens = tokens.filter(({ start }) => start > 0 && mayBeginToken(word.slice(start)));
  const byLastToken = lastTokens.slice(-TOKEN_STARTS_MAX).map(({ start }) => {
    const last = searchFor(beginningOf(word.slice(start)));
    const needsBefore = tokens.some((token) => token.start < start && !isStopWord(token.text));
    return needsBefore ? `(${searchFor(`"${word.slice(0, start)}"`)} and ${last})` : last;
  });
  // A digit after root@web would make two tokens of it.
  const [, left, right] = JOINED_LETTERS.exec(word) ?? [];
  if (left && hasIndexedToken(left))
    byLastToken.push(`(${searchFor(`"${left}"`)} and ${searchFor(beginningOf(right))})`);
  return [searchFor(`${beginningOf(word)} "${word}"`), ...byLastToken];
}

/** Requires each word of the text in one of the fields. With the `ending` "*", the beginning of a word is enough. */
function search(fields: string[], text: string, ending: string): string {
  const significant = wordsOf(text).filter(hasIndexedToken);
  const words = significant.length ? significant : wordsOf(text);
  if (!words.length || !fields.length) return "false";
  const conditions = words.map((word) => {
    const alternatives = fields.flatMap((field) => waysToFind(field, word, ending));
    return alternatives.length > 1 ? `(${alternatives.join(" or ")})` : alternatives[0];
  });
  return conditions.join(" and ");
}

function conditionOf(subject: Subject, [path, operator, value = null]: Filter): string {
  const field = fieldOf(subject, path);
  if (operator === "missing") return `not exists(${field})`;
  if (operator === "exists") return `exists(${field})`;
  if (operator === "=") return equality(field, value);
  if (operator === "!=") return `not (${equality(field, value)})`;
  if (operator === "starts") return startsWith(field, `${value}`);
  if (operator === "words") return search([field], `${value}`, "");
  if (operator === "during") return during(field, `${value}`);
  const comparison = `${field} ${operator} ${literal(value)}`;
  return typeof value === "string" && !isTimestamp(value) ? ofStrings(field, comparison) : comparison;
}

const depthOf = (path: string) => path.split(/\.|\[\]/).length;

/** Returns the fields that hold plain values, the outermost first. */
const leavesOf = ({ fields }: Subject) =>
  fields.filter((field) => field.values.length > 0).toSorted((one, other) => depthOf(one.path) - depthOf(other.path));

/** Returns the paths of the fields that a text search reads. */
export const searchedPaths = (subject: Subject) =>
  leavesOf(subject)
    .filter((field) => field.types.has("string"))
    .slice(0, SEARCHED_FIELDS_MAX)
    .map((field) => field.path);

/** Returns the conditions for ids that begin with a text, either as a whole or after their prefix. */
function idSearches({ idPrefixes }: Subject, text: string): string[] {
  const beginnings = idPrefixes.map((prefix) => prefix + text);
  // A search for "pro" does not mean every document whose id begins with products/.
  const isWithinPrefix = idPrefixes.some((prefix) => prefix.slice(0, -1).startsWith(text.toLowerCase()));
  const fitsId = (beginning: string) => new TextEncoder().encode(beginning).length <= ID_SIZE_BYTES_MAX;
  return (isWithinPrefix ? beginnings : [text, ...beginnings])
    .filter(fitsId)
    .map((beginning) => `startsWith(id(), ${literal(beginning)})`);
}

function conditionsOf(subject: Subject, selection: Selection): string[] {
  const conditions = selection.filters.map((filter) => conditionOf(subject, filter));
  if (!selection.search) return conditions;
  const fields = searchedPaths(subject).map((path) => fieldOf(subject, path));
  const words = search(fields, selection.search, "*");
  const inFields = `unaccented(${words})`;
  return [...conditions, `(${[inFields, ...idSearches(subject, selection.search)].join(" or ")})`];
}

function whereOf(subject: Subject, selection: Selection): string {
  const conditions = conditionsOf(subject, selection);
  return conditions.length ? ` where ${conditions.join(" and ")}` : "";
}

/** Writes the query for a selection, without its limit. Missing values and null come last in both directions. */
export function unlimitedQuery(subject: Subject, selection: Selection): string {
  const { order } = selection;
  const start = queryOf(subject.collection) + whereOf(subject, selection);
  if (!order) return start;
  const hasStrings = subject.fields.some(({ path, types }) => path === order.path && types.has("string"));
  const key = fieldOf(subject, order.path) + (hasStrings ? " as unaccented" : "");
  if (order.isDescending) return `${start} order by ${key} desc`;
  return `${start} order by ${key}${order.path === "@id" ? "" : " nulls last"}`;
}

/** Writes the query that gives the documents on the screen, unless they are the first ones of a plain listing. */
export const wholeQuery = (subject: Subject, selection: Selection) =>
  unlimitedQuery(subject, selection) + (selection.limit ? ` limit ${selection.limit}` : "");

/** Writes the query for the first documents of a listing. No order in RQL is the same as that of a listing. */
export const queryByIds = ({ collection }: Subject, ids: string[]) =>
  `${queryOf(collection)} where id() in (${ids.map(literal).join(", ")})`;

/** Writes the query that selects one field of all documents that pass the filters, for `queries/values`. */
export function valuesQuery(subject: Subject, selection: Selection, path: string): string {
  // With an alias, a missing field is left out instead of becoming null.
  let alias = "doc";
  const paths = [...subject.names, ...selection.filters.map(([filtered]) => filtered)];
  while (paths.some((other) => other.startsWith(alias))) alias += "_";
  const value = `${alias}.${fieldOf(subject, path)}`;
  return `${queryOf(subject.collection)} as ${alias}${whereOf(subject, selection)} select ${value} as Value`;
}

/** Returns the fields that a new index gets in advance, so that the next filters and orders need no further index. */
export function preparedFields(subject: Subject): FieldSummary[] {
  if (!subject.collection) return []; // the documents of several collections share few fields
  const isShort = (value: Json) => typeof value !== "string" || value.length <= PREPARED_LENGTH_MAX;
  return leavesOf(subject)
    .filter((field) => !field.path.includes("[]") && field.values.every(isShort))
    .slice(0, PREPARED_FIELDS_MAX);
}

/** Writes a query whose only purpose is that the server creates the index for a selection and the prepared fields. */
export function indexingQuery(subject: Subject, selection: Selection): string {
  const conditions = conditionsOf(subject, selection);
  conditions.push(`exists(${fieldOf(subject, selection.order?.path ?? "@id")})`);
  for (const { path, types } of preparedFields(subject)) {
    const exists = `exists(${fieldOf(subject, path)})`;
    conditions.push(types.has("string") ? `${exists} and exact(${exists})` : exists);
  }
  return `${queryOf(subject.collection)} where ${conditions.join(" and ")} limit 0`;
}
