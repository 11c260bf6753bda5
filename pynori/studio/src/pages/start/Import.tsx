// Imports a file after a preview of its columns and types, and exports the database as a dump.
import { useEffect, useState } from "preact/hooks";
import { count, counted, size } from "../../format";
import { type JsonObject, member } from "../../json";
import { Field, type Values, perform } from "../../parts/actions";
import { Copy, Heading, Pending, Problem, download } from "../../parts/basics";
import { FileDrop } from "../../parts/FileDrop";
import { List } from "../../parts/List";
import { Operation } from "../../parts/Operation";
import { Table } from "../../parts/Table";
import { linkWithin } from "../../route";
import { type Answer, type Call, asCurl, ask, databasePath, urlOf } from "../../server";
import { droppedFile, stemOf } from "./creating";

const PREVIEW_SIZE_BYTES = 16 * 2 ** 20; // of a text file, only so much is sent for a preview
const PEEK_SIZE_BYTES = 65_536;
const TYPING_PAUSE_MS = 400;
const REJECTED_SHOWN = 100;
const TYPES = ["text", "number", "boolean", "date", "json"];
const OPTIONS = [
  { name: "decimal", label: "Numbers", options: [["", "Detect"], ["point", "1,234.5"], ["comma", "1.234,5"]] as const },
  { name: "date-format", label: "Date format", placeholder: "%d.%m.%Y" },
  { name: "separator", label: "Separator" }, { name: "encoding", label: "Encoding", placeholder: "windows-1250" },
  { name: "heading-line", label: "Line of the header", placeholder: "0 for none" }, { name: "sheet", label: "Sheet" },
  { name: "null", label: "Word for a missing value", placeholder: "NA" }, { name: "rows-at", label: "Path of the rows in JSON" },
];

interface Rejection {
  line: number;
  reason: string;
}

interface Preview {
  File: { Kind: string; Encoding?: string; Separator?: string; Sheet?: string; HeadingLine?: number; Columns?: Record<string, string> };
  Notes: string[];
  RowsRead: number;
  IsWholeFile: boolean;
  Rows: { Id: string | null; Document: JsonObject }[];
  RejectedRows: Rejection[];
  Error: string | null;
}

interface Imported {
  Stored?: number;
  Replaced?: number;
  Notes?: string[];
  RejectedRows?: Rejection[];
  Documents?: { ReadCount: number; ErroredCount?: number };
}

function Rejected({ rows }: { rows: Rejection[] }) {
  if (!rows.length) return null;
  return (
    <>
      <div class="bar">
        <h2 class="grow">{counted(rows.length, "rejected row")}</h2>
        <button type="button" onClick={() => download("rejected.jsonl", rows.map((each) => `${JSON.stringify(each)}\n`))}>Save them</button>
      </div>
      <List
        label="Rejected rows" rows={rows.slice(0, REJECTED_SHOWN)}
        columns={[{ title: "Line", kind: "number", cell: (row) => `${row.line}` }, { title: "Reason", kind: "wrap", cell: (row) => row.reason }]}
      />
    </>
  );
}

function Run({ database, callOf, collection }: { database: string; callOf: (id?: number) => Call; collection?: string }) {
  const [running, setRunning] = useState<{ id?: number }>();
  const [{ value, error }, setAnswer] = useState<Answer<Imported>>({});
  async function start() {
    setRunning({});
    setAnswer({});
    const id = (await ask<{ Id: number }>({ path: databasePath(database, "operations/next-operation-id") })).value?.Id;
    setRunning({ id });
    setAnswer(await perform("Import", callOf(id)));
    setRunning(undefined);
  }
  return (
    <>
      <div class="bar">
        <button type="button" class="primary" disabled={Boolean(running)} onClick={start}>Import</button>
        <Copy label="Copy as curl" text={() => asCurl(callOf())} />
      </div>
      {running?.id !== undefined && <Operation id={running.id} database={database} label="The import" />}
      <Problem error={error} />
      {value && (
        <p class="note" role="status">
          Imported {counted(value.Stored ?? value.Documents?.ReadCount ?? 0, "document")}
          {value.Replaced ? `, of which ${count(value.Replaced)} replaced existing ones` : ""}.{" "}
          {value.Documents?.ErroredCount ? `${count(value.Documents.ErroredCount)} failed. ` : ""}{value.Notes?.join(" ")}{" "}
          <a href={linkWithin("databases/documents", { collection })}>Show the documents</a>
        </p>
      )}
      <Rejected rows={value?.RejectedRows ?? []} />
    </>
  );
}

function Previewed({ preview, types, onType }: { preview: Preview; types: Values; onType: (column: string, type: string) => void }) {
  const { Kind, Encoding, Separator, Sheet, HeadingLine, Columns = {} } = preview.File;
  const facts = [Kind, Encoding, Separator && `separator: ${Separator}`, Sheet && `sheet ${Sheet}`];
  const rows = preview.Rows.map(({ Id, Document }) => ({ ...(Id ? { "@id": Id } : {}), ...Document }));
  return (
    <>
      <h2>Preview</h2>
      <p class="quiet">
        {facts.filter(Boolean).join(" · ")} · {preview.IsWholeFile ? "" : "more than "}{counted(preview.RowsRead, "row")}. Nothing is stored yet.
      </p>
      {preview.Notes.map((each) => <p class="note">{each}</p>)}
      <Problem error={preview.Error ?? undefined} />
      <div class="fields" role="group" aria-label="Columns and types">
        {Object.entries(Columns).map(([name, type]) => {
          const chosen = `${member(types, name) ?? ""}`;
          return HeadingLine == null ? <p><strong>{name}</strong><br /><span class="quiet">{type}</span></p> : (
            <Field label={name} value={chosen} options={[["", chosen ? "Detect" : `${type} (detected)`], ...TYPES]} onChange={(to) => onType(name, to)} />
          );
        })}
      </div>
      {rows.length > 0 && <div class="sample"><Table rows={rows} /></div>}
      <Rejected rows={preview.RejectedRows} />
    </>
  );
}

function TableImport({ database, file }: { database: string; file: File }) {
  const [options, setOptions] = useState<Values>({ collection: stemOf(file) });
  const [types, setTypes] = useState<Values>({});
  const [answer, setAnswer] = useState<Answer<Preview>>({});
  const given = {
    name: file.name, ...Object.fromEntries(Object.entries(options).filter(([, value]) => value)),
    type: Object.entries(types).filter(([, type]) => type).map((each) => each.join("=")),
  };
  const path = databasePath(database, "import", { ...given, "dry-run": true });
  useEffect(() => {
    const controller = new AbortController();
    const isCut = file.size > PREVIEW_SIZE_BYTES && /\.(csv|tsv|txt|jsonl?|ndjson)$/i.test(file.name);
    const timer = setTimeout(async () => {
      const found = await ask<Preview>({ path, body: isCut ? file.slice(0, PREVIEW_SIZE_BYTES) : file, as: "exact" }, controller.signal);
      if (controller.signal.aborted) return;
      // An export names the collection of each document itself.
      const isExport = !answer.status && (await file.slice(0, PEEK_SIZE_BYTES).text()).includes("@collection");
      setAnswer(found);
      if (isExport) setOptions({});
    }, answer.status ? TYPING_PAUSE_MS : 0);
    return () => (controller.abort(), clearTimeout(timer));
  }, [path]);
  const bound = (name: string) => ({ value: options[name], onChange: (value: string) => setOptions({ ...options, [name]: value }) });
  const callOf = (id?: number) => ({ path: databasePath(database, "import", { ...given, "operation-id": id }), body: file });
  return (
    <>
      <div class="fields">
        <Field label="Collection" placeholder="From each row's @metadata" {...bound("collection")} />
        <Field label="Id column" options={[["", "Automatic"], ...Object.keys(answer.value?.File.Columns ?? {})]} {...bound("id-field")} />
      </div>
      <details open={Boolean(answer.error) || undefined}>
        <summary>How the file is read</summary>
        <div class="fields">{OPTIONS.map((each) => <Field {...each} {...bound(each.name)} />)}</div>
      </details>
      <Run database={database} callOf={callOf} collection={options.collection} />
      {!answer.value ? <Pending answer={answer} />
        : <Previewed preview={answer.value} types={types} onType={(column, type) => setTypes({ ...types, [column]: type })} />}
    </>
  );
}

function ExportDump({ database }: { database: string }) {
  const [{ error, status }, setAnswer] = useState<Answer<Blob>>({ status: 200 });
  const call: Call = { path: databasePath(database, "smuggler/export"), body: {}, as: "blob" };
  async function save() {
    setAnswer({});
    const answer = await perform<Blob>("Export a dump", call);
    setAnswer(answer);
    if (answer.value) download(`${database}.ravendbdump`, answer.value);
  }
  return (
    <>
      <h2>Export</h2>
      <div class="bar">
        <button type="button" disabled={!status && !error} onClick={save}>Export a dump</button>
        <a class="button" href={urlOf(databasePath(database, "export"))} download={`${database}.jsonl`}>Export as JSON lines</a>
        <Copy label="Copy as curl" text={`${asCurl(call)} -o export.ravendbdump`} />
      </div>
      <Problem error={error} />
    </>
  );
}

export function Import({ database }: { database: string }) {
  const [{ file, number }, setChosen] = useState({ file: droppedFile.peek(), number: 0 });
  useEffect(() => void (droppedFile.value = undefined), []);
  return (
    <>
      <Heading title="Import and export" />
      <FileDrop onFiles={([first]) => setChosen({ file: first, number: number + 1 })}>
        {file ? `${file.name}, ${size(file.size)}. Drop or choose another file` : "Drop or choose a file: CSV, JSON, Excel or a RavenDB dump"}
      </FileDrop>
      {!file ? <ExportDump database={database} /> : /\.ravendbdump$/i.test(file.name) ? (
        <>
          <p>A dump brings its documents and indexes. They replace those of {database} with the same ids and names.</p>
          <Run key={number} database={database} callOf={(operationId) => ({ path: databasePath(database, "smuggler/import", { operationId }), body: file })} />
        </>
      ) : <TableImport key={number} database={database} file={file} />}
    </>
  );
}
