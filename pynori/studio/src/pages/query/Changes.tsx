// Patches or deletes what a query finds, after showing what the server would do.
import { useState } from "preact/hooks";
import { BulkDialog } from "../../parts/BulkChange";
import type { Started } from "../../parts/Operation";
import { type Call, databasePath } from "../../server";
import { type Asked, bodyOf, isPatch, previewCall, STALE_WAIT } from "./requests";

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
