// The databases as cards or, if they are many, as a compact list that can be sorted.
import { useContext, useState } from "preact/hooks";
import { ActiveAlerts, alertCount } from "../../alerts";
import { recentDatabases } from "../../DatabaseChoice";
import { count, counted, dateOf, duration, size } from "../../format";
import { compareNames, hasText } from "../../names";
import { Action } from "../../parts/Action";
import { Empty } from "../../parts/basics";
import { List, type ListColumn } from "../../parts/List";
import { link, linkWith, replace, route } from "../../route";
import type { Database } from "../../server";
import { may, recall, remember } from "../../session";
import { Condition, Enable, Holders, isRemote, isServed, refusalOf, refusalToDelete } from "./state";

const FILTERED_FROM = 10;
const LISTED_FROM = 20;

interface Props {
  database: Database;
}

const documentsOf = ({ Name }: Database) => link("databases/documents", { database: Name });

function StateBadge({ database }: Props) {
  const trouble = database.LoadError ?? database.Condition ?? undefined;
  const usual = isServed(database) ? "badge" : "badge plain";
  return (
    <span class={trouble || database.Disabled ? "badge warning" : usual} title={trouble}>
      {database.State}
    </span>
  );
}

function AlertBadge({ database }: Props) {
  const alerts = alertCount(useContext(ActiveAlerts).filter((alert) => alert.Database === database.Name));
  return alerts ? <span class="badge warning">{counted(alerts, "alert")}</span> : null;
}

function BackupLink({ database: { Name, BackupInfo: backup } }: Props) {
  const age = backup && duration(Math.max(1_000, Date.now() - +dateOf(backup.LastBackup)));
  return (
    <a href={link("databases/backups", { database: Name })} title={backup?.LastBackup} class="quiet">
      {backup ? `Backed up ${age} ago` : "No backup yet"}
    </a>
  );
}

function Buttons({ database: { Name, Disabled, DocumentsCount, LockMode = "Unlock" } }: Props) {
  const body = { DatabaseNames: [Name] };
  return (
    <>
      {Disabled ? (
        <Enable name={Name} />
      ) : (
        <Action
          label="Disable"
          title={`Disable the database ${Name}?`}
          done={`${Name} is disabled.`}
          call={{ path: "admin/databases/disable", body }}
          check={refusalOf}
        >
          <p>
            All nodes close it, its tasks stop, and its clients get errors until you enable it again. Its data is kept.
          </p>
        </Action>
      )}
      <Action
        label="Delete"
        kind="danger"
        title={`Delete the database ${Name}?`}
        done={`${Name} is deleted.`}
        typeToConfirm={Name}
        disabled={LockMode !== "Unlock"}
        fields={[{ name: "keep", label: "Keep its files on disk", type: "checkbox" }]}
        call={({ keep }) => ({ method: "DELETE", path: "admin/databases", body: { ...body, HardDelete: !keep } })}
        check={refusalToDelete}
      >
        <p>
          This removes it from all nodes, with its {DocumentsCount ? counted(DocumentsCount, "document") : "documents"},
          indexes, tasks and settings. Backups are kept.
        </p>
      </Action>
    </>
  );
}

/** Returns the line of a card that tells of the database's content, or of why that is unknown. */
function factsOf(database: Database): string {
  const { LoadError, DocumentsCount, TotalSize, IsEncrypted, LockMode = "Unlock" } = database;
  const facts = [
    DocumentsCount != null && counted(DocumentsCount, "document"),
    TotalSize && size(TotalSize.SizeInBytes),
    IsEncrypted && "encrypted",
    LockMode !== "Unlock" && "protected from deletion",
  ].filter(Boolean);
  if (LoadError || facts.length) return LoadError ?? facts.join(" · ");
  if (database.Disabled) return "Closed on all nodes";
  return isRemote(database) ? "Its data is on other nodes" : "";
}

function Card({ database }: Props) {
  const { Name } = database;
  return (
    <li class={isRemote(database) ? "remote" : ""}>
      <div class="bar">
        <h2 class="grow">
          <a href={documentsOf(database)}>{Name}</a>
        </h2>
        <StateBadge database={database} />
      </div>
      <p class="bar quiet">
        <span class="grow">{factsOf(database)}</span>
        {isServed(database) &&
          may("server") &&
          ["Query", "Indexes"].map((title) => (
            <a href={link(`databases/${title.toLowerCase()}`, { database: Name })}>{title}</a>
          ))}
      </p>
      <Condition database={database} />
      {may("server") && (
        <p class="bar quiet">
          <BackupLink database={database} />
          <span class="grow" />
          <AlertBadge database={database} />
          <Holders database={database} page={documentsOf(database)} />
        </p>
      )}
      {may("operator") && (
        <div class="bar buttons">
          <a class="button" href={link("databases/group", { database: Name })}>
            Manage group
          </a>
          <Buttons database={database} />
        </div>
      )}
    </li>
  );
}

/** Shows a row for each database. `databases` is in the order of the names, so that its positions sort by name. */
function Rows({ databases }: { databases: Database[] }) {
  const alerts = useContext(ActiveAlerts);
  const urgencyOf = ({ Name }: Database) => alertCount(alerts.filter((alert) => alert.Database === Name));
  const positions = new Map(databases.map((database, position) => [database, position]));
  const columns: ListColumn<Database>[] = [
    {
      title: "Name",
      sort: (database) => positions.get(database)!,
      cell: (database) => <a href={documentsOf(database)}>{database.Name}</a>,
    },
    {
      title: "State",
      sort: (database) => (urgencyOf(database) ? "" : database.State), // those with alerts come first
      cell: (database) => (
        <>
          <StateBadge database={database} /> <AlertBadge database={database} />
        </>
      ),
    },
    {
      title: "Documents",
      kind: "number",
      sort: (database) => database.DocumentsCount ?? -1,
      cell: ({ DocumentsCount }) => (DocumentsCount == null ? "–" : count(DocumentsCount)),
    },
    {
      title: "Size",
      kind: "number",
      sort: (database) => database.TotalSize?.SizeInBytes ?? -1,
      cell: ({ TotalSize }) => (TotalSize ? size(TotalSize.SizeInBytes) : "–"),
    },
    {
      title: "Backup",
      sort: (database) => database.BackupInfo?.LastBackup ?? "",
      cell: (database) => <BackupLink database={database} />,
    },
    { title: "Nodes", cell: (database) => <Holders database={database} page={documentsOf(database)} /> },
  ];
  if (may("operator"))
    columns.push({ title: "Actions", kind: "actions", cell: (database) => <Buttons database={database} /> });
  return (
    <div class="compact">
      <List label="Databases" rows={databases} columns={columns} keyOf={(database) => database.Name} />
    </div>
  );
}

export function DatabaseList({ databases }: { databases: Database[] }) {
  const { filter = "" } = route.value.given;
  const [chosenLayout, setChosenLayout] = useState(() => recall("database layout", ""));
  const areMany = databases.length >= FILTERED_FROM;
  const usualLayout = databases.length >= LISTED_FROM ? "List" : "Cards";
  const layout = (areMany && chosenLayout) || usualLayout;
  const shown = databases
    .filter(({ Name }) => hasText(Name, filter))
    .sort((one, other) => compareNames(one.Name, other.Name));
  const recent = areMany && !filter ? recentDatabases(databases.map(({ Name }) => Name)) : [];

  function choose(name: string) {
    remember("database layout", name);
    setChosenLayout(name);
  }

  return (
    <>
      {(filter || areMany) && (
        <div class="bar">
          <input
            type="search"
            aria-label="Filter"
            placeholder={`Filter ${counted(databases.length, "database")}`}
            spellcheck={false}
            value={filter}
            onInput={(event) => replace(linkWith({ filter: event.currentTarget.value }))}
          />
          <span class="grow" />
          {["Cards", "List"].map((name) => (
            <button type="button" aria-pressed={name === layout} onClick={() => choose(name)}>
              {name}
            </button>
          ))}
        </div>
      )}
      {recent.length > 0 && (
        <nav class="bar" aria-label="Recent databases">
          <span class="quiet">Recent</span>
          {recent.map((name) => (
            <a class="badge" href={link("databases/documents", { database: name })}>
              {name}
            </a>
          ))}
        </nav>
      )}
      {!shown.length && <Empty title="No database has this in its name" />}
      {shown.length > 0 && layout === "List" && <Rows databases={shown} />}
      {shown.length > 0 && layout !== "List" && (
        <ul class="cards databases">
          {shown.map((database) => (
            <Card key={database.Name} database={database} />
          ))}
        </ul>
      )}
    </>
  );
}
