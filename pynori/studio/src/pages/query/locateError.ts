// Finds the place in an editor's text that an error of the server refers to.
import type { Mark } from "../../jsonText";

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
