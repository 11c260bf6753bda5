// The documents of a collection or of the whole database, the one that changed last first.
import { useContext } from "preact/hooks";
import { counted, queryOf } from "../format";
import type { JsonObject } from "../json";
import { Copy, Empty, Heading, KnownCollections, Pending } from "../parts/basics";
import { Results } from "../parts/Results";
import { linkWithin, paging, route } from "../route";
import { asCurl, databasePath, useAnswer } from "../server";

export function Documents({ database }: { database: string }) {
  const { collection } = route.value.given;
  const { start, size } = paging();
  const path = collection
    ? databasePath(database, "collections/docs", { name: collection, start, pageSize: size })
    : databasePath(database, "docs", { start, pageSize: size });
  const answer = useAnswer<{ Results: JsonObject[] }>({ path, as: "exact" });
  const known = useContext(KnownCollections);
  const total = collection ? new Map(Object.entries(known?.Collections ?? {})).get(collection) : known?.CountOfDocuments;
  const rows = answer.value?.Results;
  return (
    <>
      <Heading title={collection || "All documents"} note={total ? `${counted(total, "document")}, newest first` : ""}>
        <Copy label="Copy as curl" text={asCurl({ path })} />
        <a class="button" href={linkWithin("databases/query", { query: queryOf(collection) })}>Query these</a>
      </Heading>
      {!rows ? <Pending answer={answer} /> : (
        <Results rows={rows} hasMore={rows.length === size && start + size !== total}>
          <Empty title="There are no documents here">
            <p>Store some from a program, or import a CSV, JSON or Excel file with <code>pynori import</code>.</p>
          </Empty>
        </Results>
      )}
    </>
  );
}
