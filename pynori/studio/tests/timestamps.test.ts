// Filters on fields with timestamps.
import assert from "node:assert/strict";
import { test } from "node:test";
import { subjectOf } from "../src/pages/explorer/queries";
import { mixedTimesCaveat, withTimestamp } from "../src/pages/explorer/timestamps";

const subject = subjectOf("Logs", [
  { At: "2025-12-21T09:00:00", Text: "2025-12-21 09:00:00", Mixed: "2025-12-21" },
  { At: "", Mixed: "2025-12-22 09:00:00" },
]);

test("a typed time becomes a timestamp", () => {
  for (const [typed, expected] of [
    ["2025-12-21 12:00", "2025-12-21T12:00:00"],
    ["2025-12-21t9:05:07.5 +02:00", "2025-12-21T09:05:07.5+02:00"],
    [" 2025-12-21 ", "2025-12-21"],
  ])
    assert.deepEqual(withTimestamp(subject, ["At", ">=", typed]), ["At", ">=", expected]);
  assert.deepEqual(withTimestamp(subject, ["At", "!=", ""]), ["At", "!=", ""]);
  assert.throws(() => withTimestamp(subject, ["At", "!=", "2025-12-21 24:00"]), /holds timestamps/);
  assert.throws(() => withTimestamp(subject, ["@last-modified", "<", "21.12.2025"]), /holds timestamps/);
});

test("a field of other strings is compared with the typed text", () => {
  assert.deepEqual(withTimestamp(subject, ["Text", ">=", "2025-12-21 12:00"]), ["Text", ">=", "2025-12-21 12:00"]);
});

test("a range over timestamps and other strings has a warning", () => {
  assert.match(mixedTimesCaveat(subject, ["Mixed", "during", "2025-12"])!, /may miss documents/);
  assert.match(mixedTimesCaveat(subject, ["Unseen", ">", "2025-12-21 12:00"])!, /wrong ones/);
  const slashed = subjectOf("Logs", [{ At: "2025-06-10T09:00:00" }, { At: "06/11/2025" }]);
  assert.match(mixedTimesCaveat(slashed, ["At", "during", "2025-06"])!, /may miss documents/);
  assert.match(mixedTimesCaveat(subject, ["Unseen", ">", "06/01/2025"])!, /other dates are text/);
  assert.equal(mixedTimesCaveat(subject, ["At", ">", "2025-12-21"]), undefined);
});
