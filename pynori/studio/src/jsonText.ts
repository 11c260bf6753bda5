// JSON as text. An editor works on this, so that digits, escapes and the order of members stay as they are stored.

/** An error at some characters of a text. */
export interface Mark {
  from: number;
  to?: number;
  message: string;
}

export function jsonProblem(text: string): Mark | undefined {
  try {
    JSON.parse(text);
  } catch (error) {
    const { message } = error as Error;
    return { from: faultOf(text), message };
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

/** Calls `visit` for each token, until it returns true. */
function scan(text: string, visit: (token: string, start: number) => boolean | void): void {
  for (let start = 0; start < text.length; ) {
    if (" \t\r\n".includes(text[start])) start++;
    else {
      const end = tokenEnd(text, start);
      if (visit(text.slice(start, end), start)) return;
      start = end;
    }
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
function faultOf(text: string): number {
  const closers: string[] = [];
  let [fault, last, wanted] = [text.length, "", "value"];
  scan(text, (token, start) => {
    const closes = token === closers.at(-1) && (wanted === "," || last === "{" || last === "[");
    last = token;
    if (closes) [wanted] = [",", closers.pop()];
    else if (wanted === "value" && (token === "{" || token === "[")) {
      closers.push(token === "{" ? "}" : "]");
      wanted = token === "{" ? "name" : "value";
    } else if (wanted === "value" && isScalar(token)) wanted = ",";
    else if (wanted === "name" && token[0] === '"' && isScalar(token)) wanted = ":";
    else if (wanted === token && closers.length) wanted = token === "," && closers.at(-1) === "}" ? "name" : "value";
    else return (fault = start) >= 0;
  });
  return fault;
}

/** Valid JSON with a line for each member and item. */
export function pretty(text: string): string {
  const parts: string[] = [];
  let [depth, isOpened] = [0, false];
  const line = () => `\n${"  ".repeat(depth)}`;
  scan(text, (token) => {
    const closes = token === "}" || token === "]";
    if (closes) depth--;
    if (closes !== isOpened) parts.push(line());
    parts.push(token === "," ? `,${line()}` : token === ":" ? ": " : token);
    isOpened = token === "{" || token === "[";
    if (isOpened) depth++;
  });
  return parts.join("");
}

/** The texts directly within a valid array or object; in an object, names and values take turns. */
export function itemsOf(text: string): string[] {
  const items: string[] = [];
  let [depth, from] = [0, 0];
  scan(text, (token, start) => {
    if (token === "{" || token === "[") {
      if (++depth === 1) from = start + 1;
    } else if (token === "}" || token === "]" ? --depth === 0 : depth === 1 && (token === "," || token === ":")) {
      items.push(text.slice(from, start).trim());
      from = start + 1;
    }
  });
  return items.filter(Boolean);
}

/** The members of a valid object, each value as its text. */
export function membersOf(text = "{}"): Map<string, string> {
  const items = itemsOf(text);
  return new Map(
    items.flatMap((each, index) => (index % 2 ? [] : [[JSON.parse(each), items[index + 1]] as [string, string]])),
  );
}

export const objectOf = (members: Iterable<[string, string]>) =>
  `{${[...members].map(([name, text]) => `${JSON.stringify(name)}:${text}`).join(",")}}`;
