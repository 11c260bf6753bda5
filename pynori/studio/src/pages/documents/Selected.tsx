// The toolbar with the actions for the selected rows of a collection.
import { useMemo, useRef } from "preact/hooks";
import { counted } from "../../format";
import { type JsonObject, metadata, stringify } from "../../json";
import { Action } from "../../parts/Action";
import { Copy, Pending } from "../../parts/basics";
import { databasePath, useAnswer } from "../../server";
import { isShortened } from "./pagesOf";
import { editable, newIdLike, resultsOf } from "./stored";

const NAMED_IDS_MAX = 20;

const idOf = (row: JsonObject) => metadata(row, "@id");

const Named = ({ ids }: { ids: string[] }) => (
  <p>
    {ids.slice(0, NAMED_IDS_MAX).join(", ")}
    {ids.length > NAMED_IDS_MAX && ` and ${ids.length - NAMED_IDS_MAX} more`}
  </p>
);

/**
 * Loads the selected documents and puts the commands that clone them into the ref `into`. The rows of the table cannot
 * be used for that, because they may be shortened.
 */
function Originals({ database, ids, into }: { database: string; ids: string[]; into: { current?: string[] } }) {
  const answer = useAnswer<string>({ path: databasePath(database, "docs"), body: { Ids: ids }, as: "text" });
  const commandOf = (text: string) =>
    `{"Type": "PUT", "Id": ${JSON.stringify(newIdLike(idOf(JSON.parse(text))))}, "Document": ${editable(text)}}`;
  into.current = useMemo(
    () =>
      answer.value
        ? resultsOf(answer.value)
            .filter((result) => result !== "null")
            .map(commandOf)
        : undefined,
    [answer.value],
  );
  return answer.value ? (
    <p class="quiet">The clones get new ids, and no attachments, counters or time series.</p>
  ) : (
    <Pending answer={answer} />
  );
}

export function Selected({ database, rows, clear }: { database: string; rows: JsonObject[]; clear: () => void }) {
  const ids = rows.map(idOf);
  const path = databasePath(database, "bulk_docs");
  const deletion = (row: JsonObject) => ({
    Type: "DELETE",
    Id: idOf(row),
    ChangeVector: metadata(row, "@change-vector"),
  });
  const clones = useRef<string[] | undefined>(undefined);
  function cloning() {
    if (!clones.current) throw new Error("The documents are not loaded yet. Try again in a moment.");
    return { path, body: `{"Commands": [${clones.current}]}` };
  }
  return (
    <div class="bar" role="group" aria-label="Selection">
      <strong>{counted(rows.length, "document")} selected</strong>
      {!rows.some(isShortened) && <Copy label="Copy JSON" text={() => stringify(rows, "")} />}
      <Action
        label="Clone"
        needs="write"
        title={`Clone ${counted(rows.length, "document")}?`}
        call={cloning}
        done={`Cloned ${counted(rows.length, "document")}.`}
        onDone={clear}
      >
        <Named ids={ids} />
        <Originals database={database} ids={ids} into={clones} />
      </Action>
      <Action
        label="Delete"
        kind="danger"
        needs="write"
        title={`Delete ${counted(rows.length, "document")}?`}
        call={() => ({ path, body: { Commands: rows.map(deletion) } })}
        ifOutdated="Nothing was deleted, because one of the documents has changed. Clear the selection, and select them again."
        done={`Deleted ${counted(rows.length, "document")}.`}
        onDone={clear}
      >
        <Named ids={ids} />
        <p class="quiet">
          Their attachments, counters and time series are deleted too. If one has changed since it was selected, none is
          deleted.
        </p>
      </Action>
      <button type="button" onClick={clear}>
        Clear
      </button>
    </div>
  );
}
