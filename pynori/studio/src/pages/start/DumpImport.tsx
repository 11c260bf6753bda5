// The import of a RavenDB dump: what it contains, and what was left out.
import { useContext, useEffect, useState } from "preact/hooks";
import { fieldsOf } from "../../fields";
import { count, counted } from "../../format";
import type { JsonObject } from "../../json";
import { KnownCollections, Pending, Problem } from "../../parts/basics";
import { Field } from "../../parts/Field";
import { Table } from "../../parts/Table";
import { linkWithin } from "../../route";
import { type Answer, ask, databasePath } from "../../server";
import { PREVIEW_SIZE_BYTES, Run } from "./running";

const NOUNS: Record<string, string> = {
  Documents: "document",
  Attachments: "attachment",
  RevisionDocuments: "revision",
  CounterGroups: "counter group",
  TimeSeries: "time series segment",
  Indexes: "index definition",
  CompareExchange: "compare-exchange value",
  Subscriptions: "subscription",
  Conflicts: "conflicting version",
  Tombstones: "deletion",
};

const REPLACE = "Replace documents and definitions that differ";

interface Preview {
  Collections: Record<string, { Count: number; Documents: JsonObject[] }>;
  Indexes: string[];
  Counts: Record<string, number>;
  IsWholeFile: boolean;
  Error: string | null;
}

interface Imported {
  Documents: { ReadCount: number; SkippedCount: number; ErroredCount: number };
  LeftOut: string[];
}

/**
 * Shows what the dump contains. `isCut` means that only the beginning of the file was sent. An error is then not shown,
 * since the cut itself may have caused it.
 */
function Previewed({ preview, isCut }: { preview: Preview; isCut: boolean }) {
  const collections = Object.entries(preview.Collections).sort(([, one], [, other]) => other.Count - one.Count);
  const [name, setName] = useState(collections[0]?.[0]);
  const rows = collections.find(([collection]) => collection === name)?.[1].Documents ?? [];
  const parts = Object.entries(NOUNS).flatMap(([kind, noun]) =>
    preview.Counts[kind] ? [counted(preview.Counts[kind], noun)] : [],
  );
  return (
    <>
      <h2>Preview</h2>
      <p class="quiet">
        {preview.IsWholeFile ? "The dump has" : "The beginning of the dump has"} {parts.join(", ") || "no data"}
        {preview.Counts.DatabaseRecord ? ", and database settings" : ""}. Nothing is stored yet.
      </p>
      {!isCut && <Problem error={preview.Error ?? undefined} />}
      {preview.Indexes.length > 0 && (
        <p class="bar">
          Indexes:{" "}
          {preview.Indexes.map((index) => (
            <span class="badge plain">{index}</span>
          ))}
        </p>
      )}
      {rows.length > 0 && (
        <>
          <div class="bar">
            <Field
              label="Collection"
              value={name}
              onChange={setName}
              options={collections.map(([collection, { Count }]) => [collection, `${collection} (${count(Count)})`])}
            />
          </div>
          <div class="fields" role="group" aria-label="Columns and types">
            {fieldsOf(rows, 1).map(({ path, types }) => (
              <p>
                <strong>{path}</strong>
                <br />
                <span class="quiet">{[...types.keys()].join(" or ")}</span>
              </p>
            ))}
          </div>
          <div class="sample">
            <Table key={name} rows={rows} hasLinks={false} />
          </div>
        </>
      )}
    </>
  );
}

function Result({ imported: { Documents: documents, LeftOut: leftOut } }: { imported: Imported }) {
  return (
    <>
      <p class="note" role="status">
        Imported {counted(documents.ReadCount - documents.SkippedCount - documents.ErroredCount, "document")}.{" "}
        <a href={linkWithin("databases/documents")}>Show the documents</a>
      </p>
      {leftOut.length > 0 && (
        <section class="box" aria-label="Left out">
          <h2>Left out</h2>
          <ul>
            {leftOut.map((omission) => (
              <li>{omission}</li>
            ))}
          </ul>
        </section>
      )}
    </>
  );
}

/** Previews a dump, and imports it when the user asks. */
export function DumpImport({ database, file }: { database: string; file: File }) {
  const [answer, setAnswer] = useState<Answer<Preview>>({});
  const stored = useContext(KnownCollections)?.CountOfDocuments ?? 0;
  const [imported, setImported] = useState<Imported>();
  const [replaces, setReplaces] = useState("");
  const [key, setKey] = useState("");
  useEffect(() => {
    const controller = new AbortController();
    const call = {
      path: databasePath(database, "smuggler/preview"),
      body: file.slice(0, PREVIEW_SIZE_BYTES),
      as: "exact" as const,
    };
    ask<Preview>(call, controller.signal).then(setAnswer);
    return () => controller.abort();
  }, []);
  function callOf(operationId?: number) {
    const options = { Replace: Boolean(replaces), TransformVersions: true, EncryptionKey: key.trim() || null };
    const body = new FormData();
    body.append("importOptions", JSON.stringify(options));
    body.append("file", file);
    return { path: databasePath(database, "smuggler/import", { operationId }), body };
  }
  return (
    <>
      <p class={stored && !imported ? "note warning" : ""}>
        {stored > 0 && !imported && `${database} already has ${counted(stored, "document")}. `}
        The settings of the dump are applied too. Those such as expiration and retention then act on the documents that
        are already here.
      </p>
      <Field
        label={REPLACE}
        type="checkbox"
        hint="Without this, a dump that would replace any is refused, and nothing is stored."
        value={replaces}
        onChange={setReplaces}
      />
      {answer.status === 400 && (
        <Field label="Key, if the dump is encrypted" type="password" value={key} onChange={setKey} />
      )}
      <Run
        database={database}
        callOf={callOf}
        disabled={answer.status === 400 && file.size <= PREVIEW_SIZE_BYTES && !key.trim()}
        onResult={setImported}
        describeClash={(error) => error.replace("Use --replace", `Tick "${REPLACE}"`)}
      />
      {imported ? (
        <Result imported={imported} />
      ) : answer.value ? (
        <Previewed preview={answer.value} isCut={file.size > PREVIEW_SIZE_BYTES} />
      ) : (
        <Pending answer={answer} />
      )}
    </>
  );
}
