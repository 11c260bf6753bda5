// Writes a request, or a query, as a Python program. See request.ts for the characters that it may contain.
// No program has an indented block, so it can also be pasted into the interactive interpreter.
import { AUTHORITY, CERTIFICATE, type CopiedRequest, fileNameOf, isSecured, piecesOf, TOKEN_VARIABLE } from "./request";

const PIECE_LENGTH_MAX = 96; // the escape of one code point has up to 10 bytes
const SHORT_ESCAPES: Record<string, string> = { "\n": "\\n", "\t": "\\t", "\r": "\\r", "\\": "\\\\" };
const BOUNDARY = "pynori-form-boundary";
const CERTIFICATE_CONTEXT = [
  `authority = os.environ.get("${AUTHORITY.variable}", "${AUTHORITY.otherwise}")`,
  "context = ssl.create_default_context(cafile=authority)",
  `context.load_cert_chain(os.environ.get("${CERTIFICATE.variable}", "${CERTIFICATE.otherwise}"))`,
];
const TOKEN_CONTEXT = [`context = ssl.create_default_context(cafile=os.environ.get("${AUTHORITY.variable}"))`];
const TOKEN_HEADER = `"Authorization": "Bearer " + os.environ["${TOKEN_VARIABLE}"]`;

function escapeCodePoint(character: string): string {
  const digits = character.codePointAt(0)!.toString(16);
  if (Object.hasOwn(SHORT_ESCAPES, character)) return SHORT_ESCAPES[character];
  return digits.length > 4 ? `\\U${digits.padStart(8, "0")}` : `\\u${digits.padStart(4, "0")}`;
}

function literal(text: string): string {
  const quote = text.includes('"') && !text.includes("'") ? "'" : '"';
  return quote + text.replace(/[^ -[\]-~]/gu, escapeCodePoint).replaceAll(quote, `\\${quote}`) + quote;
}

/** Writes a text as a Python expression: one string literal or, in parentheses, one for each line. */
export function pythonString(text: string): string {
  const literals = piecesOf(text, PIECE_LENGTH_MAX).map(literal);
  return literals.length === 1 ? literals[0] : `(\n    ${literals.join("\n    ")}\n)`;
}

const fileContent = (blob: Blob) => `pathlib.Path(${pythonString(fileNameOf(blob))}).read_bytes()`;

/** Writes the expression for the bytes of a multipart form. */
function formContent(form: FormData): string {
  const quotedName = (name: string) => `"${name.replace(/["\r\n]/g, encodeURIComponent)}"`; // as browsers write it
  const bytes = (text: string) => `${pythonString(text)}.encode()`;
  const parts = [...form].flatMap(([name, value]) => {
    const head = `--${BOUNDARY}\r\nContent-Disposition: form-data; name=${quotedName(name)}`;
    if (typeof value === "string") return [bytes(`${head}\r\n\r\n${value}\r\n`)];
    return [bytes(`${head}; filename=${quotedName(fileNameOf(value))}\r\n\r\n`), fileContent(value), bytes("\r\n")];
  });
  return `b"".join([\n${[...parts, bytes(`--${BOUNDARY}--\r\n`)].join(",\n")},\n])`;
}

function contentOf(body: string | Blob | FormData): string {
  if (body instanceof FormData) return formContent(body);
  return body instanceof Blob ? fileContent(body) : `${pythonString(body)}.encode()`;
}

/** Writes a program that sends the request with the standard library, and prints or saves the response. */
export function asPython({ method, url, headers = {}, body, output, usesToken }: CopiedRequest): string {
  const { hostname, port, pathname, search } = new URL(url);
  const address = `${pythonString(hostname.replace(/[[\]]/g, ""))}, ${port || (isSecured(url) ? 443 : 80)}`;
  const modules = ["http.client"];
  const lines: string[] = [];
  if (isSecured(url)) {
    modules.push("os", "ssl");
    lines.push(...(usesToken ? TOKEN_CONTEXT : CERTIFICATE_CONTEXT));
    lines.push(`connection = http.client.HTTPSConnection(${address}, context=context)`);
  } else {
    lines.push(`connection = http.client.HTTPConnection(${address})`);
  }
  const fields = Object.entries(headers);
  if (body instanceof FormData) fields.push(["Content-Type", `multipart/form-data; boundary=${BOUNDARY}`]);
  const values = [pythonString(method), "path"];
  lines.push(`path = ${pythonString(pathname + search)}`);
  if (body) {
    lines.push(`body = ${contentOf(body)}`);
    values.push("body");
  }
  const entries = fields.map((field) => field.map(pythonString).join(": "));
  if (usesToken && isSecured(url)) entries.push(TOKEN_HEADER);
  if (entries.length) {
    lines.push(`headers = {${entries.join(", ")}}`);
    values.push("headers=headers");
  }
  lines.push(`connection.request(${values.join(", ")})`, "response = connection.getresponse()");
  if (output) {
    lines.push("assert response.status == 200, response.read().decode()");
    lines.push(`pathlib.Path(${pythonString(output)}).write_bytes(response.read())`);
  } else {
    lines.push("print(response.status, response.read().decode())");
  }
  if (output || (body && typeof body !== "string")) modules.push("pathlib");
  return `${modules
    .toSorted()
    .map((name) => `import ${name}\n`)
    .join("")}\n${lines.join("\n")}\n`;
}

/** Writes a program that runs a query through `pynori.open`. `parameters` is the text of a JSON object. */
export function queryProgram(serverUrl: string, database: string, query: string, parameters: string): string {
  const hasParameters = Object.keys(JSON.parse(parameters)).length > 0;
  const lines = [
    ...(hasParameters ? ["import json", ""] : []),
    "import pynori",
    "",
    `db = pynori.open(${pythonString(serverUrl + encodeURIComponent(database))}, create=False)`,
    `query = ${pythonString(query)}`,
    ...(hasParameters ? [`parameters = json.loads(${pythonString(parameters)})`] : []),
    `results = db.query(query${hasParameters ? ", **parameters" : ""})`,
    'print(*results, sep="\\n")',
    "db.close()",
  ];
  return `${lines.join("\n")}\n`;
}
