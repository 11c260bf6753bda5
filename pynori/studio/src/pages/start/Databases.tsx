// The start page: what needs attention, the databases, and how a program reaches one.
import { counted, size } from "../../format";
import { Action } from "../../parts/actions";
import { Empty, Heading, Moment, Pending } from "../../parts/basics";
import { link } from "../../route";
import { type Database, pathOf, urlOf, useAnswer } from "../../server";
import { caller, may } from "../../session";
import { CreateDatabase, DatabaseForFile, LoadSample } from "./creating";

const POLL_MS = 3_000;
const ALERTS_SHOWN = 5;

interface Alert {
  Id: string;
  Database: string | null;
  Severity: string;
  Text: string;
  Advice: string;
  Since: string;
}

function Attention() {
  const alerts = useAnswer<{ Alerts: Alert[] }>({ path: "alerts" }, POLL_MS).value?.Alerts ?? [];
  if (!alerts.length) return null;
  const row = ({ Id, Database, Severity, Text, Advice, Since }: Alert) => (
    <div key={Id} class="alert">
      <span class={Severity === "hint" ? "badge plain" : "badge warning"}>{Severity}</span>
      <p class="grow">
        {Database && <><a href={link("databases/documents", { database: Database })}>{Database}</a>: </>}{Text}<br />
        <span class="quiet">{Advice} Since <Moment utc={Since} />.</span>
      </p>
      {may(Database ? "admin" : "operator", Database ?? "") && (
        <Action label="Dismiss" call={{ method: "POST", path: pathOf("admin/alerts/dismiss", { id: Id }) }} />
      )}
    </div>
  );
  return (
    <section class="box" aria-label="Needs attention">
      <h2>Needs attention</h2>
      {alerts.slice(0, ALERTS_SHOWN).map(row)}
      {alerts.length > ALERTS_SHOWN && (
        <details><summary>{counted(alerts.length - ALERTS_SHOWN, "more alert")}</summary>{alerts.slice(ALERTS_SHOWN).map(row)}</details>
      )}
    </section>
  );
}

function Buttons({ database: { Name, Disabled, DocumentsCount } }: { database: Database }) {
  const body = { DatabaseNames: [Name] };
  const refusal = ({ Status }: { Status: { Reason?: string }[] }) => Status[0].Reason;
  return (
    <div class="bar buttons">
      <a class="button" href={link("databases/group", { database: Name })}>Manage group</a>
      {Disabled ? <Action label="Enable" call={{ path: "admin/databases/enable", body }} check={refusal} /> : (
        <Action label="Disable" title={`Disable the database ${Name}?`} call={{ path: "admin/databases/disable", body }} check={refusal}>
          <p>All nodes close it, and its clients get errors until you enable it again. Its data is kept.</p>
        </Action>
      )}
      <Action
        label="Delete" kind="danger" title={`Delete the database ${Name}?`} typeToConfirm={Name}
        fields={[{ name: "keep", label: "Keep its files on disk", type: "checkbox" }]}
        call={({ keep }) => ({ method: "DELETE", path: "admin/databases", body: { ...body, HardDelete: !keep } })}
      >
        <p>This removes it from all nodes{DocumentsCount ? `, with its ${counted(DocumentsCount, "document")}` : ""}. Backups are kept.</p>
      </Action>
    </div>
  );
}

function Card({ database }: { database: Database }) {
  const { Name, State, LoadError, DocumentsCount, TotalSize, NodesTopology: { Members = [], Promotables = [], Rehabs = [] } = {} } = database;
  const isServed = ["online", "idle"].includes(State.toLowerCase());
  const isRemote = State.includes("not on this node");
  const page = link("databases/documents", { database: Name });
  const facts = [DocumentsCount != null && counted(DocumentsCount, "document"), TotalSize && size(TotalSize.SizeInBytes)];
  return (
    <li class={isRemote ? "remote" : ""}>
      <div class="bar">
        <h2 class="grow">{isServed ? <a href={page}>{Name}</a> : Name}</h2>
        <span class={isServed ? "badge" : isRemote ? "badge plain" : "badge warning"}>{isRemote ? "on other nodes" : State}</span>
      </div>
      <p class="bar quiet">
        <span class="grow">{LoadError ?? facts.filter(Boolean).join(" · ")}</span>
        {Members.map(({ NodeTag, NodeUrl }) => isRemote && /^https?:/.test(NodeUrl ?? "")
          ? <a class="badge" href={`${NodeUrl}/studio/index.html${page}`}>Open on node {NodeTag}</a>
          : <span class="badge plain">Node {NodeTag}</span>)}
        {Promotables.map((each) => <span class="badge plain">{each.NodeTag} is catching up</span>)}
        {Rehabs.map((each) => <span class="badge warning">{each.NodeTag} is in rehab</span>)}
      </p>
      {may("operator") && <Buttons database={database} />}
    </li>
  );
}

export function Databases() {
  const answer = useAnswer<{ Databases: Database[] }>({ path: "databases" }, POLL_MS);
  const databases = answer.value?.Databases;
  const names = databases?.map((each) => each.Name) ?? [];
  const open = `pynori.open("${urlOf(encodeURIComponent(names[0] ?? "Shop"))}"${caller.value ? ', certificate="client.pem"' : ""})`;
  return (
    <div class="start">
      <Heading title="Databases">{may("operator") && <><LoadSample taken={names} /><CreateDatabase /></>}</Heading>
      {may("server") && <Attention />}
      {!databases ? <Pending answer={answer} /> : databases.length ? (
        <ul class="cards databases">{databases.map((each) => <Card key={each.Name} database={each} />)}</ul>
      ) : may("operator") ? (
        <Empty title="There is no database yet">
          <p>Create an empty one, load the sample shop to look around, or drop a file below.</p>
          <p>You can also <a href={link("server", { view: "Restore" })}>restore a backup</a>.</p>
        </Empty>
      ) : <Empty title="This certificate has no database"><p>An operator can give it access to one.</p></Empty>}
      {may("operator") && <DatabaseForFile taken={names} />}
      {may("server") && (
        <>
          <h2>Connect from Python</h2>
          <pre class="panel json">{`import pynori\n\nwith ${open} as db:\n    db.collection("Notes").put({"text": "Hello"})`}</pre>
        </>
      )}
    </div>
  );
}
