// Tests the sentences about imports and the supervisor's decisions.
import assert from "node:assert/strict";
import { test } from "node:test";
import { describeDecision } from "../src/pages/cluster/wording";
import { describeEffect } from "../src/pages/start/importEffect";

test("a decision is a sentence about its node", () => {
  const decision = { Date: "", Database: "Shop", Node: "C", Kind: "Demote" };
  const Message = "Demote of node C: its node has not responded for 5.0 s";
  assert.equal(describeDecision({ ...decision, Message }), "Node C went into rehab: it has been unreachable for 5.0 s");
  assert.equal(describeDecision({ ...decision, Kind: "New", Message: "New of node C: a: b" }), "Node C: a: b");
});

test("the effect of an import claims no more than the preview has read", () => {
  const facts = {
    collection: "Pets",
    stored: 5,
    rowsRead: 1_000,
    isWholeFile: false,
    rowsWithoutId: 0,
    rowsReplacing: 0,
  };
  assert.match(describeEffect(facts), /^Pets already has 5 documents\. None of the first 1,000 rows/);
  assert.match(describeEffect({ ...facts, rowsReplacing: 2 }), /2 of the first 1,000 rows will replace/);
  assert.equal(describeEffect({ ...facts, stored: 0, rowsWithoutId: 9 }), "");
});
