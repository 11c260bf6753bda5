// Patches or deletes what a query finds, after showing what the server would do.
import { useState } from "preact/hooks";
import { type Json, stringify } from "../../json";
import { BulkDialog } from "../../parts/BulkChange";
import { Pending } from "../../parts/basics";
import { Diff } from "../../parts/Diff";
import type { Started } from "../../parts/Operation";
import { type Call, databasePath, useAnswer } from "../../server";
import { editable } from "../documents/stored";
import { type ExtensionChange, sentencesOf } from "./extensionChanges";
import { type Asked, bodyOf, isPatch, previewCall, STALE_WAIT } from "./requests";

interface Tried {
  OriginalDocument: Json;
  ModifiedDocument: Json;
  Extensions?: ExtensionChange[];
  Debug?: { Info: string[]; Actions: { PutDocument: { Id: string }[]; DeleteDocument: string[] } };
}

/** Shows what a patch would do to one of its documents. The server runs the real patch, and stores nothing. */
export function Trial({ asked, ids }: { asked: Asked; ids: string[] }) {
  const [chosen, setChosen] = useState(ids[0]);
  const id = ids.includes(chosen) ? chosen : ids[0];
  const path = databasePath(asked.database, "queries/try", { id });
  const answer = useAnswer<Tried>({ path, body: bodyOf(asked), as: "exact" });
  const { OriginalDocument, ModifiedDocument, Debug, Extensions = [] } = answer.value ?? {};
  const text = (document?: Json) => (document ? editable(stringify(document)) : "");
  const lines = [
    ...(Debug?.Info ?? []),
    ...(Debug?.Actions.PutDocument.map((stored) => `It would store ${stored.Id}.`) ?? []),
    ...(Debug?.Actions.DeleteDocument.map((deletedId) => `It would delete ${deletedId}.`) ?? []),
    ...sentencesOf(Extensions),
  ];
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
      {lines.length > 0 && <pre class="note">{lines.join("\n")}</pre>}
      {answer.value ? (
        <Diff
          before={text(OriginalDocument)}
          after={text(ModifiedDocument)}
          titles={["The JSON before", "The JSON after"]}
        />
      ) : (
        <Pending answer={answer.status === 404 ? { error: `The document ${id} no longer exists.` } : answer} />
      )}
    </>
  );
}

const verbOf = (asked: Asked) => (isPatch(asked) ? "Patch" : "Delete");

function changeCall(asked: Asked): Call {
  const path = databasePath(asked.database, "queries", { staleTimeout: STALE_WAIT });
  if (isPatch(asked)) return { method: "PATCH", path, body: `{"Query": ${bodyOf(asked)}}` };
  return { method: "DELETE", path, body: bodyOf(asked) };
}

interface Props {
  asked: Asked;
  onStarted: (started: Started) => void;
}

/** Asks for confirmation. The documents are counted after the same wait for the index as the change has. */
function Confirmation({ asked, onStarted, onClose }: Props & { onClose: () => void }) {
  const waits = { WaitForNonStaleResults: true, WaitForNonStaleResultsTimeout: STALE_WAIT };
  return (
    <BulkDialog
      titleFor={(amount) => `${verbOf(asked)} ${amount} of ${asked.outline.Source.Name}?`}
      label={verbOf(asked)}
      kind={isPatch(asked) ? "primary" : "danger"}
      previewCall={previewCall(asked, waits)}
      call={changeCall(asked)}
      onStarted={onStarted}
      onClose={onClose}
    >
      <dt>Query</dt>
      <dd>
        <pre class="note">{asked.query}</pre>
      </dd>
      {asked.parameters !== "{}" && (
        <>
          <dt>Parameters</dt>
          <dd>
            <pre class="note">{asked.parameters}</pre>
          </dd>
        </>
      )}
    </BulkDialog>
  );
}

/** Shows the button that runs a patch, or deletes what a query finds. */
export function ChangeButton({ asked, disabled, onStarted }: Props & { disabled: boolean }) {
  const [isAsking, setAsking] = useState(false);
  const kind = isPatch(asked) ? "primary" : "danger";
  return (
    <>
      <button type="button" class={kind} disabled={disabled} onClick={() => setAsking(true)}>
        {verbOf(asked)} these
      </button>
      {isAsking && <Confirmation asked={asked} onStarted={onStarted} onClose={() => setAsking(false)} />}
    </>
  );
}
