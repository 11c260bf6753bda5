// Checks, indents and splits JSON without parsing its values, so that editing keeps digits, escapes and member order.

/** An error at some characters of a text. */
export interface Mark {
  from: number;
  to?: number;
  message: string;
}

/** Returns the first error of a JSON text, or undefined if it is valid. A repeated name is one, since it loses a value. */
export function jsonProblem(text: string): Mark | undefined {
  try {
    JSON.parse(text);
  } catch (error) {
    const { message } = error as Error;
    return { from: errorPosition(text), message };
  }
  return repeatedName(text);
}

/** Finds the first name that an object of a valid text has twice. */
function repeatedName(text: string): Mark | undefined {
  const openObjects: Set<string>[] = [];
  let previous = { token: "", from: 0 };
  for (const [token, from] of tokensOf(text)) {
    if (token === "{") openObjects.push(new Set());
    if (token === "}") openObjects.pop();
    if (token === ":") {
      const name: string = JSON.parse(previous.token);
      const names = openObjects.at(-1)!;
      if (names.has(name)) {
        const message = `The name ${previous.token} appears twice in one object`;
        return { from: previous.from, to: previous.from + previous.token.length, message };
      }
      names.add(name);
    }
    previous = { token, from };
  }
}

/** Where the token at `start` ends. */
function tokenEnd(text: string, start: number): number {
  let end = start + 1;
  if (text[start] === '"') {
    while (end < text.length && text[end] !== '"') end += text[end] === "\\" ? 2 : 1;
    return end + 1;
  }
  if (!"{}[],:".includes(text[start])) while (end < text.length && !'{}[],:" \t\r\n'.includes(text[end])) end++;
  return end;
}

/** Yields each token of a text with the position at which it starts. */
function* tokensOf(text: string): Generator<[token: string, start: number]> {
  let start = 0;
  while (start < text.length) {
    if (" \t\r\n".includes(text[start])) {
      start++;
      continue;
    }
    const end = tokenEnd(text, start);
    yield [text.slice(start, end), start];
    start = end;
  }
}

function isScalar(token: string): boolean {
  try {
    JSON.parse(token);
    return true;
  } catch {
    return false;
  }
}

/** The position of the first token that JSON does not allow. Browsers do not always tell it. */
function errorPosition(text: string): number {
  const closers: string[] = []; // the brackets that would close the open arrays and objects, innermost last
  let expected = "value";
  let previous = "";
  for (const [token, start] of tokensOf(text)) {
    const mayClose = expected === "," || previous === "{" || previous === "[";
    if (mayClose && token === closers.at(-1)) {
      closers.pop();
      expected = ",";
    } else if (expected === "value" && (token === "{" || token === "[")) {
      closers.push(token === "{" ? "}" : "]");
      expected = token === "{" ? "name" : "value";
    } else if (expected === "value" && isScalar(token)) {
      expected = ",";
    } else if (expected === "name" && token[0] === '"' && isScalar(token)) {
      expected = ":";
    } else if ((token === "," || token === ":") && token === expected && closers.length) {
      expected = token === "," && closers.at(-1) === "}" ? "name" : "value";
    } else {
      return start;
    }
    previous = token;
  }
  return text.length;
}

/** Indents valid JSON, with a line for each member and item. */
export function pretty(text: string): string {
  const parts: string[] = [];
  let depth = 0;
  let followsOpener = false;
  const newLine = () => `\n${"  ".repeat(depth)}`;
  for (const [token] of tokensOf(text)) {
    const closes = token === "}" || token === "]";
    if (closes) depth--;
    const isEmptyContainer = closes && followsOpener;
    if ((closes || followsOpener) && !isEmptyContainer) parts.push(newLine());
    if (token === ",") parts.push(`,${newLine()}`);
    else if (token === ":") parts.push(": ");
    else parts.push(token);
    followsOpener = token === "{" || token === "[";
    if (followsOpener) depth++;
  }
  return parts.join("");
}

/** Returns the texts directly within a valid array or object. In an object, names and values alternate. */
export function itemsOf(text: string): string[] {
  const items: string[] = [];
  let depth = 0;
  let itemStart = 0;
  for (const [token, start] of tokensOf(text)) {
    const opens = token === "{" || token === "[";
    const closes = token === "}" || token === "]";
    if (opens) depth++;
    if (depth === 1 && (closes || token === "," || token === ":")) {
      items.push(text.slice(itemStart, start).trim());
      itemStart = start + 1;
    } else if (depth === 1 && opens) {
      itemStart = start + 1;
    }
    if (closes) depth--;
  }
  return items.filter(Boolean);
}

/** The members of a valid object, each value as its text. */
export function membersOf(text = "{}"): Map<string, string> {
  const items = itemsOf(text);
  return new Map(
    items.flatMap((item, index) => (index % 2 ? [] : [[JSON.parse(item), items[index + 1]] as [string, string]])),
  );
}

/** Writes a JSON object from pairs of a name and the JSON text of its value. It is the reverse of `membersOf`. */
export const objectOf = (members: Iterable<[string, string]>) =>
  `{${[...members].map(([name, text]) => `${JSON.stringify(name)}:${text}`).join(",")}}`;
