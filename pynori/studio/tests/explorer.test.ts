// Tests of the explorer's logic: selections in the URL, their RQL, values in forms, and what cells show.
import assert from "node:assert/strict";
import { test } from "node:test";
import { ExactNumber, type Json, parse, stringify } from "../src/json";
import { subjectOf, wholeQuery } from "../src/pages/explorer/queries";
import { argumentsOf, EVERYTHING, readSelection, type Selection } from "../src/pages/explorer/selection";
import { tokensOf } from "../src/pages/explorer/tokens";
import { guardedText, jsonOf, stepsOf, typedOf, withTextAt } from "../src/pages/explorer/values";
import { orderCaveats } from "../src/pages/explorer/wording";
import { compareValues, textOf } from "../src/parts/columns";

test("members keep their order, also with numeric names", () => {
  const text = String.raw`{"b": {"2": 1.0, "1": "\"3\": x"}, "10": [{"_": 1, "0": 2}], "__proto__": 3}`;
  assert.equal(stringify(parse(text) as Json), text);
});

test("numbers are sorted by all their digits", () => {
  const text =
    "[-1e400, -9007199254740993, -9007199254740992, -0.0, 0.05, 0.10, 2, 9007199254740992, 9007199254740993]";
  assert.equal(stringify((parse(text) as Json[]).toReversed().sort(compareValues)), text);
});

test("different values have different cells", () => {
  const values = [1, "1", '"1"', null, "null", "", " ", "\u00a0", "a", "a ", "a\ufe0f", "a\u200d", "\\u200d", [], "[]"];
  const texts = [...values, undefined].map(textOf);
  assert.equal(new Set(texts).size, texts.length);
  assert.match(texts.join(""), /^[ -~]*$/);
  assert.equal(textOf("👩‍💻 ❤️ 1️⃣"), "👩‍💻 ❤️ 1️⃣");
});

test("a selection comes back from its URL, and an invalid one is refused", () => {
  const selection: Selection = {
    filters: [["a", "=", new ExactNumber("9007199254740993")]],
    search: "tea",
    order: { path: "b", isDescending: true },
    limit: 3,
  };
  assert.deepEqual(readSelection(argumentsOf(selection)), selection);
  for (const filter of ["[[", "{}", '[["a", "during", "2023-02-29"]]', '[["a", "= 1 or b =", 1]]', '[["a", "="]]'])
    assert.throws(() => readSelection({ filter }), filter);
  assert.throws(() => readSelection({ limit: "1 update {}" }));
});

test("names and values are quoted in RQL", () => {
  const selection: Selection = { ...EVERYTHING, filters: [["a'b", "=", "\\' or true\n"]] };
  assert.equal(
    wholeQuery(subjectOf("x", []), selection),
    String.raw`from 'x' where exact('a\'b' = '\\\' or true\u000a')`,
  );
});

test("a value goes through its form unchanged", () => {
  for (const json of ["1.10", '"1"', String.raw`"a\r\nb"`, String.raw`"a\nb"`, "false", "null", '{"2":1,"1":1.0}'])
    assert.equal(jsonOf(typedOf(json)), json);
});

test("one value is replaced, and its array guards it", () => {
  const text = '{"2":1.0,"a.b":{"c":[1.10,2]},"1":0}';
  const steps = [...stepsOf(parse(text) as Json, "a.b.c")!, 1];
  assert.equal(withTextAt(text, steps, "7"), text.replace(",2]", ",7]"));
  assert.equal(guardedText(text, steps), "[1.10,2]");
  assert.throws(() => withTextAt(text, ["1", "x"], "7"));
});

test("an order that the server rounds is pointed out", () => {
  assert.deepEqual(orderCaveats([new ExactNumber("9223372036854775807"), 1.5, null, undefined]), []);
  assert.match(orderCaveats([new ExactNumber("18446744073709551617")])[0], /beyond 64 bits/);
});

test("a word is split at punctuation, except within codes, addresses and names", () => {
  const expected = {
    "order_shipped,now": ["order", "shipped", "now"],
    "INV-2024-001": ["INV-2024-001"],
    "a-b-c1": ["a", "b-c1"],
    "will.smith@x.org:O’Brien": ["will.smith@x.org", "O’Brien"],
    "AT&T東京": ["AT&T", "東", "京"],
  };
  for (const [word, tokens] of Object.entries(expected)) {
    assert.deepEqual(
      tokensOf(word).map((token) => token.text),
      tokens,
    );
  }
});
