// One document: its JSON, and what its metadata say.
import { size } from "../format";
import { type JsonObject, metadata, spell } from "../json";
import { Copy, Empty, Heading, Moment, Pending } from "../parts/basics";
import { JsonView } from "../parts/JsonView";
import { linkWithin, route } from "../route";
import { asCurl, databasePath, useAnswer } from "../server";

function Facts({ found }: { found: JsonObject }) {
  const collection = metadata(found, "@collection") || "@empty";
  return (
    <dl>
      <dt>Collection</dt>
      <dd><a href={linkWithin("databases/documents", { collection })}>{collection}</a></dd>
      <dt>Last modified</dt>
      <dd><Moment utc={metadata(found, "@last-modified")} /></dd>
      <dt>Size as JSON</dt>
      <dd>{size(new Blob([spell(found)]).size)}</dd>
      <dt>Change vector</dt>
      <dd>
        {metadata(found, "@change-vector").split(/, */).map((each) => (
          <span class="badge" title={each}>{each.split("-")[0]}</span>
        ))}
      </dd>
    </dl>
  );
}

export function Document({ database }: { database: string }) {
  const { id = "" } = route.value.given;
  const path = databasePath(database, "docs", { id });
  const answer = useAnswer<{ Results: (JsonObject | null)[] }>({ path, as: "exact" });
  const found = answer.value?.Results[0];
  return (
    <>
      <Heading title={id}>
        <Copy label="Copy as curl" text={asCurl({ path })} />
        {found && <Copy label="Copy JSON" text={spell(found, "")} />}
      </Heading>
      {found ? (
        <div class="document"><JsonView value={found} /><Facts found={found} /></div>
      ) : answer.value || answer.status === 404 ? (
        <Empty title="There is no document with this id"><p>Choose a collection to see its ids.</p></Empty>
      ) : <Pending answer={answer} />}
    </>
  );
}
