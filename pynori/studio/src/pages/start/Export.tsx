// Saves a whole database as a file.
import { Heading } from "../../parts/basics";
import { CopyRequest } from "../../parts/CopyRequest";
import { Download } from "../../parts/Download";
import { linkWithin } from "../../route";
import { databasePath } from "../../server";

export function Export({ database }: { database: string }) {
  const dump = { path: databasePath(database, "smuggler/export"), body: {} };
  const lines = { path: databasePath(database, "export") };
  return (
    <>
      <Heading title="Export" />
      <div class="columns">
        <section class="box">
          <h2>Dump</h2>
          <p class="grow">
            Everything, with indexes, revisions, attachments, counters and time series. Pynori and RavenDB can import
            it.
          </p>
          <div class="bar">
            <Download label="Export a dump" kind="primary" name={`${database}.ravendbdump`} call={dump} />
            <CopyRequest call={dump} output="export.ravendbdump" />
          </div>
        </section>
        <section class="box">
          <h2>JSON Lines</h2>
          <p class="grow">
            A line for each document. Lines for attachments, counters, time series and revisions follow.
          </p>
          <div class="bar">
            <Download label="Export as JSON lines" name={`${database}.jsonl`} call={lines} />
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
