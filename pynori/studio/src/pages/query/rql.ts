// What the query page needs to know of a query's text. The server alone parses it.
import type { Mark } from "../../jsonText";

const LITERAL = /'(?:[^'\\]|\\.)*'?|"(?:[^"\\]|\\.)*"?|`(?:[^`\\]|\\.)*`?|\/\/[^\n]*|\/\*.*?\*\//gs;
const SOURCE = /^from\s+(index\s+)?(?:'((?:[^'\\]|\\.)*)'|"([^"]*)"|([^\s(]+))(?:\s+(?:as\s+)?(\w+))?/i;
const CLAUSES = /^(where|group|order|load|select|include|limit|offset|update|filter)$/i;

/** The query with spaces in the place of its strings, its comments and all that is within brackets. */
function outline(query: string): string {
  let depth = 0;
  return query
    .replace(LITERAL, (each) => " ".repeat(each.length))
    .replace(/[^]/g, (each) =>
      ("({".includes(each) ? depth++ : ")}".includes(each) ? --depth : depth) > 0 ? " " : each,
    );
}

export function sourceOf(query: string): { name?: string; isIndex?: boolean; alias?: string } {
  const [, index, single, double, bare, alias] = SOURCE.exec(query.slice(outline(query).search(/\bfrom\b/i))) ?? [];
  return {
    name: single?.replace(/\\(.)/g, "$1") ?? double ?? bare,
    isIndex: Boolean(index),
    alias: alias && !CLAUSES.test(alias) ? alias : undefined,
  };
}

/** Of a patch: the query that finds its documents, and a script that does to one document what the patch would. */
export function patchOf(query: string): { finder: string; script: string } | undefined {
  const shape = outline(query);
  const update = /(?<![.\w])update\s*\{\s*\}/i.exec(shape);
  if (!update) return undefined;
  const end = update.index + update[0].length;
  const { alias } = sourceOf(query);
  const load = /\bload\s[^]*/i.exec(shape.slice(0, update.index));
  const loads = [...(load?.[0] ?? "").matchAll(/([\w.[\]]+)\s+as\s+(\w+)/gi)].map(
    ([, path, name]) => `var ${name} = load(${path.replace(/\[\]$/, "")}); `,
  );
  const functions = query.slice(0, shape.search(/\bfrom\b/i)).replace(/\bdeclare\s+(?=function\b)/gi, "");
  return {
    finder: query.slice(0, load?.index ?? update.index) + query.slice(end),
    script: `${alias ? `var ${alias} = this; ` : ""}${loads.join("")}${query.slice(shape.indexOf("{", update.index) + 1, end - 1)}\n${functions}`,
  };
}

/** Whether its results are not simply the documents that it finds. */
export const isReshaped = (query: string) => /\b(select|group\s+by)\b/i.test(outline(query));

/** Whether it may return fewer documents than the server counts as found. */
export const isNarrowed = (query: string) => /\b(limit|offset|filter)\b/i.test(outline(query));

/** An export has only results, and refuses a query with includes. */
export function withoutIncludes(query: string): string {
  const found = /(?<![.\w])include\s[^]*?(?=\b(limit|offset|filter_limit)\b|$)/i.exec(outline(query));
  return found ? query.slice(0, found.index) + query.slice(found.index + found[0].length) : query;
}

/** The query as a patch that does nothing yet. */
export function withUpdate(given: string): string {
  const query = withoutIncludes(given);
  const end = outline(query).search(/\b(limit|offset)\b|$/i);
  return `${query.slice(0, end).trimEnd()}\nupdate {\n  // For example: ${sourceOf(query).alias ?? "this"}.Seen = true\n}\n${query.slice(end)}`.trimEnd();
}

export function withTimings(query: string): string {
  const shape = outline(query);
  const include = /\binclude\b/i.exec(shape);
  if (/\btimings\s*\(/i.test(shape)) return query;
  return include
    ? `${query.slice(0, include.index)}include timings(),${query.slice(include.index + include[0].length)}`
    : `${query}\ninclude timings()`;
}

/** The place that an error of the server names: by its line and column, or else by a name that it quotes. */
export function markOf(query: string, error?: string): Mark | undefined {
  const [, line, column] = /line (\d+), column (\d+)/.exec(error ?? "") ?? [];
  const message = error?.split("\n")[0] ?? "";
  if (line) {
    const lines = query.split("\n");
    const before = [...(lines[Number(line) - 1] ?? "")].slice(0, Number(column) - 1).join(""); // the server counts code points
    const from = lines.slice(0, Number(line) - 1).reduce((sum, each) => sum + each.length + 1, before.length);
    return { from, to: from + (/^[\p{L}\w]+/u.exec(query.slice(from))?.[0].length ?? 1), message };
  }
  for (const [, name] of message.matchAll(/'([^'\n]+)'/g)) {
    const from = query.search(new RegExp(`(?<!\\w)${name.replace(/\W/g, "\\$&")}(?!\\w)`));
    if (from >= 0) return { from, to: from + name.length, message };
  }
}
