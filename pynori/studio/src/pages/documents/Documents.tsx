// Lists the documents of a collection or of the whole database, most recently changed first.
import { useContext, useEffect, useMemo, useRef, useState } from "preact/hooks";
import { fieldsOf } from "../../fields";
import { counted, queryOf } from "../../format";
import { type JsonObject, metadata } from "../../json";
import { Action } from "../../parts/Action";
import { chosenTab, Empty, Heading, KnownCollections, Pending, Problem, Tabs } from "../../parts/basics";
import { CopyRequest } from "../../parts/CopyRequest";
import { titlesOf } from "../../parts/columns";
import { Dialog } from "../../parts/Dialog";
import { Download } from "../../parts/Download";
import { Field } from "../../parts/Field";
import { JsonView } from "../../parts/JsonView";
import { Operation, type Started } from "../../parts/Operation";
import { Table } from "../../parts/Table";
import { linkWith, linkWithin, paging, replace, route } from "../../route";
import { databasePath, post, useAnswer } from "../../server";
import { may, recall, remember } from "../../session";
import { sampleCall } from "../start/creating";
import { isShortened, listing, PAGE_SIZE, usePages } from "./pagesOf";
import { Schema } from "./Schema";
import { Selected } from "./Selected";

const VIEWS = ["Table", "JSON", "Schema"];
const SCROLL_PAUSE_MS = 200;

interface Place {
  database: string;
  collection?: string;
}

/**
 * Returns the chosen columns and a function that changes them. They come from the URL, one per line, or else from the
 * last choice in this browser. Undefined means the default columns.
 */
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

/** Shows the button and the dialog for choosing columns. `usual` are those that are shown without a choice. */
function ColumnChoice({
  rows,
  usual,
  chosen,
  choose,
}: {
  rows: JsonObject[];
  usual: string[];
  chosen?: string[];
  choose: (columns?: string[]) => void;
}) {
  const [isOpen, setOpen] = useState(false);
  const shown = chosen ?? usual;
  const paths = () =>
    fieldsOf(rows)
      .map((field) => field.path)
      .filter((path) => !path.endsWith("[]"));
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        Columns
      </button>
      {isOpen && (
        <Dialog title="Columns" onClose={() => setOpen(false)}>
          <div class="bar">
            <button type="button" onClick={() => choose([])}>
              Only the id
            </button>
            <button type="button" onClick={() => choose()}>
              Reset
            </button>
          </div>
          <div class="fields">
            {[...new Set([...paths(), ...titlesOf(rows), ...usual, ...shown])].map((name) => (
              <Field
                key={name}
                type="checkbox"
                label={name}
                value={shown.includes(name) ? "true" : ""}
                onChange={(isOn) => choose(isOn ? [...shown, name] : shown.filter((column) => column !== name))}
              />
            ))}
          </div>
        </Dialog>
      )}
    </>
  );
}

/** Keeps the top row in the address, for the browser's Back button and for links. */
function useTopRow(): { start: number; onTop: (index: number) => void } {
  const timer = useRef<number>();
  useEffect(() => () => clearTimeout(timer.current), []);
  function onTop(index: number) {
    const { hash } = location;
    clearTimeout(timer.current);
    timer.current = setTimeout(
      () => location.hash === hash && replace(linkWith({ start: index ? `${index}` : "" })),
      SCROLL_PAUSE_MS,
    );
  }
  return { start: paging().start, onTop };
}

/** Shows the documents as a table, as JSON or as a schema. `rows` is the first page, and the table fetches the rest. */
function Rows({ database, collection, rows, total }: Place & { rows: JsonObject[]; total: number }) {
  const [selected, setSelected] = useState(new Map<string, JsonObject>());
  const [chosen, choose] = useColumns({ database, collection });
  const { error, unusual, ...pages } = usePages(database, collection, rows, total);
  // The columns are derived from the first page and from later documents that have additional fields.
  const models = useMemo(() => [...rows, ...unusual], [rows, unusual]);
  const isMixed = Object.keys(useContext(KnownCollections)?.Collections ?? {}).length > 1 && !collection;
  const source = { total, ...pages, ...useTopRow() };
  const view = chosenTab(VIEWS);
  function set(changed: JsonObject[], isSelected: boolean) {
    const next = new Map(selected);
    for (const row of changed) isSelected ? next.set(metadata(row, "@id"), row) : next.delete(metadata(row, "@id"));
    setSelected(next);
  }
  const notes = [
    total > rows.length && `The ${rows.length} newest.`,
    rows.some(isShortened) && "Large documents are shortened.",
  ];
  return (
    <>
      <div class="bar toolbar">
        <Tabs names={VIEWS} />
        <span class="grow" />
        {view === "JSON" && <span class="quiet">{notes.filter(Boolean).join(" ")}</span>}
        {selected.size > 0 && (
          <Selected database={database} rows={[...selected.values()]} clear={() => setSelected(new Map())} />
        )}
        {view === "Table" && (
          <ColumnChoice rows={models} usual={titlesOf(models, isMixed)} chosen={chosen} choose={choose} />
        )}
      </div>
      <Problem error={error} />
      {view === "Schema" ? (
        <Schema database={database} collection={collection} />
      ) : view === "JSON" ? (
        <JsonView value={rows} />
      ) : (
        <Table
          rows={models}
          chosen={chosen}
          isMixed={isMixed}
          source={source}
          selection={{ all: rows, has: (row) => selected.has(metadata(row, "@id")), set }}
        />
      )}
    </>
  );
}

/** Says that there are no documents. If the whole database is empty (`isBlank`), it offers sample data. */
function Nothing({ database, isBlank }: { database: string; isBlank: boolean }) {
  return (
    <Empty title="There are no documents here">
      {!may("write") ? (
        <p>Documents appear here when a program stores them.</p>
      ) : (
        <p>
          Write a new document, or <a href={linkWithin("databases/import")}>import a CSV, JSON or Excel file</a>.
        </p>
      )}
      {isBlank && (
        <div class="bar">
          <Action label="Load the sample" needs="admin" call={sampleCall(database)} done="The sample is loaded." />
          <Action
            label="Load the shop for RavenDB's examples"
            needs="admin"
            call={{ method: "POST", path: databasePath(database, "studio/sample-data") }}
            done="The shop is loaded, with its indexes, revisions and attachments."
          />
        </div>
      )}
    </Empty>
  );
}

/** Shows the page of a collection, or of all documents. The first page is fetched again when their number changes. */
function Collection({ database, collection }: Place) {
  const call = listing(database, collection, 0, PAGE_SIZE);
  const known = useContext(KnownCollections);
  const counts = !collection
    ? known?.CountOfDocuments
    : Object.entries(known?.Collections ?? {}).find(([name]) => name.toLowerCase() === collection.toLowerCase())?.[1];
  const answer = useAnswer<{ Results: JsonObject[] }>(call, undefined, counts);
  const [deletion, setDeletion] = useState<Started>();
  // A table that opens scrolled down has to know its length, so it waits for the counts of the collections.
  const rows = known || !paging().start ? answer.value?.Results : undefined;
  const total = rows && rows.length < PAGE_SIZE ? rows.length : Math.max(counts ?? 0, rows?.length ?? 0);
  const query = queryOf(collection);
  return (
    <>
      <Heading title={collection || "All documents"} note={total ? `${counted(total, "document")}, newest first` : ""}>
        <CopyRequest
          call={{
            path: databasePath(database, collection ? "collections/docs" : "docs", {
              name: collection,
              pageSize: PAGE_SIZE,
            }),
          }}
        />
        {total > 0 && may("server") && (
          <Download
            label="Export CSV"
            name={`${collection ?? database}.csv`}
            call={post(databasePath(database, "streams/queries", { format: "csv" }), { Query: query })}
          />
        )}
        {collection && total > 0 && (
          <Action
            label="Delete all"
            kind="danger"
            needs="write"
            title={`Delete all ${counted(total, "document")} of ${collection}?`}
            typeToConfirm={collection}
            call={{ method: "DELETE", path: databasePath(database, "queries"), body: { Query: query } }}
            done=""
            onDone={setDeletion}
          />
        )}
        <a class="button" href={linkWithin("databases/query", { query })}>
          Query these
        </a>
        {may("write") && (
          <a class="button primary" href={linkWithin("databases/edit", { collection })}>
            New document
          </a>
        )}
      </Heading>
      {deletion && <Operation id={deletion.OperationId} database={database} label="The deletion" />}
      {!rows ? (
        <Pending answer={answer} />
      ) : rows.length ? (
        <Rows database={database} collection={collection} rows={rows} total={total} />
      ) : (
        <Nothing database={database} isBlank={known?.CountOfDocuments === 0} />
      )}
    </>
  );
}

export function Documents({ database }: { database: string }) {
  const { collection } = route.value.given;
  return <Collection key={collection} database={database} collection={collection} />;
}
