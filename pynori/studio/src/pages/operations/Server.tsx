// The operation of the nodes: alerts, queries, requests, logs, reports, backups, certificates, tokens and settings.
import type { ComponentType } from "preact";
import { type Alert, alertSummary } from "../../alerts";
import { Backquoted, WithCommands } from "../../parts/Backquoted";
import { chosenTab, Empty, GroupedTabs, Heading, lazy } from "../../parts/basics";
import { Download } from "../../parts/Download";
import { Ago, Argument, Badge, filtered, Loaded } from "../../parts/display";
import { List } from "../../parts/List";
import { linkWith, route } from "../../route";
import { POLL_MS, pathOf, useAnswer } from "../../server";
import { may } from "../../session";
import { NodeChoice } from "../cluster/topology";
import { alertLink } from "./alertPage";
import { Certificates } from "./Certificates";
import { DismissAlert } from "./DismissAlert";
import { Logs, Requests, SlowQueries } from "./feeds";
import { Indexing, RunningQueries, Storage, Threads, useReport } from "./reports";
import { Tokens } from "./Tokens";

/** Lists the alerts of all nodes, and lets the user dismiss them. */
function Alerts() {
  const { all } = route.value.given;
  const answer = useAnswer<{ Alerts: Alert[]; Nodes: { Tag: string; Error?: string | null }[] }>(
    { path: pathOf("alerts", { all }) },
    2 * POLL_MS,
  );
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
          {!all && alerts.length > 0 && <p class="quiet">{alertSummary(alerts)}</p>}
          <List
            label="Alerts"
            rows={alerts}
            keyOf={(alert) => alert.Id}
            columns={[
              {
                title: "Severity",
                cell: (alert) => (
                  <Badge
                    text={alert.State === "active" ? alert.Severity : alert.State}
                    isBad={alert.State === "active" && alert.Severity !== "hint"}
                    isPlain
                  />
                ),
              },
              {
                title: "Alert",
                kind: "wrap",
                cell: (alert) => (
                  <>
                    <WithCommands text={alert.Text} />
                    <small>
                      <Backquoted text={alert.Advice} />
                    </small>
                  </>
                ),
              },
              {
                title: "Where",
                cell: (alert) => alertLink(alert) && <a href={alertLink(alert)}>{alert.Database ?? "Show"}</a>,
              },
              { title: "Nodes", cell: (alert) => alert.Nodes.join(", ") },
              { title: "Since", cell: (alert) => <Ago utc={alert.Since} /> },
              {
                title: "Actions",
                kind: "actions",
                cell: (alert) => <DismissAlert alert={alert} />,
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

/** Lists the settings of one node, with the origin of each value. */
function Settings() {
  type Setting = Record<"Name" | "Origin" | "Description", string> &
    Partial<Record<"Value" | "Default" | "Unit", string | null>>;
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
            rows={filtered(settings, (setting) => `${setting.Name} ${setting.Description}`).toSorted(
              (one, other) => isDefault(one) - isDefault(other),
            )}
            columns={[
              {
                title: "Setting",
                kind: "wrap",
                sort: (setting) => setting.Name,
                cell: (setting) => (
                  <>
                    <code>{setting.Name}</code>
                    <small>{setting.Description}</small>
                  </>
                ),
              },
              {
                title: "Value",
                kind: "wrap",
                cell: (setting) => (
                  <>
                    {setting.Value ? (
                      <>
                        <code>{setting.Value}</code> {setting.Unit}
                      </>
                    ) : (
                      "–"
                    )}
                    {setting.Value !== setting.Default && <small>default: {setting.Default || "none"}</small>}
                  </>
                ),
              },
              { title: "Origin", cell: (setting) => setting.Origin },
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

type Views = Record<string, ComponentType<{ database?: string }>>;

const GROUPS: Record<string, Views> = {
  Health: { Alerts, Logs },
  Traffic: { "Running queries": RunningQueries, "Slow queries": SlowQueries, Requests },
  Resources: { Indexing, Threads, Storage },
  Recovery: { Backups, Restore },
  Configuration: { Certificates, Tokens, Settings },
};

const packageName = () => `pynori-${new Date().toISOString().slice(0, 19).replace(/[-:]/g, "").replace("T", "-")}.zip`;

export function Server() {
  const groups = may("operator") ? GROUPS : { Health: { Alerts } };
  const views: Views = Object.assign({}, ...Object.values(groups));
  const View = views[chosenTab(Object.keys(views))];
  return (
    <>
      <Heading title="Server">
        {may("operator") && (
          <span title="Reports of all nodes, without secrets and without the contents of documents">
            <Download label="Download debug package" name={packageName()} call={{ path: "admin/monitoring/package" }} />
          </span>
        )}
      </Heading>
      <GroupedTabs groups={Object.entries(groups).map(([title, members]) => [title, Object.keys(members)])} />
      <View />
    </>
  );
}
