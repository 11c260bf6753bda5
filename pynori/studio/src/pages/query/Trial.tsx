// Shows what a patch would do on one of its documents. The server runs the real patch, and stores nothing.
import { useState } from "preact/hooks";
import { type Json, type JsonObject, member, stringify } from "../../json";
import { Pending } from "../../parts/basics";
import { Diff } from "../../parts/Diff";
import { databasePath, useAnswer } from "../../server";
import { editable } from "../documents/stored";
import { type ExtensionChange, sentencesOf } from "./extensionChanges";
import { type Asked, bodyOf } from "./requests";

/** The net effect of the patch on one id. Only the first few have their JSON. */
interface DocumentChange {
  Id: string;
  ExistsBefore: boolean;
  ExistsAfter: boolean;
  /** The script deletes it at some step, and may store it again. */
  IsDeleted: boolean;
  IsInConflict: boolean;
  Before: JsonObject | null;
  After: JsonObject | null;
}

interface Tried {
  Documents: DocumentChange[];
  Extensions: ExtensionChange[];
  Debug: { Info: string[] };
}

const EXTENSIONS = { "@attachments": "attachments", "@counters": "counters", "@timeseries": "time series" };

/** Says which attachments, counters and time series go with a deleted document. */
function lossOf(document: JsonObject | null): string {
  if (!document) return " Its attachments, counters and time series are deleted.";
  const losses = Object.entries(EXTENSIONS).map(([list, noun]) => {
    const items = (member(document["@metadata"], list) ?? []) as Json[];
    const names = items.map((item) => member(item, "Name") ?? item);
    return names.length ? ` Its ${noun} are deleted: ${names.join(", ")}.` : "";
  });
  return losses.join("");
}

function summaryOf({ Id, ExistsBefore, ExistsAfter, IsDeleted, IsInConflict, Before }: DocumentChange): string {
  if (IsInConflict) return `${Id} is in conflict. It would ${ExistsAfter ? "replace" : "delete"} all its versions.`;
  if (!ExistsBefore) return ExistsAfter ? `It would create ${Id}.` : `It would delete ${Id}, which does not exist.`;
  if (!IsDeleted) return `It would change ${Id}.`;
  return `It would delete ${Id}${ExistsAfter ? " and create it again" : ""}.${lossOf(Before)}`;
}

const textOf = (document: JsonObject | null) => (document ? editable(stringify(document)) : "");

function Effects({ tried: { Documents, Extensions, Debug } }: { tried: Tried }) {
  const lines = [...Debug.Info, ...sentencesOf(Extensions)];
  return (
    <>
      {lines.length > 0 && <pre class="note">{lines.join("\n")}</pre>}
      {!Documents.length && <p class="note">It would not change the JSON of any document.</p>}
      {Documents.map((change) => (
        <>
          <p class={(change.IsDeleted && change.ExistsBefore) || change.IsInConflict ? "note warning" : undefined}>
            {summaryOf(change)}
          </p>
          {(change.Before || change.After) && (
            <Diff
              before={textOf(change.Before)}
              after={textOf(change.After)}
              titles={["The JSON before", "The JSON after"]}
            />
          )}
        </>
      ))}
      <p class="quiet">The real patch may still be refused, for example by a schema or for changing a collection.</p>
    </>
  );
}

export function Trial({ asked, ids }: { asked: Asked; ids: string[] }) {
  const [chosen, setChosen] = useState(ids[0]);
  const id = ids.includes(chosen) ? chosen : ids[0];
  const path = databasePath(asked.database, "queries/try", { id });
  const answer = useAnswer<Tried>({ path, body: bodyOf(asked), as: "exact" });
  return (
    <>
      <label class="bar">
        Tried on{" "}
        <select value={id} onChange={(event) => setChosen(event.currentTarget.value)}>
          {ids.map((optionId) => (
            <option value={optionId}>{optionId}</option>
          ))}
        </select>
      </label>
      {answer.value ? (
        <Effects tried={answer.value} />
      ) : (
        <Pending answer={answer.status === 404 ? { error: `The document ${id} no longer exists.` } : answer} />
      )}
    </>
  );
}
