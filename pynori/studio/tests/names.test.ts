// Tests the order in which databases and collections are offered.
import assert from "node:assert/strict";
import { test } from "node:test";
import { bestMatches, orderCollections } from "../src/names";

test("an equal name is the best match, and an early occurrence the next", () => {
  const names = ["OldShop", "Shop10", "shop", "Stock"];
  assert.deepEqual(
    bestMatches(names, " SHOP", (name) => name),
    ["shop", "Shop10", "OldShop"],
  );
});

test("pinned collections come first, internal ones last, and numbers count as numbers", () => {
  assert.deepEqual(orderCollections(["@hilo", "A10", "Z", "A2"], ["Z", "gone"]), ["Z", "A2", "A10", "@hilo"]);
});
