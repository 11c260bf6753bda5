// The operation of the nodes: alerts, queries, requests, logs, reports, backups, certificates and settings.
import type { ComponentType } from "preact";
import { Action } from "../../parts/actions";
import { chosenTab, Empty, Heading, lazy, Tabs } from "../../parts/basics";
import { List } from "../../parts/List";
import { linkWith, route } from "../../route";
import { pathOf, urlOf, useAnswer } from "../../server";
import { may } from "../../session";
import { alertLink } from "./alertPage";
import { Certificates } from "./Certificates";
import { Logs, Requests, SlowQueries } from "./feeds";
import { Indexing, RunningQueries, Storage, Threads, useReport } from "./reports";
import { Ago, Argument, Badge, filtered, Loaded, NodeChoice, POLL_MS, post } from "./shared";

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

function Alerts() {
  const { all } = route.value.given;
  const answer = useAnswer<{ Alerts: Alert[]; Nodes: { Tag: string; Error?: string }[] }>(
    { path: pathOf("alerts", { all }) },
    2 * POLL_MS,
  );
  const mayDismiss = (alert: Alert) =>
    alert.State === "active" && (alert.Database ? may("admin", alert.Database) : may("operator"));
  return (
    <Loaded answer={answer}>
      {({ Alerts: alerts, Nodes: nodes }) => (
        <>
          {nodes.map(
            (node) =>
              node.Error && (
                <p class="error">
                  The alerts of node {node.Tag} are missing: {node.Error}
                </p>
              ),
          )}
          <List
            label="Alerts"
            rows={alerts}
            keyOf={(each) => each.Id}
            columns={[
              {
                title: "Severity",
                cell: (each) => (
                  <Badge
                    text={each.State === "active" ? each.Severity : each.State}
                    isBad={each.State === "active" && each.Severity !== "hint"}
                    isPlain
                  />
                ),
              },
              {
                title: "Alert",
                kind: "wrap",
                cell: (each) => (
                  <>
                    {each.Text}
                    <small>{each.Advice}</small>
                  </>
                ),
              },
              {
                title: "Where",
                cell: (each) => alertLink(each) && <a href={alertLink(each)}>{each.Database ?? "Show"}</a>,
              },
              { title: "Nodes", cell: (each) => each.Nodes.join(", ") },
              { title: "Since", cell: (each) => <Ago utc={each.Since} /> },
              {
                title: "Actions",
                kind: "actions",
                cell: (each) =>
                  mayDismiss(each) && (
                    <Action label="Dismiss" call={post(pathOf("admin/alerts/dismiss", { id: each.Id }))} />
                  ),
              },
            ]}
          >
            <Empty title="No alerts">
              <p>Nothing needs attention.</p>
            </Empty>
          </List>
          <p>
            <a href={linkWith({ all: all ? "" : "true" })}>
              {all ? "Show only active alerts" : "Show dismissed and resolved alerts too"}
            </a>
          </p>
        </>
      )}
    </Loaded>
  );
}

function Settings() {
  type Setting = Record<"Name" | "Origin" | "Description", string> &
    Partial<Record<"Value" | "Default" | "Unit", string>>;
  const answer = useReport<{ Settings: Setting[] }>("settings");
  const isDefault = (setting: Setting) => Number(setting.Origin === "default");
  return (
    <>
      <div class="bar filters">
        <NodeChoice />
        <Argument name="filter" label="Filter" />
        <span class="quiet">A node reads its settings when it starts. Those that were set come first.</span>
      </div>
      <Loaded answer={answer}>
        {({ Settings: settings }) => (
          <List
            label="Settings"
            rows={filtered(settings, (each) => `${each.Name} ${each.Description}`).toSorted(
              (one, other) => isDefault(one) - isDefault(other),
            )}
            columns={[
              {
                title: "Setting",
                kind: "wrap",
                sort: (each) => each.Name,
                cell: (each) => (
                  <>
                    <code>{each.Name}</code>
                    <small>{each.Description}</small>
                  </>
                ),
              },
              {
                title: "Value",
                kind: "wrap",
                cell: (each) => (
                  <>
                    {each.Value ? (
                      <>
                        <code>{each.Value}</code> {each.Unit}
                      </>
                    ) : (
                      "–"
                    )}
                    {each.Value !== each.Default && <small>default: {each.Default || "none"}</small>}
                  </>
                ),
              },
              { title: "Origin", cell: (each) => each.Origin },
            ]}
          >
            <Empty title="No setting matches the filter" />
          </List>
        )}
      </Loaded>
    </>
  );
}

const Restore = lazy(async () => (await import("../tasks/Restore")).Restore);
const Backups = lazy(async () => (await import("../tasks/ServerBackups")).ServerBackups);

const VIEWS = {
  Alerts,
  "Running queries": RunningQueries,
  "Slow queries": SlowQueries,
  Requests,
  Logs,
  Indexing,
  Threads,
  Storage,
  Backups,
  Restore,
  Certificates,
  Settings,
};

export function Server() {
  const views: Record<string, ComponentType<{ database?: string }>> = may("operator") ? VIEWS : { Alerts };
  const View = views[chosenTab(Object.keys(views))];
  return (
    <>
      <Heading title="Server">
        {may("operator") && (
          <a
            class="button"
            href={urlOf("admin/monitoring/package")}
            download
            title="Reports of all nodes, without secrets and without the contents of documents"
          >
            Download debug package
          </a>
        )}
      </Heading>
      <Tabs names={Object.keys(views)} />
      <View />
    </>
  );
}
