// Finds and rewrites the clauses of a query's text for the query page. Only the server really parses RQL.
import { unquoted } from "../../format";
import type { Mark } from "../../jsonText";

const STRING_OR_COMMENT = /'(?:[^'\\]|\\.)*'?|"(?:[^"\\]|\\.)*"?|`(?:[^`\\]|\\.)*`?|\/\/[^\n]*|\/\*.*?\*\//gs;
const QUOTED_NAME = /'(?:[^'\\]|\\.|'')*'|"(?:[^"\\]|\\.|"")*"/s.source;
/** Matches the `from` clause. Its groups are the word "index", a quoted name, a bare name, and the next word. */
const SOURCE = new RegExp(
  String.raw`^from\s+(index\s+)?(?:(${QUOTED_NAME})|([^\s(]+))(?:\s+(?:as\s+)?([\p{L}\w]+))?`,
  "isu",
);
const CLAUSES = /^(where|group|order|load|select|include|limit|offset|update|filter)$/i;

// Keywords are not reserved: in `where Limit > 3` and `o.Include` they are the names of fields.
const NOT_WITHIN_NAME = String.raw`(?<![\p{L}\w.$@])`;
const NOT_AN_OPERAND = String.raw`(?<!(?:${NOT_WITHIN_NAME}(?:where|and|or|not|by|select|as|from|filter|include|load)|[,=<>])\s*)`;
const INCLUDE = new RegExp(String.raw`${NOT_WITHIN_NAME}include(?<=${NOT_AN_OPERAND}include)(?![\p{L}\w])`, "iu");
const AMOUNT = String.raw`\s+(?:[\d$]|null\b)`;
const PAGING = new RegExp(`${NOT_WITHIN_NAME}(?:limit|offset)${AMOUNT}`, "iu");
const OTHER_CLAUSE = String.raw`${NOT_AN_OPERAND}(?:where|select|load|filter|update|(?:order|group)\s+by)(?![\p{L}\w])`;
const AFTER_INCLUDES = new RegExp(`${NOT_WITHIN_NAME}(?:(?:limit|offset|filter_limit)${AMOUNT}|${OTHER_CLAUSE})`, "iu");

/**
 * Returns a text of the same length as the query, in which keywords can be searched for safely.
 * Strings become runs of quotes. Comments, and everything within brackets, become spaces.
 */
function outline(query: string): string {
  const masked = query.replace(STRING_OR_COMMENT, (match) => (match[0] === "/" ? " " : "'").repeat(match.length));
  let depth = 0;
  return masked.replace(/./gs, (character) => {
    if (")}".includes(character)) depth--;
    const isWithinBrackets = depth > 0;
    if ("({".includes(character)) depth++;
    return isWithinBrackets ? " " : character;
  });
}

/** Returns the position of the first match of a pattern, or the end of the text. */
const positionOf = (pattern: RegExp, text: string) => pattern.exec(text)?.index ?? text.length;

/** Returns the collection or index that a query reads, and its alias. */
export function sourceOf(query: string): { name?: string; isIndex?: boolean; alias?: string } {
  const [, index, inQuotes, bare, alias] = SOURCE.exec(query.slice(outline(query).search(/\bfrom\b/i))) ?? [];
  return {
    name: inQuotes ? unquoted(inQuotes) : bare,
    isIndex: Boolean(index),
    alias: alias && !CLAUSES.test(alias) ? alias : undefined,
  };
}

/** Splits a patch into the query that finds its documents and a script that patches one. Other queries give undefined. */
export function patchOf(query: string): { finder: string; script: string } | undefined {
  const shape = outline(query);
  const update = /(?<![.\w])update\s*\{\s*\}/i.exec(shape);
  if (!update) return undefined;
  const end = update.index + update[0].length;
  const { alias } = sourceOf(query);
  // A patch of one document has no clauses, so the alias, `load` and declared functions become part of the script.
  const load = /\bload\s.*/is.exec(shape.slice(0, update.index));
  const loads = [...(load?.[0] ?? "").matchAll(/([\w.[\]]+)\s+as\s+(\w+)/gi)].map(
    ([, path, name]) => `var ${name} = load(${path.replace(/\[\]$/, "")}); `,
  );
  const functions = query.slice(0, shape.search(/\bfrom\b/i)).replace(/\bdeclare\s+(?=function\b)/gi, "");
  return {
    finder: query.slice(0, load?.index ?? update.index) + query.slice(end),
    script: `${alias ? `var ${alias} = this; ` : ""}${loads.join("")}${query.slice(shape.indexOf("{", update.index) + 1, end - 1)}\n${functions}`,
  };
}

/** Tells whether a query projects or groups, so that its results are not simply the documents that it finds. */
export const isReshaped = (query: string) => /\b(select|group\s+by)\b/i.test(outline(query));

/** Tells whether a query has a limit, offset or filter, so that it may return fewer results than the server counts. */
export const isNarrowed = (query: string) => /\b(limit|offset|filter)\b/i.test(outline(query));

/** Removes the `include` clause. An export has only results, and refuses a query with includes. */
export function withoutIncludes(query: string): string {
  const shape = outline(query);
  const start = positionOf(INCLUDE, shape);
  const end = start + positionOf(AFTER_INCLUDES, shape.slice(start));
  return query.slice(0, start) + query.slice(end);
}

/** Turns a query into a patch with an empty `update` clause for the user to fill in. */
export function withUpdate(given: string): string {
  const query = withoutIncludes(given);
  const end = positionOf(PAGING, outline(query));
  return `${query.slice(0, end).trimEnd()}\nupdate {\n  // For example: ${sourceOf(query).alias ?? "this"}.Seen = true\n}\n${query.slice(end)}`.trimEnd();
}

/** Adds `include timings()` to a query, unless it is there already. */
export function withTimings(query: string): string {
  const shape = outline(query);
  const include = INCLUDE.exec(shape);
  if (/\btimings\s*\(/i.test(shape)) return query;
  return include
    ? `${query.slice(0, include.index)}include timings(),${query.slice(include.index + include[0].length)}`
    : `${query}\ninclude timings()`;
}

/** Finds the part of the text that a server's error refers to: by its line and column, or else by a name it quotes. */
export function locateError(query: string, error?: string): Mark | undefined {
  const [, line, column] = /line (\d+), column (\d+)/.exec(error ?? "") ?? [];
  const message = error?.split("\n")[0] ?? "";
  if (line) {
    const lines = query.split("\n");
    const before = [...(lines[Number(line) - 1] ?? "")].slice(0, Number(column) - 1).join(""); // the server counts code points
    const from = lines
      .slice(0, Number(line) - 1)
      .reduce((sum, earlierLine) => sum + earlierLine.length + 1, before.length);
    return { from, to: from + (/^[\p{L}\w]+/u.exec(query.slice(from))?.[0].length ?? 1), message };
  }
  for (const [, name] of message.matchAll(/'([^'\n]+)'/g)) {
    const from = query.search(new RegExp(`(?<!\\w)${name.replace(/\W/g, "\\$&")}(?!\\w)`));
    if (from >= 0) return { from, to: from + name.length, message };
  }
}
