// Tests of how an error is located in the text of a query.
import assert from "node:assert/strict";
import { test } from "node:test";
import { locateError } from "../src/pages/query/locateError";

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
