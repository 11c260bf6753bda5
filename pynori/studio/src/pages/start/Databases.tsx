// The start page: what needs attention, the databases, and how a program reaches one.
import { counted, dateOf, duration, size } from "../../format";
import { Action } from "../../parts/Action";
import { Empty, Heading, Moment, Pending } from "../../parts/basics";
import { Field } from "../../parts/Field";
import { link, linkWith, replace, route } from "../../route";
import { type Database, pathOf, urlOf, useAnswer } from "../../server";
import { caller, may } from "../../session";
import { alertLink } from "../operations/alertPage";
import { CreateDatabase, DatabaseForFile, LoadSample } from "./creating";
import { Enable, Holders, isRemote, isServed, refusalOf } from "./state";

const POLL_MS = 3_000;
const ALERTS_SHOWN = 3;
const FILTER_CARDS_MIN = 10;

interface Alert {
  Id: string;
  Kind: string;
  Database: string | null;
  Severity: string;
  Text: string;
  Advice: string;
  Since: string;
}

function AlertRow({ alert }: { alert: Alert }) {
  const { Id, Database, Severity, Text, Advice, Since } = alert;
  return (
    <div class="alert">
      <span class={Severity === "hint" ? "badge plain" : "badge warning"}>{Severity}</span>
      <p class="grow">
        {Database && <strong>{Database}: </strong>}
        {Text}
        <br />
        <span class="quiet">
          {Advice.split("`").map((part, index) => (index % 2 ? <code>{part}</code> : part))} Since{" "}
          <Moment utc={Since} />.
        </span>
      </p>
      {alertLink(alert) && (
        <a class="button" href={alertLink(alert)}>
          Show
        </a>
      )}
      {may(Database ? "admin" : "operator", Database ?? "") && (
        <Action label="Dismiss" call={{ method: "POST", path: pathOf("admin/alerts/dismiss", { id: Id }) }} />
      )}
    </div>
  );
}

/** Shows the first few alerts, and folds the others away. */
function Attention({ alerts }: { alerts: Alert[] }) {
  if (!alerts.length) return null;
  const row = (alert: Alert) => <AlertRow key={alert.Id} alert={alert} />;
  return (
    <section class="box" aria-label="Needs attention">
      <h2>Needs attention</h2>
      {alerts.slice(0, ALERTS_SHOWN).map(row)}
      {alerts.length > ALERTS_SHOWN && (
        <details>
          <summary>{counted(alerts.length - ALERTS_SHOWN, "more alert")}</summary>
          {alerts.slice(ALERTS_SHOWN).map(row)}
        </details>
      )}
    </section>
  );
}

function Buttons({ database: { Name, Disabled, DocumentsCount, LockMode = "Unlock" } }: { database: Database }) {
  const body = { DatabaseNames: [Name] };
  return (
    <div class="bar buttons">
      <a class="button" href={link("databases/group", { database: Name })}>
        Manage group
      </a>
      {Disabled ? (
        <Enable name={Name} />
      ) : (
        <Action
          label="Disable"
          title={`Disable the database ${Name}?`}
          call={{ path: "admin/databases/disable", body }}
          check={refusalOf}
        >
          <p>All nodes close it, and its clients get errors until you enable it again. Its data is kept.</p>
        </Action>
      )}
      <Action
        label="Delete"
        kind="danger"
        title={`Delete the database ${Name}?`}
        typeToConfirm={Name}
        disabled={LockMode !== "Unlock"}
        fields={[{ name: "keep", label: "Keep its files on disk", type: "checkbox" }]}
        call={({ keep }) => ({ method: "DELETE", path: "admin/databases", body: { ...body, HardDelete: !keep } })}
      >
        <p>
          This removes it from all nodes{DocumentsCount ? `, with its ${counted(DocumentsCount, "document")}` : ""}.
          Backups are kept.
        </p>
      </Action>
    </div>
  );
}

/** Shows one database with its state, size, last backup, nodes and actions. */
function Card({ database, alerts }: { database: Database; alerts: number }) {
  const {
    Name,
    State,
    LoadError,
    DocumentsCount,
    TotalSize,
    BackupInfo: backup,
    IsEncrypted,
    LockMode = "Unlock",
  } = database;
  const page = link("databases/documents", { database: Name });
  const facts = [
    DocumentsCount != null && counted(DocumentsCount, "document"),
    TotalSize && size(TotalSize.SizeInBytes),
    IsEncrypted && "encrypted",
    LockMode !== "Unlock" && "protected from deletion",
  ].filter(Boolean);
  const age = backup && duration(Math.max(1_000, Date.now() - +dateOf(backup.LastBackup)));
  return (
    <li class={isRemote(database) ? "remote" : ""}>
      <div class="bar">
        <h2 class="grow">
          <a href={page}>{Name}</a>
        </h2>
        <span class={isServed(database) ? "badge" : isRemote(database) ? "badge plain" : "badge warning"}>{State}</span>
      </div>
      <p class="bar quiet">
        <span class="grow">
          {LoadError ??
            (facts.join(" · ") ||
              (database.Disabled ? "Closed on all nodes" : isRemote(database) && "Its data is on other nodes"))}
        </span>
        {isServed(database) &&
          may("server") &&
          ["Query", "Indexes"].map((title) => (
            <a href={link(`databases/${title.toLowerCase()}`, { database: Name })}>{title}</a>
          ))}
      </p>
      {may("server") && (
        <p class="bar quiet">
          <a href={link("databases/backups", { database: Name })} title={backup?.LastBackup} class="quiet">
            {backup ? `Backed up ${age} ago` : "No backup yet"}
          </a>
          <span class="grow" />
          {alerts > 0 && <span class="badge warning">{counted(alerts, "alert")}</span>}
          <Holders database={database} page={page} />
        </p>
      )}
      {may("operator") && <Buttons database={database} />}
    </li>
  );
}

function Cards({ databases, alerts }: { databases: Database[]; alerts: Alert[] }) {
  const { filter = "" } = route.value.given;
  const shown = databases.filter((database) => database.Name.toLowerCase().includes(filter.toLowerCase()));
  const alertsOf = ({ Name }: Database) =>
    alerts.filter((alert) => alert.Database === Name && alert.Severity !== "hint").length;
  return (
    <>
      {(filter || databases.length >= FILTER_CARDS_MIN) && (
        <div class="bar">
          <Field label="Filter" value={filter} onChange={(text) => replace(linkWith({ filter: text }))} />
        </div>
      )}
      {shown.length ? (
        <ul class="cards databases">
          {shown.map((database) => (
            <Card key={database.Name} database={database} alerts={alertsOf(database)} />
          ))}
        </ul>
      ) : (
        <Empty title="No database has this in its name" />
      )}
    </>
  );
}

export function Databases() {
  const answer = useAnswer<{ Databases: Database[] }>({ path: "databases" }, POLL_MS);
  const alerts = useAnswer<{ Alerts?: Alert[] }>({ path: "alerts" }, POLL_MS).value?.Alerts ?? [];
  const databases = answer.value?.Databases;
  const names = databases?.map((database) => database.Name) ?? [];
  const open = `pynori.open("${urlOf(encodeURIComponent(names[0] ?? "Shop"))}"${caller.value ? ', certificate="client.pem"' : ""})`;
  return (
    <div class="start">
      <Heading title="Databases">
        {may("operator") && (
          <>
            <LoadSample taken={names} />
            <CreateDatabase />
          </>
        )}
      </Heading>
      <Attention alerts={alerts} />
      {!databases ? (
        <Pending answer={answer} />
      ) : databases.length ? (
        <Cards databases={databases} alerts={alerts} />
      ) : may("operator") ? (
        <Empty title="There is no database yet">
          <p>Create an empty one, load the sample to look around, or drop a file below.</p>
          <p>
            You can also <a href={link("server", { view: "Restore" })}>restore a backup</a>.
          </p>
        </Empty>
      ) : (
        <Empty title="This certificate has no database">
          <p>An operator can give it access to one.</p>
        </Empty>
      )}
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
