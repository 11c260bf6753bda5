// Tests of how users' text gets into links and request URLs.
import assert from "node:assert/strict";
import { test } from "node:test";

// These two modules read the address of the page when they are imported.
const location = new URL("http://node.example/behind-proxy/studio/index.html");
Object.assign(globalThis, { location, addEventListener() {} });
const { go, link, paging, route } = await import("../src/route");
const { databasePath, pathOf, urlOf } = await import("../src/server");

const AWKWARD = "a/b?c=d&e#f+g %25 'é😀\n";

test("the arguments of a link arrive unchanged at its page", () => {
  go(link("databases/edit", { database: "shop", id: AWKWARD, absent: undefined }));
  assert.deepEqual(route.value, { page: "databases/edit", given: { database: "shop", id: AWKWARD } });
});

test("paging ignores values that the Studio does not offer", () => {
  go(link("databases/query", { start: "200", size: "1000" }));
  assert.deepEqual(paging(), { start: 200, size: 1000 });
  go(link("databases/query", { start: "-1", size: "1e9" }));
  assert.deepEqual(paging(), { start: 0, size: 100 });
});

test("the URL of a CSV export carries its query unchanged, below the path of a proxy", () => {
  const url = new URL(urlOf(databasePath("a b/c", "streams/queries", { query: AWKWARD, format: "csv" })));
  assert.equal(url.pathname, "/behind-proxy/databases/a%20b%2Fc/streams/queries");
  assert.deepEqual(Object.fromEntries(url.searchParams), { query: AWKWARD, format: "csv" });
});

test("a list repeats its parameter, and only undefined is left out", () => {
  assert.equal(
    pathOf("docs", { id: ["a", "b"], start: 0, all: false, absent: undefined }),
    "docs?id=a&id=b&start=0&all=false",
  );
  assert.equal(pathOf("docs"), "docs");
});
