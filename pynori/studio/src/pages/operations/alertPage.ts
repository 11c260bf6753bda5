// Links an alert to the page on which its cause can be seen and fixed.
import type { Alert } from "../../alerts";
import { type Arguments, link } from "../../route";

/** Matches the keys of the alerts about one task, and captures its id. */
const OF_ONE_TASK = /^(?:etl|cdc|backup|task-lag)[a-z-]*\/(?:etl\/)?(\d+)(?:\/|$)/;

/** For the alerts of a database: a pattern for the alert's kind, the page, and the page's arguments. */
const OF_DATABASE: [RegExp, string, Arguments?][] = [
  [/^index/, "indexes"],
  [/^(backup|etl|task|cdc|subscription)/, "tasks"],
  [/^(replication|instance|link|rehab|strong|conversion|copies|shard|hand-over|old-copy|unsent-writes)/, "group"],
  [/^conflicts/, "conflicts"],
  [/^merge-script/, "conflicts", { view: "Rules" }],
  [/^(unique-rule|duplicates)/, "unique"],
  [/^slow-queries/, "activity", { view: "Slow queries" }],
  [/^(quota|limit)/, "settings", { view: "Limits" }],
];

/** The same for the alerts that belong to no database. */
const OF_SERVER: [RegExp, string, Arguments?][] = [
  [/^(node|majority|drained)/, "cluster"],
  [/^snapshots/, "key-value", { view: "Snapshots" }],
  [/^shards/, "key-value"],
  [/^certificate/, "server", { view: "Certificates" }],
  [/disk$/, "server", { view: "Storage" }],
  [/^memory/, "dashboard"],
];

export function alertLink({ Key, Kind, Database: database, Text }: Alert): string | undefined {
  const taskId = OF_ONE_TASK.exec(Key)?.[1];
  if (database && taskId) return link("databases/tasks/details", { database, id: taskId });
  const kind = Kind === "link" && Text.includes("external replication") ? "task" : Kind;
  const [, page, given] = (database ? OF_DATABASE : OF_SERVER).find(([pattern]) => pattern.test(kind)) ?? [];
  return database ? link(`databases/${page ?? "documents"}`, { database, ...given }) : page && link(page, given ?? {});
}
