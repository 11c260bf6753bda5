// Tests of the merging and comparing of definitions, and of the text of form fields.
import assert from "node:assert/strict";
import { test } from "node:test";
import { applyChanges, comparable, isSame } from "../src/definitions";
import { formatTimespan, joinList, parseTimespan, splitList } from "../src/formValues";

test("only the changes are applied, also within the named items of a list", () => {
  const base = { Age: "", Scripts: [{ Name: "a", On: ["x", "y"], Code: "1" }] };
  const changed = {
    Age: "",
    Scripts: [
      { Name: "a", On: ["x", "y"], Code: "2" },
      { Name: "b", On: [], Code: "" },
    ],
  };
  const stored = { Age: "00:00:00", Extra: 1, Scripts: [{ Name: "a", On: ["x, y"], Code: "1" }] };
  assert.deepEqual(applyChanges<object>(base, changed, stored), {
    definition: { ...stored, Scripts: [{ Name: "a", On: ["x, y"], Code: "2" }, changed.Scripts[1]] },
    clashes: [],
  });
});

test("a removal is applied, and a contradiction is named", () => {
  const scripts = (...names: string[]) => names.map((Name) => ({ Name }));
  const merged = applyChanges(
    { N: 1, S: scripts("a", "b") },
    { N: 2, S: scripts("b") },
    { N: 3, S: scripts("a", "b", "c") },
  );
  assert.deepEqual(merged, { definition: { N: 2, S: scripts("b", "c") }, clashes: ["N"] });
});

test("the order of members makes no difference, and secrets are compared without being shown", () => {
  assert.ok(isSame({ a: 1, b: [{ c: 2, d: 3 }] }, { b: [{ d: 3, c: 2 }], a: 1 }));
  assert.ok(!isSame({ a: [1, 2] }, { a: [2, 1] }));
  const [one, same, other] = comparable({ Key: "hush" }, { Key: "hush" }, { Key: "shush" });
  assert.equal(one, same);
  assert.notEqual(one, other);
  assert.doesNotMatch(one + other, /hush/);
});

test("a list of names is read back as it was", () => {
  const names = ["Orders", "Sales, 2024", " padded ", 'say "hi"', '"quoted"', "back\\slash", "two\nlines"];
  assert.deepEqual(splitList(joinList(names)), names);
  assert.deepEqual(splitList(' a ,, b\nc, "d'), ["a", "b", "c", '"d']);
});

test("a duration is read back as it was, also zero", () => {
  for (const duration of ["0.00:00:00", "30.00:00:00", "0.01:30:00", "00:00:01.5000000"]) {
    assert.equal(parseTimespan("The age", formatTimespan(duration)), duration);
  }
  assert.equal(parseTimespan("The age", ""), null);
  assert.throws(() => parseTimespan("The age", "6M"), /minutes or months/);
  assert.throws(() => parseTimespan("The age", "6m"), /minutes or months/);
  assert.throws(() => parseTimespan("The age", "5 ms"), /The age must be a duration/);
});
