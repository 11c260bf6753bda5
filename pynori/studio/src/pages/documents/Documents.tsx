// The documents of a collection or of the whole database, the one that changed last first.
import { useContext, useState } from "preact/hooks";
import { fieldsOf } from "../../fields";
import { counted, queryOf } from "../../format";
import { type JsonObject, metadata, spell } from "../../json";
import { Action, Dialog, Field } from "../../parts/actions";
import { Copy, Empty, Heading, KnownCollections, Pending, Problem, Tabs, chosenTab } from "../../parts/basics";
import { JsonView } from "../../parts/JsonView";
import { Operation, type Started } from "../../parts/Operation";
import { Table, titlesOf } from "../../parts/Table";
import { linkWith, linkWithin, replace, route } from "../../route";
import { asCurl, databasePath, urlOf, useAnswer } from "../../server";
import { may, recall, remember } from "../../session";
import { PAGE_SIZE, listing, usePages } from "./pagesOf";
import { Schema } from "./Schema";
import { editable, newIdLike } from "./stored";

const VIEWS = ["Table", "JSON", "Schema"];
const NAMED_IDS_MAX = 20;

interface Place {
  database: string;
  collection?: string;
}

/** The address has the chosen columns, one in each line; without them, the last choice in this browser holds. */
function useColumns({ database, collection }: Place): [string[] | undefined, (columns?: string[]) => void] {
  const key = `columns/${database}/${collection ?? ""}`;
  const [, redraw] = useState({});
  function choose(columns?: string[]) {
    remember(key, columns ?? null);
    replace(linkWith({ columns: columns?.join("\n") }));
    redraw({});
  }
  return [route.value.given.columns?.split("\n") ?? recall(key, undefined), choose];
}

function ColumnChoice({ rows, chosen, choose }: { rows: JsonObject[]; chosen?: string[]; choose: (columns?: string[]) => void }) {
  const [isOpen, setOpen] = useState(false);
  const shown = chosen ?? titlesOf(rows);
  const paths = () => fieldsOf(rows).map((each) => each.path).filter((each) => !each.endsWith("[]"));
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>Columns</button>
      {isOpen && (
        <Dialog title="Columns" onClose={() => setOpen(false)}>
          <div class="bar">
            <button type="button" onClick={() => choose([])}>Only the id</button>
            <button type="button" onClick={() => choose()}>Reset</button>
          </div>
          <div class="fields">
            {[...new Set([...paths(), ...titlesOf(rows), ...shown])].map((name) => (
              <Field
                key={name} type="checkbox" label={name} value={shown.includes(name) ? "true" : ""}
                onChange={(isOn) => choose(isOn ? [...shown, name] : shown.filter((each) => each !== name))}
              />
            ))}
          </div>
        </Dialog>
      )}
    </>
  );
}

function Selected({ database, rows, clear }: { database: string; rows: JsonObject[]; clear: () => void }) {
  const ids = rows.map((row) => metadata(row, "@id"));
  const path = databasePath(database, "bulk_docs");
  const deletion = (row: JsonObject) => ({ Type: "DELETE", Id: metadata(row, "@id"), ChangeVector: metadata(row, "@change-vector") });
  const clone = (row: JsonObject) =>
    `{"Type": "PUT", "Id": ${JSON.stringify(newIdLike(metadata(row, "@id")))}, "Document": ${editable(spell(row))}}`;
  return (
    <div class="bar note">
      <strong class="grow">{counted(rows.length, "document")} selected</strong>
      <Copy label="Copy JSON" text={() => spell(rows, "")} />
      <Action label="Clone" needs="write" call={() => ({ path, body: `{"Commands": [${rows.map(clone)}]}` })} onDone={clear} />
      <Action
        label="Delete" kind="danger" needs="write" title={`Delete ${counted(rows.length, "document")}?`}
        call={() => ({ path, body: { Commands: rows.map(deletion) } })} onDone={clear}
      >
        <p>{ids.slice(0, NAMED_IDS_MAX).join(", ")}{ids.length > NAMED_IDS_MAX && ` and ${ids.length - NAMED_IDS_MAX} more`}</p>
        <p class="quiet">Their attachments, counters and time series are deleted too. If one has changed since it was shown, none is deleted.</p>
      </Action>
      <button type="button" onClick={clear}>Clear</button>
    </div>
  );
}

function Rows({ database, collection, rows, total }: Place & { rows: JsonObject[]; total: number }) {
  const [selected, setSelected] = useState(new Map<string, JsonObject>());
  const [chosen, choose] = useColumns({ database, collection });
  const { error, ...pages } = usePages(database, collection, rows);
  const view = chosenTab(VIEWS);
  function set(changed: JsonObject[], isSelected: boolean) {
    const next = new Map(selected);
    for (const row of changed) isSelected ? next.set(metadata(row, "@id"), row) : next.delete(metadata(row, "@id"));
    setSelected(next);
  }
  return (
    <>
      <div class="bar">
        <Tabs names={VIEWS} /><span class="grow" />
        {view === "JSON" && total > rows.length && <span class="quiet">The {rows.length} newest</span>}
        {view === "Table" && <ColumnChoice rows={rows} chosen={chosen} choose={choose} />}
      </div>
      <Problem error={error} />
      {view === "Schema" ? <Schema database={database} collection={collection} /> : view === "JSON" ? <JsonView value={rows} /> : (
        <Table rows={rows} chosen={chosen} source={{ total, ...pages }} selection={{ has: (row) => selected.has(metadata(row, "@id")), set }} />
      )}
      {selected.size > 0 && <Selected database={database} rows={[...selected.values()]} clear={() => setSelected(new Map())} />}
    </>
  );
}

function Nothing({ database, isBlank }: { database: string; isBlank: boolean }) {
  return (
    <Empty title="There are no documents here">
      {!may("write") ? <p>Documents appear here when a program stores them.</p> : (
        <p>Write a new document, or <a href={linkWithin("databases/import")}>import a CSV, JSON or Excel file</a>.</p>
      )}
      {isBlank && <div><Action label="Load the sample" needs="admin" call={{ method: "POST", path: databasePath(database, "studio/sample-data") }} /></div>}
    </Empty>
  );
}

function Collection({ database, collection }: Place) {
  const call = listing(database, collection, 0, PAGE_SIZE);
  const answer = useAnswer<{ Results: JsonObject[] }>(call);
  const known = useContext(KnownCollections);
  const [deletion, setDeletion] = useState<Started>();
  const rows = answer.value?.Results;
  const counts = collection ? new Map(Object.entries(known?.Collections ?? {})).get(collection) : known?.CountOfDocuments;
  const total = rows && rows.length < PAGE_SIZE ? rows.length : Math.max(counts ?? 0, rows?.length ?? 0);
  const query = queryOf(collection);
  return (
    <>
      <Heading title={collection || "All documents"} note={total ? `${counted(total, "document")}, newest first` : ""}>
        <Copy label="Copy as curl" text={asCurl(call)} />
        {total > 0 && may("server") && (
          <a class="button" href={urlOf(databasePath(database, "streams/queries", { query, format: "csv" }))} download>Export CSV</a>
        )}
        {collection && total > 0 && (
          <Action
            label="Delete all" kind="danger" needs="write" title={`Delete all ${counted(total, "document")} of ${collection}?`}
            typeToConfirm={collection} call={{ method: "DELETE", path: databasePath(database, "queries"), body: { Query: query } }}
            done="" onDone={setDeletion}
          />
        )}
        <a class="button" href={linkWithin("databases/query", { query })}>Query these</a>
        {may("write") && <a class="button primary" href={linkWithin("databases/edit", { collection })}>New document</a>}
      </Heading>
      {deletion && <Operation id={deletion.OperationId} database={database} label="The deletion" />}
      {!rows ? <Pending answer={answer} /> : rows.length ? <Rows database={database} collection={collection} rows={rows} total={total} />
        : <Nothing database={database} isBlank={known?.CountOfDocuments === 0} />}
    </>
  );
}

export function Documents({ database }: { database: string }) {
  const { collection } = route.value.given;
  return <Collection key={collection} database={database} collection={collection} />;
}
