// Tests of JSON values that keep their digits, and of the fields and table cells that are made from them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fieldsOf } from "../src/fields";
import {
  ExactNumber,
  type Json,
  type JsonObject,
  member,
  parse,
  parseStatistics,
  stringify,
  valueAt,
} from "../src/json";
import { columnsOf, textOf } from "../src/parts/columns";

test("numbers keep their digits through parsing and writing", () => {
  const text = '{"a": [9007199254740993, -9223372036854775808, 1.10, 1e400, -0, 0.1000000000000000000001, 7]}';
  assert.equal(stringify(parse(text) as Json), text);
});

test("statistics stay plain numbers, except for integers that a double would round", () => {
  assert.deepEqual(parseStatistics("[1.10, 9007199254740991, 9007199254740993]"), [
    1.1,
    9007199254740991,
    new ExactNumber("9007199254740993"),
  ]);
});

test("names that JavaScript objects inherit are ordinary fields", () => {
  const text = '{"__proto__": {"a": 1}, "é\\"😀": null}';
  assert.equal(stringify(parse(text) as Json), text);
  assert.equal(member({}, "constructor"), undefined);
});

test("indented JSON keeps an array of numbers on one line", () => {
  assert.equal(
    stringify({ a: [1, 2], b: ["x"], c: {} }, ""),
    '{\n  "a": [1, 2],\n  "b": [\n    "x"\n  ],\n  "c": {}\n}',
  );
});

test("a path leads through objects and arrays", () => {
  const order: Json = { To: { City: "Oslo" }, Lines: [{ Product: "tea" }, {}] };
  assert.equal(valueAt(order, "To.City"), "Oslo");
  assert.deepEqual(valueAt(order, "Lines[].Product"), ["tea", null]);
  assert.deepEqual(valueAt(order, "Lines[]"), order.Lines);
  assert.equal(valueAt(order, "To.City.Zip"), undefined);
});

test("each field that is listed has a value, also below a name with a dot", () => {
  const document: JsonObject = { a: { x: 0 }, "a.b": { c: 1 }, "d.e": [{ f: 2 }], "@metadata": { "@id": "x" } };
  const paths = fieldsOf([document]).map((field) => field.path);
  assert.deepEqual(paths, ["a", "a.x", "a.b", "a.b.c", "d.e", "d.e[]", "d.e[].f"]);
  for (const path of paths) assert.notEqual(valueAt(document, path), undefined, path);
});

test("the types of a field are counted", () => {
  const [field] = fieldsOf([{ a: 1 }, { a: new ExactNumber("1.0") }, { a: "2024-01-01T00:00:00" }, { a: null }, {}]);
  assert.deepEqual(Object.fromEntries(field.types), { number: 2, timestamp: 1, null: 1 });
  assert.equal(field.holders.size, 4);
});

test("a table has a column for each field, and one for the collection if the rows have several", () => {
  const row = (collection: string, fields: JsonObject) => ({
    ...fields,
    "@metadata": { "@id": "x", "@collection": collection },
  });
  const titles = (...rows: JsonObject[]) => columnsOf(rows).map((column) => column.title);
  assert.deepEqual(titles(row("A", { a: 1 }), row("A", { b: 1 })), ["@id", "a", "b"]);
  assert.deepEqual(titles(row("A", { a: 1 }), row("B", {})), ["@id", "@collection", "a"]);
});

test("a cell has one line, and a long one is cut between characters", () => {
  assert.equal(textOf("a\r\nb"), String.raw`"a\r\nb"`);
  assert.equal(textOf(`a${"😀".repeat(200)}`), `a${"😀".repeat(149)}…`);
});
