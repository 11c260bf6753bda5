// Splits a word as the server's standard analyzer does, so that a search for its beginning finds the terms of the index.

/** The words that the analyzer leaves out of an index. */
const STOP_WORDS = new Set(
  (
    "a an and are as at be but by for if in into is it no not of on or such that the their then there these they " +
    "this to was will with"
  ).split(" "),
);

/** A Chinese or Japanese letter, which is a token of its own. */
const IDEOGRAPH = String.raw`(?=\p{L})[\u3040-\u312f\u31f0-\u31ff\u3400-\u4dbf\u4e00-\u9fff\uf900-\ufaff\uff66-\uff9f\u{1aff0}-\u{1b16f}\u{20000}-\u{3ffff}]`;
const LETTER = String.raw`(?:(?!${IDEOGRAPH})[\p{L}\p{Mn}\p{Mc}])`;
const SIGN = String.raw`(?:${LETTER}|\p{Nd})`;
const WORD = `${SIGN}+`;
const WITH_DIGIT = String.raw`(?=${LETTER}*\p{Nd})${WORD}`;
const JOINT = "[-_/.,]";

/** The kinds of tokens. The longest match wins. */
const PATTERNS = [
  IDEOGRAPH,
  String.raw`${WORD}(?:\.${WORD})*`, // a word or a host name
  `${LETTER}+(?:['’]${LETTER}+)+(?!${SIGN})`, // O'Brien
  String.raw`(?:${LETTER}\.){2,}`, // U.S.A.
  `${LETTER}+[&@]${LETTER}+(?!${SIGN})`, // AT&T
  `${WORD}(?:[-_.]${WORD})*@${WORD}(?:[-.]${WORD})+`, // an e-mail address
  // In a number or a code, every other part has a digit.
  `${WORD}(?:${JOINT}${WITH_DIGIT}(?:${JOINT}${WORD}${JOINT}${WITH_DIGIT})*(?:${JOINT}${WORD})?)`,
  `${WITH_DIGIT}(?:${JOINT}${WORD}${JOINT}${WITH_DIGIT})*(?:${JOINT}${WORD})?`,
].map((pattern) => new RegExp(pattern, "uy"));

const MAY_BEGIN_TOKEN = new RegExp(`^(?:${SIGN}|${JOINT}|[&@'’])+$`, "u");

export interface Token {
  text: string;
  start: number;
}

export function tokensOf(word: string): Token[] {
  const tokens: Token[] = [];
  for (let start = 0; start < word.length;) {
    let text = "";
    for (const pattern of PATTERNS) {
      pattern.lastIndex = start;
      const match = pattern.exec(word)?.[0] ?? "";
      if (match.length > text.length) text = match;
    }
    if (text) tokens.push({ text, start });
    start += text.length || 1;
  }
  return tokens;
}

/** Tells whether no index holds a token. The analyzer first removes the ending of "it's" and the dots of "I.T.". */
export function isStopWord(token: string): boolean {
  const term = token.endsWith(".") ? token.replaceAll(".", "") : token.replace(/['’]s$/i, "");
  return STOP_WORDS.has(term.toLowerCase());
}

/** Tells whether a text could be the beginning of a single token, as a-b is of a-b1. */
export const mayBeginToken = (text: string) => MAY_BEGIN_TOKEN.test(text);
