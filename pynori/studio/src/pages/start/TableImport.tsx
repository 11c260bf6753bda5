// The import of a CSV, JSON, Excel or Parquet file: a preview of its columns and types, which follows the options.
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { count, counted } from "../../format";
import { type JsonObject, member } from "../../json";
import { download, KnownCollections, Pending } from "../../parts/basics";
import { Field, type Values } from "../../parts/Field";
import { List } from "../../parts/List";
import { Table } from "../../parts/Table";
import { linkWithin } from "../../route";
import { type Answer, ask, databasePath } from "../../server";
import { nameForFile, nameFrom } from "./creating";
import { type ImportDraft, importDrafts } from "./importDrafts";
import { describeEffect } from "./importEffect";
import { Advice, ENCODING, LISTS, type OnAdvice, OPTIONS, STORED } from "./importOptions";
import { PREVIEW_SIZE_BYTES, Run } from "./running";
import { isWorthImporting, type Sheet, sheetLabel, useSheets } from "./sheets";

const TYPING_PAUSE_MS = 300;
const REJECTED_SHOWN = 100;
const TYPES = ["text", "number", "boolean", "date", "json"];

interface Rejection {
  line: number;
  reason: string;
}

interface Preview {
  File: {
    Kind: string;
    Encoding?: string;
    Separator?: string;
    Sheet?: string;
    HeadingLine?: number;
    Columns?: Record<string, string>;
  };
  Notes: string[];
  RowsRead: number;
  IsWholeFile: boolean;
  RowsWithoutId: number;
  RowsReplacing: number;
  RowsUnchanged: number;
  HasOwnCollections: boolean;
  Refusal: string | null;
  Rows: { Id: string | null; Document: JsonObject }[];
  RejectedRows: Rejection[];
  Error: string | null;
}

interface Imported {
  Stored: number;
  Replaced: number;
  Unchanged: number;
  Notes: string[];
  RejectedRows: Rejection[];
}

/** Shows the server's notes and the rejected rows of a preview or of a finished import. */
function Remarks({ of: { Notes, RejectedRows: rows }, onAdvice }: { of: Preview | Imported; onAdvice: OnAdvice }) {
  return (
    <>
      {Notes.map((note) => (
        <p class="note">
          <Advice text={note} onAdvice={onAdvice} />
        </p>
      ))}
      {rows.length > 0 && (
        <>
          <div class="bar">
            <h2 class="grow">{counted(rows.length, "rejected row")}</h2>
            <button
              type="button"
              onClick={() =>
                download(
                  "rejected.jsonl",
                  rows.map((row) => `${JSON.stringify(row)}\n`),
                )
              }
            >
              Save them
            </button>
          </div>
          <List
            label="Rejected rows"
            rows={rows.slice(0, REJECTED_SHOWN)}
            columns={[
              { title: "Line", kind: "number", cell: (row) => `${row.line}` },
              { title: "Reason", kind: "wrap", cell: (row) => <Advice text={row.reason} onAdvice={onAdvice} /> },
            ]}
          />
        </>
      )}
    </>
  );
}

/** Shows the first rows and the type of each column. In a file with a header line, the user can change the types. */
function Previewed({ preview, types, onAdvice }: { preview: Preview; types: Values; onAdvice: OnAdvice }) {
  const { Kind, Encoding, Separator, Sheet, HeadingLine, Columns = {} } = preview.File;
  const facts = [Kind, Encoding, Separator && `separator: ${Separator}`, Sheet && `sheet ${Sheet}`];
  const rows = preview.Rows.map(({ Id, Document }) => ({ ...(Id ? { "@id": Id } : {}), ...Document }));
  return (
    <>
      <div class="bar">
        <h2>Preview</h2>
        <p class="quiet">
          {facts.filter(Boolean).join(" · ")} · {preview.IsWholeFile ? "" : "more than "}
          {counted(preview.RowsRead, "row")}. Nothing is stored yet.
          {!preview.IsWholeFile && " Later rows may change a detected type, or be rejected."}
        </p>
      </div>
      {rows.length > 0 && (
        <div class="sample">
          <Table rows={rows} hasLinks={false} />
        </div>
      )}
      <div class="fields" role="group" aria-label="Columns and types">
        {Object.entries(Columns).map(([name, type]) => {
          const chosen = `${member(types, name) ?? ""}`;
          return HeadingLine == null ? (
            <p>
              <strong>{name}</strong>
              <br />
              <span class="quiet">{type}</span>
            </p>
          ) : (
            <Field
              label={name}
              value={chosen}
              options={[["", chosen ? "Detect" : `${type} (detected)`], ...TYPES]}
              onChange={(to) => onAdvice("type", `${name}=${to}`)}
            />
          );
        })}
      </div>
      <Remarks of={preview} onAdvice={onAdvice} />
    </>
  );
}

/**
 * Fetches the preview for the options in `path`, once typing pauses. If the first preview shows that the rows name their
 * own collections, it calls `onExport`, which clears the options, if that is given.
 */
function usePreview(path: string, file: File, onExport?: () => void): Answer<Preview> {
  const [answer, setAnswer] = useState<Answer<Preview>>({});
  const isFirst = useRef(true);
  useEffect(() => {
    const controller = new AbortController();
    // A large file is previewed from its beginning, except one of the formats that are only readable whole.
    const isCut = file.size > PREVIEW_SIZE_BYTES && !/\.(xlsx|xlsm|zip|parquet)$/i.test(file.name);
    const timer = setTimeout(
      async () => {
        const mayClear = isFirst.current;
        isFirst.current = false;
        const found = await ask<Preview>(
          { path, body: isCut ? file.slice(0, PREVIEW_SIZE_BYTES) : file, as: "exact" },
          controller.signal,
        );
        if (controller.signal.aborted) return;
        if (mayClear && onExport && found.value?.HasOwnCollections) onExport();
        else setAnswer(found);
      },
      isFirst.current ? 0 : TYPING_PAUSE_MS,
    );
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [path]);
  return answer;
}

/** Warns of what the import will do to the documents that are stored already. */
function Effect({ preview, options }: { preview: Preview; options: Values }) {
  const { collection } = options;
  const known = useContext(KnownCollections);
  const counts = Object.entries(known?.Collections ?? {});
  const [name, stored] = collection
    ? (counts.find(([other]) => other.toLowerCase() === collection.toLowerCase()) ?? [collection, 0])
    : [undefined, known?.CountOfDocuments ?? 0];
  const text = describeEffect({
    collection: name,
    stored,
    rowsRead: preview.RowsRead,
    isWholeFile: preview.IsWholeFile,
    rowsWithoutId: preview.RowsWithoutId,
    rowsReplacing: preview.RowsReplacing,
    rowsUnchanged: preview.RowsUnchanged,
    merges: options.stored === "merge",
  });
  return text ? <p class="note warning">{text}</p> : null;
}

/** Proposes a collection. If a workbook has several sheets to import, each is named after its sheet. */
function collectionFor(file: File, sheets: Sheet[], sheet?: string): string {
  const isNamed = sheet && sheets.filter(isWorthImporting).length > 1;
  return isNamed ? nameFrom(sheet) : nameForFile(file);
}

function firstDraft(file: File, sheets: Sheet[]): ImportDraft {
  const sheet = sheets.length > 1 ? (sheets.find(isWorthImporting) ?? sheets[0]).Name : "";
  return { options: { collection: collectionFor(file, sheets, sheet), sheet }, types: {} };
}

interface Props {
  database: string;
  file: File;
  /** Is called if the file turns out to be a RavenDB dump. */
  onDump: () => void;
}

export function TableImport(props: Props) {
  const sheets = useSheets(props.database, props.file);
  return sheets ? <ImportForm {...props} sheets={sheets} /> : <Pending answer={{}} />;
}

/** Shows the options and the preview of a file, and imports it. */
function ImportForm({ database, file, onDump, sheets }: Props & { sheets: Sheet[] }) {
  const [draft, setDraft] = useState(() => importDrafts.get(file) ?? firstDraft(file, sheets));
  const { options, types } = draft;
  function edit(changed: Partial<ImportDraft>) {
    const edited = { ...draft, ...changed };
    importDrafts.set(file, edited);
    setDraft(edited);
  }
  const setOptions = (changed: Values) => edit({ options: changed });
  const setTypes = (changed: Values) => edit({ types: changed });
  const [imported, setImported] = useState<Imported>();
  // Why the server has refused the whole file, for a cause beyond the previewed rows.
  const [refusal, setRefusal] = useState<string>();
  const form = useRef<HTMLDivElement>(null);
  const valuesOf = (name: string, text: string) =>
    (LISTS.includes(name) ? text.split(";").map((item) => item.trim()) : [text]).filter(Boolean);
  const { stored, ...plainOptions } = options;
  const given = {
    name: file.name,
    ...(stored ? { [stored]: true } : {}),
    ...Object.fromEntries(Object.entries(plainOptions).map(([name, text]) => [name, valuesOf(name, text)])),
    type: Object.entries(types)
      .filter(([, type]) => type)
      .map((pair) => pair.join("=")),
  };
  const path = databasePath(database, "import", { ...given, "dry-run": true });
  const clearOptions = () => setDraft({ options: {}, types: {} });
  const answer = usePreview(path, file, importDrafts.has(file) || sheets.length ? undefined : clearOptions);
  const error = answer.error ?? answer.value?.Error ?? refusal ?? answer.value?.Refusal;
  useEffect(() => {
    if (answer.headers?.get("Pynori-Error") === "file_is_dump") onDump();
  }, [answer]);
  useEffect(() => {
    setImported(undefined);
    setRefusal(undefined);
  }, [path]);

  /** Applies an option that the server has advised. Without a value, it moves the focus to the option's field. */
  const onAdvice: OnAdvice = (name, value) => {
    if (value === undefined) {
      form.current!.querySelector("details")!.open = true;
      form.current!.querySelector<HTMLElement>(`[name="${name}"]`)?.focus();
    } else if (name === "replace" || name === "merge") setOptions({ ...options, stored: name });
    else if (name === "type")
      setTypes({ ...types, [value.slice(0, value.lastIndexOf("="))]: value.slice(value.lastIndexOf("=") + 1) });
    else
      setOptions({ ...options, [name]: LISTS.includes(name) && options[name] ? `${options[name]}; ${value}` : value });
  };

  /** Switches to another sheet, and drops the choices that name columns. A typed collection stays. */
  function chooseSheet(sheet: string) {
    const isProposed = options.collection === collectionFor(file, sheets, options.sheet);
    const collection = isProposed ? collectionFor(file, sheets, sheet) : options.collection;
    edit({ options: { ...options, sheet, collection, "id-field": "" }, types: {} });
  }

  function finish(result?: Imported) {
    if (result) importDrafts.delete(file);
    setImported(result);
  }

  function refuse(cause: string) {
    setRefusal(cause);
    return true;
  }

  const bound = (name: string) => ({
    name,
    value: options[name],
    onChange: (value: string) => setOptions({ ...options, [name]: value }),
  });
  const columns = new Set([
    ...Object.keys(answer.value?.File.Columns ?? {}),
    ...valuesOf("", options["id-field"] ?? ""),
  ]);
  const callOf = (id?: number) => ({
    path: databasePath(database, "import", { ...given, "operation-id": id }),
    body: file,
  });
  return (
    <>
      <div class="stack" ref={form}>
        <div class="fields">
          {sheets.length > 1 && (
            <Field
              label="Sheet"
              name="sheet"
              value={options.sheet}
              options={sheets.map((sheet) => [sheet.Name, sheetLabel(sheet)])}
              onChange={chooseSheet}
            />
          )}
          <Field label="Collection" placeholder="From each row's @metadata" {...bound("collection")} />
          <Field label="Id column" options={[["", "Automatic"], ...columns]} {...bound("id-field")} />
          <Field {...STORED} {...bound("stored")} />
          <Field {...ENCODING} {...bound("encoding")} />
        </div>
        <details>
          <summary>How the file is read</summary>
          <div class="fields">
            {OPTIONS.map((option) => (
              <Field {...option} {...bound(option.name)} />
            ))}
          </div>
        </details>
      </div>
      {answer.value && !imported && !error && <Effect preview={answer.value} options={options} />}
      <Run
        database={database}
        callOf={callOf}
        disabled={Boolean(imported) || (answer.status === 400 && file.size <= PREVIEW_SIZE_BYTES)}
        onResult={finish}
        onRefusal={refuse}
      />
      {imported ? (
        <>
          <p class="note" role="status">
            Imported {counted(imported.Stored, "document")}
            {imported.Replaced > 0 && `; ${count(imported.Replaced)} replaced a stored one`}
            {imported.Unchanged > 0 && `; ${count(imported.Unchanged)} needed no change`}.{" "}
            <a href={linkWithin("databases/documents", { collection: options.collection })}>Show the documents</a>
          </p>
          {Boolean(answer.value?.RowsWithoutId) && !imported.RejectedRows.length && (
            <p class="quiet">Importing this file again would add its rows a second time.</p>
          )}
          <Remarks of={imported} onAdvice={onAdvice} />
        </>
      ) : (
        <>
          {error && (
            <p class="error" role="alert">
              {answer.status === 400 && "The file cannot be read: "}
              <Advice text={error} onAdvice={onAdvice} />
            </p>
          )}
          {answer.value ? (
            <Previewed preview={answer.value} types={types} onAdvice={onAdvice} />
          ) : (
            !error && <Pending answer={answer} />
          )}
          {answer.error && Object.values(types).some(Boolean) && (
            <div>
              <button type="button" onClick={() => setTypes({})}>
                Detect all types again
              </button>
            </div>
          )}
        </>
      )}
    </>
  );
}
