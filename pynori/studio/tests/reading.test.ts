// Tests how nested values, the records of migrations and the links of the manual are read.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Json } from "../src/json";
import { hasText } from "../src/names";
import { migrationsOf } from "../src/pages/documents/migrationRecords";
import { anchorOf, resolveLink } from "../src/pages/manual/links";
import { longTextOf, piecesOf } from "../src/parts/readable";

const lineOf = (value: Json) =>
  piecesOf(value)
    .map(([text]) => text)
    .join("");

test("a nested value has quotes only where it could be misread", () => {
  assert.equal(lineOf({ City: "Ulm", Zip: "89073", At: { N: 1 } }), 'City: Ulm, Zip: "89073", At: {N: 1}');
  assert.equal(lineOf(["a, b", "c", []]), '["a, b", c, []]');
  assert.ok(lineOf(Array(100_000).fill(1)).length < 310);
});

test("line breaks are kept, and other invisible characters are shown", () => {
  assert.equal(lineOf("a\r\nb\u200b"), "a ↵ b\\u200b");
  assert.equal(longTextOf("a\r\nb\u200b"), "a\nb\\u200b");
  assert.equal(longTextOf("\n"), '"\\n"');
});

test("a name is found without its accents", () => {
  assert.ok(hasText("José Álvarez", "alvarez") && hasText("Alvarez", "ÁL") && !hasText("Olvera", "alv"));
});

test("records of both versions give their collection and name", () => {
  const head = (path: string) => ({ "@metadata": { "@id": `@migrations/${path}`, "@last-modified": "2026" } });
  const records = [
    { ...head("A/B/c/d"), Last: "", Name: "c/d", Position: 1 },
    { ...head("E/f/g"), Last: "" },
    head("H"),
  ];
  assert.deepEqual(
    migrationsOf(records).map(({ collection, name }) => `${collection} ${name}`),
    ["E f/g", "A/B c/d"],
  );
});

test("a link is relative to its page, and stays within the manual", () => {
  assert.deepEqual(resolveLink("guide/a.md", "../b.md#c"), { file: "b.md", section: "c" });
  assert.deepEqual(resolveLink("a.md", "#c"), { file: "a.md", section: "c" });
  for (const target of ["../README.md", "javascript:void(0)", "//host/docs/a.md"])
    assert.equal(resolveLink("a.md", target), undefined);
  assert.equal(anchorOf("A cluster: `put_many()`"), "a-cluster-put_many");
});
