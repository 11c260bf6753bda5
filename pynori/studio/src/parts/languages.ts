// Syntax highlighting of JSON, JavaScript and RQL for the editor.
import { HighlightStyle, StreamLanguage, type StringStream, syntaxHighlighting } from "@codemirror/language";
import { tags } from "@lezer/highlight";

export type Language = "json" | "javascript" | "rql" | "text";

const JAVASCRIPT =
  "break|case|catch|const|continue|default|delete|do|else|for|function|if|in|let|new|of|return|switch|this|throw|try|typeof|var|while";
const RQL =
  "all|and|as|asc|between|by|declare|desc|distinct|filter|from|group|include|index|limit|load|not|offset|or|order|select|update|where";
const KEYWORDS = {
  json: /^$/,
  text: /^$/,
  javascript: new RegExp(`^(${JAVASCRIPT})$`),
  rql: new RegExp(`^(${JAVASCRIPT}|${RQL})$`),
};

const COLOURS = syntaxHighlighting(
  HighlightStyle.define([
    { tag: tags.keyword, color: "var(--accent)", fontWeight: "600" },
    { tag: tags.string, color: "var(--string)" },
    { tag: [tags.number, tags.atom], color: "var(--literal)" },
    { tag: tags.comment, color: "var(--quiet)" },
  ]),
);

/** Consumes the next token of a line and returns its style, or null for plain text. */
function token(stream: StringStream, state: { isInComment: boolean }, language: Language): string | null {
  if (state.isInComment || stream.match("/*")) {
    state.isInComment = !stream.match(/^.*?\*\//);
    if (state.isInComment) stream.skipToEnd();
    return "comment";
  }
  if (stream.match(/^\/\/.*/)) return "comment";
  const quote = stream.eat(/["'`]/);
  if (quote) {
    for (let next = stream.next(); next && next !== quote; next = stream.next()) if (next === "\\") stream.next();
    return language === "json" && stream.peek() === ":" ? null : "string";
  }
  if (stream.match(/^-?\d[\d.]*(e[-+]?\d+)?/i)) return "number";
  if (stream.match(/^(true|false|null|\$\w+)\b/)) return "atom";
  if (stream.match(/^\.?[\p{L}_@][\p{L}\w]*/u)) return KEYWORDS[language].test(stream.current()) ? "keyword" : null;
  if (!stream.eatSpace()) stream.next();
  return null;
}

export const highlighting = (language: Language) =>
  language === "text"
    ? []
    : [
        StreamLanguage.define({
          startState: () => ({ isInComment: false }),
          token: (stream, state) => token(stream, state, language),
        }),
        COLOURS,
      ];
