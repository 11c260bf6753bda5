// The operation of the nodes: alerts, slow queries, requests, logs, storage, certificates, settings and restores.
import type { ComponentType } from "preact";
import { count, duration, size } from "../../format";
import { Action } from "../../parts/actions";
import { Empty, Heading, Tabs, chosenTab, lazy } from "../../parts/basics";
import { List } from "../../parts/List";
import { link, linkWith, route } from "../../route";
import { pathOf, urlOf, useAnswer } from "../../server";
import { may } from "../../session";
import { Certificates } from "./Certificates";
import { Logs, Requests, SlowQueries } from "./feeds";
import { Ago, Argument, Badge, Loaded, NodeChoice, POLL_MS, filtered, post } from "./shared";

interface Alert {
  Id: string;
  Nodes: string[];
  Database?: string;
  Kind: string;
  Severity: string;
  State: string;
  Text: string;
  Advice?: string;
  Since: string;
}

const pageOf = ({ Kind: kind }: Alert) =>
  `databases/${/^index/.test(kind) ? "indexes" : /^(backup|etl|task|cdc|subscription)/.test(kind) ? "tasks" : /^(replication|instance|link)/.test(kind) ? "group" : "documents"}`;

function Alerts() {
  const { all } = route.value.given;
  const answer = useAnswer<{ Alerts: Alert[]; Nodes: { Tag: string; Error?: string }[] }>({ path: pathOf("alerts", { all }) }, 2 * POLL_MS);
  const mayDismiss = (alert: Alert) => alert.State === "active" && (alert.Database ? may("admin", alert.Database) : may("operator"));
  return (
    <Loaded answer={answer}>{({ Alerts: alerts, Nodes: nodes }) => (
      <>
        {nodes.map((each) => each.Error && <p class="error">The alerts of node {each.Tag} are missing: {each.Error}</p>)}
        <List label="Alerts" rows={alerts} keyOf={(each) => each.Id} columns={[
          { title: "Severity", cell: (each) => <Badge text={each.State === "active" ? each.Severity : each.State} isBad={each.State === "active" && each.Severity !== "hint"} isPlain /> },
          { title: "Alert", kind: "wrap", cell: (each) => <>{each.Text}<small>{each.Advice}</small></> },
          { title: "Database", cell: (each) => each.Database && <a href={link(pageOf(each), { database: each.Database })}>{each.Database}</a> },
          { title: "Nodes", cell: (each) => each.Nodes.join(", ") },
          { title: "Since", cell: (each) => <Ago utc={each.Since} /> },
          { title: "Actions", kind: "actions", cell: (each) => mayDismiss(each) && <Action label="Dismiss" call={post(pathOf("admin/alerts/dismiss", { id: each.Id }))} /> },
        ]}><Empty title="No alerts"><p>Nothing needs attention.</p></Empty></List>
        <p><a href={linkWith({ all: all ? "" : "true" })}>{all ? "Show only active alerts" : "Show dismissed and resolved alerts too"}</a></p>
      </>
    )}</Loaded>
  );
}

const useReport = <Value,>(name: string, everyMs?: number) => useAnswer<Value>({ path: pathOf(`admin/monitoring/${name}`, { node: route.value.given.node }) }, everyMs);

function Storage() {
  type Times = Record<"Count" | "MeanMs" | "P50Ms" | "P99Ms", number>;
  type Usage = { Name: string } & Record<"SizeBytes" | "Commits" | "Syncs" | "JournalBytes" | "Checkpoints" | "QueuedTransactions", number>;
  const figure = <Name extends string>(title: string, name: Name, format: (value: number) => string) =>
    ({ title, kind: "number" as const, sort: (row: Record<Name, number>) => row[name], cell: (row: Record<Name, number>) => (row[name] == null ? "–" : format(row[name])) });
  const titles: Record<string, string> = { LargeSync: "Sync of a large write" };
  const answer = useReport<{ Times: Record<string, Times>; Databases: Usage[] }>("storage", POLL_MS);
  return (
    <>
      <div class="bar"><NodeChoice /></div>
      <Loaded answer={answer}>{({ Times: times, Databases: databases }) => (
        <>
          <List label="Disk operations" rows={Object.entries(times).map(([name, each]) => ({ name, ...each }))} columns={[
            { title: "Disk operation", cell: (each) => titles[each.name] ?? each.name }, figure("Count", "Count", count), figure("Mean", "MeanMs", duration),
            figure("Median", "P50Ms", duration), figure("99th percentile", "P99Ms", duration),
          ]} />
          <List label="Storage of the loaded databases" rows={databases} columns={[
            { title: "Database", sort: (each) => each.Name, cell: (each) => <a href={link("databases/activity", { database: each.Name, view: "Storage" })}>{each.Name}</a> },
            figure("Size", "SizeBytes", size), figure("Commits", "Commits", count), figure("Syncs", "Syncs", count), figure("Written to journals", "JournalBytes", size),
            figure("Checkpoints", "Checkpoints", count), figure("Queued", "QueuedTransactions", count),
          ]}><Empty title="No database is loaded on this node" /></List>
        </>
      )}</Loaded>
    </>
  );
}

function Settings() {
  type Setting = Record<"Name" | "Origin" | "Description", string> & Partial<Record<"Value" | "Default" | "Unit", string>>;
  const answer = useReport<{ Settings: Setting[] }>("settings");
  const isDefault = (setting: Setting) => Number(setting.Origin === "default");
  return (
    <>
      <div class="bar filters"><NodeChoice /><Argument name="filter" label="Filter" /><span class="quiet">A node reads its settings when it starts. Those that were set come first.</span></div>
      <Loaded answer={answer}>{({ Settings: settings }) => (
        <List label="Settings" rows={filtered(settings, (each) => `${each.Name} ${each.Description}`).toSorted((one, other) => isDefault(one) - isDefault(other))} columns={[
          { title: "Setting", kind: "wrap", sort: (each) => each.Name, cell: (each) => <><code>{each.Name}</code><small>{each.Description}</small></> },
          { title: "Value", kind: "wrap", cell: (each) => <>{each.Value ? <><code>{each.Value}</code> {each.Unit}</> : "–"}{each.Value !== each.Default && <small>default: {each.Default || "none"}</small>}</> },
          { title: "Origin", cell: (each) => each.Origin },
        ]}><Empty title="No setting matches the filter" /></List>
      )}</Loaded>
    </>
  );
}

const Restore = lazy(async () => (await import("../tasks/Restore")).Restore);

export function Server() {
  const views: Record<string, ComponentType<{ database?: string }>> = may("operator") ? { Alerts, "Slow queries": SlowQueries, Requests, Logs, Storage, Certificates, Settings, Restore } : { Alerts };
  const View = views[chosenTab(Object.keys(views))];
  return (
    <>
      <Heading title="Server">
        {may("operator") && (
          <a class="button" href={urlOf("admin/monitoring/package")} download title="Reports of all nodes, without secrets and without the contents of documents">Download debug package</a>
        )}
      </Heading>
      <Tabs names={Object.keys(views)} />
      <View />
    </>
  );
}
