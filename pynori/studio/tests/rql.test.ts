// Tests of how the query page reads and rewrites the text of a query.
import assert from "node:assert/strict";
import { test } from "node:test";
import { queryOf } from "../src/format";
import {
  isNarrowed,
  isReshaped,
  locateError,
  patchOf,
  sourceOf,
  withoutIncludes,
  withTimings,
  withUpdate,
} from "../src/pages/query/rql";

test("the source of a query is found with its alias", () => {
  assert.deepEqual(sourceOf("/* from A */ FROM index 'B/C' as größe"), { name: "B/C", isIndex: true, alias: "größe" });
  assert.deepEqual(sourceOf("from Orders where a = 1"), { name: "Orders", isIndex: false, alias: undefined });
  assert.equal(sourceOf("").name, undefined);
});

test("a source in quotes may contain quotes", () => {
  assert.equal(sourceOf(queryOf("O'Brien\\😀")).name, "O'Brien\\😀");
  assert.deepEqual(sourceOf("from 'O''Brien' o"), { name: "O'Brien", isIndex: false, alias: "o" });
  assert.equal(sourceOf(String.raw`from "a\"b"`).name, 'a"b');
});

test("keywords in strings, comments and brackets do not count", () => {
  const query = "from A where a = 'select 😀 limit 1' and exists(filter) // update { }";
  assert.deepEqual([isReshaped(query), isNarrowed(query), patchOf(query)], [false, false, undefined]);
  assert.ok(isReshaped("from A group  by a"));
  assert.ok(isNarrowed("from A limit 1"));
});

test("a patch is split into its query and a script for one document", () => {
  const patch = patchOf("from A as a where a.n = '😀' load a.B as b update { a.s = '}' + b.s } limit 5");
  assert.equal(patch?.finder, "from A as a where a.n = '😀'  limit 5");
  assert.equal(patch?.script, "var a = this; var b = load(a.B);  a.s = '}' + b.s \n");
});

test("the query of an export loses its includes and keeps its paging", () => {
  assert.equal(
    withoutIncludes("from A where a = 'x' include B, Limit, counters('c') limit $n"),
    "from A where a = 'x' limit $n",
  );
  assert.equal(withoutIncludes("from 'A' include B"), "from 'A' ");
  assert.equal(withoutIncludes("from A include B limit null, 5"), "from A limit null, 5");
  assert.equal(withoutIncludes("from A include Select, a.Load where a = 1"), "from A where a = 1");
});

test("a field with the name of a keyword is not taken for a clause", () => {
  for (const query of [
    "from A where Limit > 3 and Include = true",
    "from A a where a.Offset = $limit or a.Include = 1",
    "from A order by Include desc",
  ]) {
    assert.equal(withoutIncludes(query), query);
    assert.equal(withTimings(query), `${query}\ninclude timings()`);
    assert.equal(patchOf(withUpdate(query))?.finder.trim(), query);
  }
});

test("an update goes before the paging", () => {
  assert.match(withUpdate("from A include B limit 5"), /^from A\nupdate \{.*\}\nlimit 5$/s);
});

test("timings are included once", () => {
  const query = withTimings("from A include B");
  assert.equal(query, "from A include timings(), B");
  assert.equal(withTimings(query), query);
});

test("an error is marked by the server's column, which counts code points, or by a quoted name", () => {
  const query = "from A\nwhere a = '😀' größe and b.c";
  const marked = (error: string) => {
    const mark = locateError(query, error);
    return mark && query.slice(mark.from, mark.to);
  };
  assert.equal(marked("unexpected name at line 2, column 15"), "größe");
  assert.equal(marked("the index has no field 'b.c'"), "b.c");
  assert.equal(marked("unknown '(.*'"), undefined);
});
