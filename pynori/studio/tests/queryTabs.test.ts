// Tests of the tabs of the query page, and of the parameters of a copied query.
import assert from "node:assert/strict";
import { test } from "node:test";
import { parametersForPython } from "../src/pages/query/parameters";
import { LINKED_TABS_MAX, QueryTabs, type TabStorage } from "../src/pages/query/tabs";

/** Returns a function that opens the tabs of a database in a new window of one browser. */
function browser(items = new Map<string, string>()) {
  const storage: TabStorage = {
    get length() {
      return items.size;
    },
    key: (index) => [...items.keys()][index],
    getItem: (key) => items.get(key) ?? null,
    setItem: (key, value) => items.set(key, value),
    removeItem: (key) => items.delete(key),
  };
  return (database = "Shop") => new QueryTabs(database, () => storage);
}

const text = (query: string) => ({ query, parameters: "" });
const queries = (tabs: QueryTabs) => tabs.all.map((tab) => tab.query);

test("tabs come back in their order with their selection, and belong to one database", () => {
  const open = browser(new Map([["pynori/query-tabs/shop/broken", "{"]]));
  const tabs = open();
  for (const query of ["a", "b", "c"]) {
    tabs.edit({ query, parameters: "{" });
    tabs.add();
  }
  tabs.close(tabs.all[2]);
  tabs.select(tabs.all[0]);
  assert.deepEqual(queries(open()), ["a", "b"]);
  assert.deepEqual(open().selected, tabs.selected);
  assert.deepEqual(queries(open("Sho")), [""]);
});

test("a link never replaces typed text, and a reload keeps the text beside what was run", () => {
  const tabs = browser()();
  tabs.open(text("a"));
  tabs.edit({ query: "typed" });
  const { id } = tabs.selected;
  tabs.open(text("a"), id);
  assert.deepEqual(queries(tabs), ["typed"]);
  tabs.open(text("b"), id);
  tabs.open(text("a"));
  tabs.open(text("b"));
  assert.deepEqual([queries(tabs), tabs.selected.query], [["typed", "b", "a"], "b"]);
});

test("links do not add tabs without end", () => {
  const tabs = browser()();
  tabs.edit({ query: "typed" });
  for (let number = 0; number < 2 * LINKED_TABS_MAX; number++) tabs.open(text(`${number}`));
  assert.deepEqual([tabs.all.length, tabs.all[0].query], [LINKED_TABS_MAX, "typed"]);
});

test("a window keeps its text when another one edits or closes the same tab", () => {
  const open = browser();
  const one = open();
  one.edit({ query: "one" });
  const other = open();
  other.edit({ query: "other" });
  one.follow(`pynori/query-tabs/shop/${one.selected.id}`);
  assert.deepEqual([queries(open()), one.selected.query], [["other", "one"], "one"]);
  const third = open();
  third.close(third.all[1]);
  one.follow(`pynori/query-tabs/shop/${one.selected.id}`);
  assert.deepEqual(queries(open()), ["other", "one"]);
});

test("without storage, text counts as unstored unless the URL has it", () => {
  const tabs = new QueryTabs("Shop", () => assert.fail("switched off"));
  tabs.edit({ query: "a" });
  assert.ok(tabs.hasUnstoredText);
  tabs.run();
  assert.ok(!tabs.hasUnstoredText);
  tabs.add();
  assert.ok(tabs.hasUnstoredText);
});

test("a program gets only the parameters that its query uses, with all digits", () => {
  const parameters = '{"n": 9223372036854775807, "name": 1}';
  assert.match(parametersForPython("from A where a = $n", parameters)!, /^\{"n": ?9223372036854775807\}$/);
  assert.equal(parametersForPython("from A select { a: args.name }", parameters), undefined);
});
