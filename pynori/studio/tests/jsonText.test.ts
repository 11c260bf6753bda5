// Tests of editing and merging JSON as text, which must keep digits, escapes and the order of members.
import assert from "node:assert/strict";
import { test } from "node:test";
import { itemsOf, jsonProblem, membersOf, pretty } from "../src/jsonText";
import { mergeTexts } from "../src/merging";
import { differences, withValue } from "../src/pages/conflicts/choices";
import { editable, mergeVersions, newIdLike, requireJsonObject } from "../src/pages/documents/stored";

const compact = (text: string) => text.replace(/\s/g, "");

test("indenting gives the layout of JSON.stringify", () => {
  const value = { a: [], b: {}, c: [[1, { d: 'x,"]}\\' }], null], "é:": "😀" };
  assert.equal(pretty(JSON.stringify(value)), JSON.stringify(value, null, 2));
});

test("indenting keeps digits, escapes and the order of numeric names", () => {
  const text = String.raw`{"2":9007199254740993,"1":"\u00e9","0":1.10}`;
  assert.equal(compact(pretty(text)), text);
});

test("items and members are split only at the outer level", () => {
  assert.deepEqual(itemsOf('[ [1,2] , "a,]", {"b":3} ]'), ["[1,2]", '"a,]"', '{"b":3}']);
  assert.deepEqual(itemsOf("[ ]"), []);
  assert.deepEqual(
    [...membersOf(String.raw`{"a\"": {}, "": ""}`)],
    [
      ['a"', "{}"],
      ["", '""'],
    ],
  );
});

test("a syntax error is marked at the first token that is not allowed", () => {
  // The bar shows where the mark belongs.
  for (const marked of [
    '{"a": 1,|}',
    "[1 |2]",
    '{"a" |1}',
    "{|a: 1}",
    "[1|}",
    "[|01]",
    "{} |{}",
    '{"a": [1|',
    "[|value]",
    "{|name: 1}",
  ]) {
    assert.equal(jsonProblem(marked.replace("|", ""))?.from, marked.indexOf("|"), marked);
  }
  assert.equal(jsonProblem('{"a": [1e400]}'), undefined);
});

test("a document must be a valid JSON object", () => {
  assert.throws(() => requireJsonObject('{\n"a": }'), /Line 2 is not valid JSON/);
  assert.throws(() => requireJsonObject("[]"), /must be a JSON object/);
});

test("the editor hides the metadata that the server sets", () => {
  const stored = '{"@metadata":{"@id":"a/1","@collection":"A"},"n":1.0}';
  assert.equal(compact(editable(stored)), '{"n":1.0,"@metadata":{"@collection":"A"}}');
});

test("a clone gets the prefix of its original", () => {
  assert.deepEqual(["users/1-A", "a/b/1", "plain"].map(newIdLike), ["users/", "a/b/", "plain/"]);
});

test("a merge with a base takes the changes of both sides", () => {
  const merge = mergeVersions(
    ['{"a":9007199254740993,"b":1,"c":1}', '{"a":9007199254740992,"b":2}'],
    '{"a":9007199254740992,"b":1,"c":1}',
  );
  assert.equal(compact(merge.text), '{"a":9007199254740993,"b":2,"@metadata":{}}');
  assert.deepEqual(merge.clashes, []);
});

test("a merge without a base unites arrays and reports the clashes", () => {
  const merge = mergeVersions(['{"o":{"n":1},"list":[1,2]}', '{"o":{"n":2},"list":[2,3]}']);
  assert.equal(compact(merge.text), '{"o":{"n":1},"list":[1,2,3],"@metadata":{}}');
  assert.deepEqual(merge.clashes, ["o.n", "list"]);
});

test("versions differ in their values, not in their layout", () => {
  assert.deepEqual(differences(['{"a":{"b":1},"c":[1]}', '{"c": [ 1 ], "a": {}}']), [
    { path: ["a", "b"], values: ["1", undefined] },
  ]);
});

test("choosing a value sets or removes one nested field", () => {
  assert.equal(compact(withValue('{"a":{"b":1},"c":1.0}', ["a", "b"], "2")), '{"a":{"b":2},"c":1.0}');
  assert.equal(compact(withValue('{"a":{"b":1},"c":1.0}', ["a", "b"])), '{"a":{},"c":1.0}');
});

test("united arrays keep repeated items, whichever version is the latest", () => {
  const united = (...versions: string[]) => JSON.parse(mergeTexts(versions).text);
  assert.deepEqual(united("[50]", "[50, 50]"), [50, 50]);
  assert.deepEqual(united("[50, 50]", "[50]"), [50, 50]);
  assert.deepEqual(united("[1, 3, 3]", "[1, 1, 2]", "[2, 2, 3]"), [1, 3, 3, 1, 2, 2]);
});

function mergedArray(base: unknown, ...versions: unknown[]) {
  const texts = versions.map((version) => JSON.stringify({ L: version }));
  const { text, clashes } = mergeTexts(texts, { base: JSON.stringify({ L: base }) });
  return [JSON.parse(text).L, ...clashes];
}
const line = (Product: string, Quantity = 1, Price = 5) => ({ Product, Quantity, Price });
const [a, b, c] = ["a", "b", "c"].map((product) => line(product));

test("a merge with a base keeps changes of different items of an array", () => {
  assert.deepEqual(mergedArray([a, b], [line("a", 2), b], [a, line("b", 3)]), [[line("a", 2), line("b", 3)]]);
  assert.deepEqual(mergedArray([a, b], [b, c], [a, line("b", 3)]), [[line("b", 3), c]]);
  assert.deepEqual(mergedArray([a, b], [line("a", 2), b], [c, a, line("b", 3)]), [[c, line("a", 2), line("b", 3)]]);
  assert.deepEqual(mergedArray([a], [a, b], [a, c]), [[a, b, c]]);
  assert.deepEqual(mergedArray([], ["x"], ["y"]), [["x", "y"]]);
  assert.deepEqual(mergedArray(["x", "y"], ["y", "z"], ["y"]), [["y", "z"]]);
});

test("an array whose items cannot be paired for certain is a clash", () => {
  const noted = { ...a, Note: "for a" };
  const cases = [
    { base: [a, b], one: [line("n"), line("a", 2), b], other: [noted, b] },
    { base: [a, b], one: [line("b", 2)], other: [noted, b] },
    { base: [a], one: [line("z")], other: [line("a", 5)] },
    { base: [a, b], one: [b], other: [noted, b] },
    { base: [a, b], one: [line("a", 2), line("b", 2)], other: [a, c, b] },
    { base: [a, b, c], one: [c, a, b], other: [a, b, line("c", 2)] },
    { base: [a, a], one: [a], other: [a, noted] },
    { base: [a], one: [c, a], other: [a, c] },
    { base: [1, 2], one: [2, 3], other: [1, 9] },
  ];
  for (const { base, one, other } of cases) {
    assert.deepEqual(mergedArray(base, one, other), [one, "L"]);
    assert.deepEqual(mergedArray(base, other, one), [other, "L"]);
  }
});

test("a name that an object has twice is an error", () => {
  assert.equal(jsonProblem('{"a": {"a": 1, "b": ["a", "a"]}, "b": [{"a": 1}, {"a": 2}]}'), undefined);
  assert.equal(jsonProblem('{"a": {"b": 1}, "\\u0061": 2}')?.from, 16);
});
