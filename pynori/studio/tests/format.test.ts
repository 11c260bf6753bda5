// Tests of the formatting of numbers, and of the quoting of users' text for RQL.
import assert from "node:assert/strict";
import { test } from "node:test";
import { counted, dateOf, duration, escaped, fieldName, queryOf, quoted, size, unquoted } from "../src/format";

const AWKWARD = ["", "O'Brien", 'say "hi"', "back\\slash\\", "\\n", "a\nb", "''", "$HOME `id` ; *", "größe 日本 😀"];

test("an RQL string is read back as the original text, in both kinds of quotes", () => {
  for (const text of AWKWARD) {
    assert.equal(unquoted(quoted(text)), text);
    assert.equal(unquoted(`"${escaped(text, '"')}"`), text);
  }
});

test("escapes in an RQL string are read as the server reads them", () => {
  assert.equal(unquoted(String.raw`'it''s "" \u00e9\t\d'`), 'it\'s "" é\t\\d');
});

test("the name of a collection cannot end its quotes", () => {
  assert.equal(queryOf("a\\' where true"), String.raw`from 'a\\\' where true'`);
  assert.equal(queryOf(), "from @all_docs");
});

test("a field is quoted unless RQL reads it as a path", () => {
  for (const path of ["Name", "Größe", "Lines[].Product", "Values[0]", "m.1", "id()", "search(Name)"]) {
    assert.equal(fieldName(path), path);
  }
  for (const path of ["First name", "1st", "Price(USD)", "a)", "a[", "a[b]", "No.", "a..b", ""]) {
    assert.equal(fieldName(path), `'${path}'`);
  }
});

test("sizes, durations and counts get the unit that fits", () => {
  assert.deepEqual([0, 1023, 1536, 10 * 2 ** 20, 2 ** 53].map(size), ["0 B", "1,023 B", "1.5 KB", "10 MB", "8,192 TB"]);
  assert.deepEqual([0, 999, 1500, 90_000, 864e5].map(duration), ["0 ms", "999 ms", "1.5 s", "1.5 min", "1 d"]);
  assert.deepEqual(
    [1, 2000].map((count) => counted(count, "row")),
    ["1 row", "2,000 rows"],
  );
});

test("a timestamp without an offset is in UTC", () => {
  assert.equal(dateOf("2024-02-29T23:00:00.1234567").toISOString(), "2024-02-29T23:00:00.123Z");
  assert.equal(dateOf("2024-02-29T23:00:00-02:00").toISOString(), "2024-03-01T01:00:00.000Z");
});
