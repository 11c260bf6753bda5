// Tests the types that the Studio gives to responses against what a real server has sent. `ci/studio` runs it.
//
// A *site* is a place in the sources that names the type of a response, as `useAnswer<Alerts>(…)` does.
//   record FOLDER             rewrites the sources in FOLDER, so that each site reports the values that it gets
//   responses FOLDER SAMPLES  rewrites them, so that the compiler compares the reported values with their types
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseAst } from "rolldown/parseAst";

/** The functions whose type argument is that of a response, and how to get the response from their result. */
const READERS = {
  ask: "result.value",
  perform: "result.value",
  useAnswer: "result.value",
  useOf: "result.value",
  useReport: "result.value",
  useStoredDefinition: "result.stored?.Definition",
  useTest: "result.answer?.value",
};

/** The components whose type argument is that of a response, and the props that are called with it. */
const CALLBACKS = {
  Action: ["check", "onResult", "onDone"],
  Feed: ["timeOf"],
  Form: ["check", "onResult", "onDone"],
  Operation: ["children"],
};

const DECLARATIONS = `
type Writable<Value> = { -readonly [Name in keyof Value]: Writable<Value[Name]> };
declare function received<const Value>(value: Value): NoInfer<Writable<Value>>;
declare function expected<Value>(value: Value): void;
`;

const RECORDING = `
import { ExactNumber } from "./json";
const reported = new Set();
/** Keeps the shape of a value, and those strings that may be the members of a union. */
function shapeOf(value) {
  if (typeof value === "number" || value instanceof ExactNumber) return 0;
  if (typeof value === "string") return /^[A-Za-z ]{0,20}$/.test(value) ? value : "0";
  if (value === null || typeof value !== "object") return value;
  if (!Array.isArray(value)) return Object.fromEntries(Object.entries(value).map(([name, inner]) => [name, shapeOf(inner)]));
  const items = value.map((item) => JSON.stringify(shapeOf(item)));
  return (items.length > 4 ? [...new Set(items)].slice(0, 20) : items).map((item) => JSON.parse(item));
}
const seen = new WeakSet();
function report(site, value) {
  if (value === undefined || value === null || typeof value !== "object" || value instanceof Blob || seen.has(value)) return;
  seen.add(value);
  const line = JSON.stringify([site, shapeOf(value)]);
  if (!reported.has(line)) window.reportResponse(line);
  reported.add(line);
}
globalThis.recordResult = (site, valueOf, result) => {
  if (result instanceof Promise) result.then((settled) => report(site, valueOf(settled)));
  else report(site, valueOf(result));
  return result;
};
globalThis.recordCalls = (site, callback) => (value, ...more) => {
  report(site, value);
  return callback?.(value, ...more);
};
`;

function* nodesOf(node) {
  if (node?.type) yield node;
  for (const inner of Object.values(node ?? {})) if (typeof inner === "object") yield* nodesOf(inner);
}

/** Yields the sites of one node: the expression to wrap, the type, and the start of the call that records it. */
function* sitesAt(node) {
  const type = (node.openingElement ?? node).typeArguments?.params[0];
  if (!type) return;
  if (node.type === "CallExpression" && Object.hasOwn(READERS, node.callee.name ?? "")) {
    yield { node, type, recorder: (site) => `recordResult(${site}, (result) => ${READERS[node.callee.name]}, ` };
  }
  const names = node.type === "JSXElement" && CALLBACKS[node.openingElement.name.name];
  if (!names) return;
  const given = node.openingElement.attributes.filter((prop) => names.includes(prop.name?.name));
  const containers = names.includes("children") ? node.children : given.map((prop) => prop.value);
  for (const { expression } of containers)
    if (expression) yield { node: expression, type, recorder: (site) => `recordCalls(${site}, ` };
}

/** Puts `before(site)` and a closing parenthesis around each site of a file. Lines keep their numbers. */
function rewrite(folder, file, before) {
  const text = readFileSync(join(folder, file), "utf8");
  const nodes = [...nodesOf(parseAst(text, { lang: file.endsWith("x") ? "tsx" : "ts" }))];
  const parameters = nodes.filter((node) => node.type === "TSTypeParameter").map((node) => node.name.name);
  const insertions = [];
  for (const { node, type, recorder } of nodes.flatMap((inner) => [...sitesAt(inner)])) {
    const typeText = text.slice(type.start, type.end).replaceAll("\n", " ");
    // The callers of a generic function are sites of their own.
    if ([...nodesOf(type)].some((inner) => parameters.includes(inner.typeName?.name))) continue;
    insertions.push(
      [node.start, before({ site: `${file} ${insertions.length / 2}`, typeText, recorder })],
      [node.end, ")"],
    );
  }
  let rewritten = text;
  for (const [position, inserted] of insertions.toSorted(([one], [other]) => other - one))
    rewritten = rewritten.slice(0, position) + inserted + rewritten.slice(position);
  writeFileSync(join(folder, file), rewritten);
}

const [mode, folder, samplesPath] = process.argv.slice(2);
const files = readdirSync(folder, { recursive: true }).filter((file) => /\.tsx?$/.test(file));
if (mode === "record") {
  for (const file of files) rewrite(folder, file, ({ site, recorder }) => recorder(JSON.stringify(site)));
  writeFileSync(join(folder, "recording.js"), RECORDING);
  writeFileSync(join(folder, "main.tsx"), `import "./recording.js";${readFileSync(join(folder, "main.tsx"), "utf8")}`);
} else {
  const samples = readFileSync(samplesPath, "utf8")
    .split("\n")
    .filter(Boolean)
    .map((line) => JSON.parse(line));
  function checksOf({ site, typeText }) {
    const values = samples.filter(([sampled]) => sampled === site).map(([, value]) => JSON.stringify(value));
    return `(${values.map((value) => `expected<${typeText}>(received(${value})), `).join("")}`;
  }
  for (const file of files) rewrite(folder, file, checksOf);
  writeFileSync(join(folder, "checking.d.ts"), DECLARATIONS);
}
