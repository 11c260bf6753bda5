// Saves a whole database as a file.
import { useState } from "preact/hooks";
import { Heading } from "../../parts/basics";
import { CopyRequest } from "../../parts/CopyRequest";
import { Download } from "../../parts/Download";
import { Field } from "../../parts/Field";
import { linkWithin } from "../../route";
import { type Database, databasePath, pathOf, useAnswer } from "../../server";

export function Export({ database }: { database: string }) {
  const [hasSecrets, setHasSecrets] = useState("");
  const [key, setKey] = useState("");
  const [allowsClear, setAllowsClear] = useState("");
  const entry = useAnswer<Database>({ path: pathOf("databases", { name: database }) }).value;
  const mayBeClear = Boolean(entry && (!entry.IsEncrypted || allowsClear));
  const options = { IncludeSecrets: Boolean(hasSecrets), TransformVersions: true, EncryptionKey: key.trim() || null };
  const dump = { path: databasePath(database, "smuggler/export"), body: options };
  const lines = { path: databasePath(database, "export") };
  return (
    <>
      <Heading title="Export" />
      {entry?.IsEncrypted && (
        <Field
          label="Allow an export that is not encrypted"
          type="checkbox"
          hint="This database is encrypted. Without this, only a dump with a key can be exported."
          value={allowsClear}
          onChange={setAllowsClear}
        />
      )}
      <div class="columns">
        <section class="box">
          <h2>Dump</h2>
          <p class="grow">
            Everything, with indexes, revisions, attachments, counters and time series. Pynori and RavenDB can import
            it.
          </p>
          <Field
            label="Also connection strings, with their passwords, and their tasks"
            type="checkbox"
            value={hasSecrets}
            onChange={setHasSecrets}
          />
          <Field
            label="Encrypt it with the key"
            type="password"
            hint="32 bytes in Base64. Only Pynori can import an encrypted dump, and only with this key."
            value={key}
            onChange={setKey}
          />
          <div class="bar">
            <Download
              label="Export a dump"
              kind="primary"
              name={`${database}.ravendbdump`}
              call={dump}
              disabled={!mayBeClear && !key.trim()}
            />
            <CopyRequest call={dump} output="export.ravendbdump" />
          </div>
        </section>
        <section class="box">
          <h2>JSON Lines</h2>
          <p class="grow">
            A line for each document. Lines for attachments, counters, time series and revisions follow.
          </p>
          <div class="bar">
            <Download label="Export as JSON lines" name={`${database}.jsonl`} call={lines} disabled={!mayBeClear} />
            <CopyRequest call={lines} output="export.jsonl" />
          </div>
        </section>
      </div>
      <p class="quiet">
        For CSV, open a collection or <a href={linkWithin("databases/query")}>run a query</a>.
      </p>
    </>
  );
}
