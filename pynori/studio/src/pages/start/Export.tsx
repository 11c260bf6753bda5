// Saves a whole database as a file.
import { useState } from "preact/hooks";
import { perform } from "../../parts/actions";
import { Copy, download, Heading, Problem } from "../../parts/basics";
import { linkWithin } from "../../route";
import { asCurl, type Call, databasePath, urlOf } from "../../server";

export function Export({ database }: { database: string }) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({});
  const dump: Call = { path: databasePath(database, "smuggler/export"), body: {}, as: "blob" };
  const lines = databasePath(database, "export");
  async function save() {
    setState({ isBusy: true });
    const { value, error } = await perform<Blob>("Export a dump", dump);
    setState({ error });
    if (value) download(`${database}.ravendbdump`, value);
  }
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
            <button type="button" class="primary" disabled={state.isBusy} onClick={save}>
              {state.isBusy ? "Exporting …" : "Export a dump"}
            </button>
            <Copy label="Copy as curl" text={`${asCurl(dump)} -o export.ravendbdump`} />
          </div>
        </section>
        <section class="box">
          <h2>JSON Lines</h2>
          <p class="grow">A document in each line, for other programs.</p>
          <div class="bar">
            <a class="button" href={urlOf(lines)} download={`${database}.jsonl`}>
              Export as JSON lines
            </a>
            <Copy label="Copy as curl" text={`${asCurl({ path: lines })} -o export.jsonl`} />
          </div>
        </section>
      </div>
      <Problem error={state.error} />
      <p class="quiet">
        For CSV, open a collection or <a href={linkWithin("databases/query")}>run a query</a>.
      </p>
    </>
  );
}
