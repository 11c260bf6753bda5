// Writes a request as a curl command for a POSIX shell. See request.ts for the characters that it may contain.
import { AUTHORITY, CERTIFICATE, type CopiedRequest, fileNameOf, isSecured, piecesOf, TOKEN_VARIABLE } from "./request";

// A terminal takes lines of at least 1,024 bytes, and the escape of one code point has up to 20.
const PIECE_LENGTH_MAX = 48;
const PLAIN_LINE_LENGTH_MAX = 200; // the escape of a quote has 4 bytes
const ARGUMENT_LENGTH_MAX = 16_000; // Linux allows 128 KB
const UNPRINTABLE = /[^\n -~]+/gu;

const CREDENTIALS = [
  `--cert "\${${CERTIFICATE.variable}:-${CERTIFICATE.otherwise}}"`,
  `--cacert "\${${AUTHORITY.variable}:-${AUTHORITY.otherwise}}"`,
];
// A proxy usually has a public certificate, so the authority is optional. zsh would not split one expansion into two words.
const TOKEN_CREDENTIALS = [
  `-H "Authorization: Bearer $${TOKEN_VARIABLE}"`,
  `\${${AUTHORITY.variable}:+--cacert} \${${AUTHORITY.variable}:+"$${AUTHORITY.variable}"}`,
];

/** Escapes a text for use between single quotes. Bash would take a line that begins with ^ for a history substitution. */
const withinQuotes = (text: string) => text.replaceAll("'", "'\\''").replace(/^\^/gm, "''^");

const singleQuoted = (text: string) => `'${withinQuotes(text)}'`;

const isPrintable = (text: string) => text.search(UNPRINTABLE) < 0;

/** Writes a text as an argument of `printf %b`, with an octal escape for each byte that is not printable. */
function printfArgument(text: string): string {
  const octal = (byte: number) => `\\0${byte.toString(8).padStart(3, "0")}`;
  const escapeBytes = (run: string) => Array.from(new TextEncoder().encode(run), octal).join("");
  return singleQuoted(text.replaceAll("\\", "\\\\").replace(UNPRINTABLE, escapeBytes));
}

/** Quotes a text without NUL so that the shell reads it as one word. */
export function shellWord(text: string): string {
  const printable = isPrintable(text);
  const pieces = piecesOf(text, printable ? PLAIN_LINE_LENGTH_MAX : PIECE_LENGTH_MAX);
  if (printable) {
    const continued = (piece: string, index: number) =>
      withinQuotes(piece) + (piece.endsWith("\n") || index === pieces.length - 1 ? "" : "'\\\n'");
    return `'${pieces.map(continued).join("")}'`;
  }
  // A command substitution drops the line feeds at its end, so those stay outside.
  const substituted = (piece: string) =>
    `"$(printf %b ${printfArgument(piece.replace(/\n$/, ""))})"${piece.endsWith("\n") ? "'\n'" : ""}`;
  return pieces.map(substituted).join("\\\n");
}

/** Rewrites valid JSON with printable ASCII and line feeds alone. It returns any other text as it is. */
function printableJson(text: string): string {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  // Valid JSON has tabs and carriage returns only between tokens, and the other unprintable characters only in strings.
  const escapeUnit = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(/[\t\r]/g, " ").replace(/[^\n -~]/g, escapeUnit);
}

/** Writes the command that prints a text. `printf` is built into the shell, so its arguments may have any length. */
function printing(text: string): string {
  const pieces = piecesOf(text, isPrintable(text) ? PLAIN_LINE_LENGTH_MAX : PIECE_LENGTH_MAX);
  return ["printf %b", ...pieces.map(printfArgument)].join(" \\\n");
}

function formArguments(form: FormData): string[] {
  return [...form].map(([name, value]) => {
    if (typeof value === "string") return `--form-string ${shellWord(`${name}=${value}`)}`;
    // Without the inner quotes, curl would split the file's name at a comma or a semicolon.
    return `-F ${shellWord(`${name}=@"./${fileNameOf(value).replace(/["\\]/g, "\\$&")}"`)}`;
  });
}

export function asCurl({ method, url, headers = {}, body, output, usesToken }: CopiedRequest): string {
  const lines = [`curl${method === "GET" ? "" : ` -X ${method}`} ${shellWord(url)}`];
  if (isSecured(url)) lines.push(...(usesToken ? TOKEN_CREDENTIALS : CREDENTIALS));
  for (const [name, value] of Object.entries(headers)) lines.push(`-H ${shellWord(`${name}: ${value}`)}`);
  if (output) lines.push(`--fail -o ${shellWord(output)}`);
  let pipe = "";
  if (body instanceof FormData) {
    lines.push(...formArguments(body));
  } else if (body instanceof Blob) {
    lines.push(`--data-binary ${shellWord(`@./${fileNameOf(body)}`)}`);
  } else if (body) {
    const text = "Content-Type" in headers ? body : printableJson(body);
    const fitsAnArgument = isPrintable(text) && text.length <= ARGUMENT_LENGTH_MAX;
    if (!fitsAnArgument) pipe = `${printing(text)} |\n`;
    lines.push(fitsAnArgument ? `--data-raw ${shellWord(text)}` : "--data-binary @-");
  }
  return pipe + lines.join(" \\\n  ");
}
