// The buttons that change or delete all documents that pass the filters and the search.
import { useState } from "preact/hooks";
import { BulkDialog } from "../../parts/BulkChange";
import type { Started } from "../../parts/Operation";
import { linkWithin } from "../../route";
import { databasePath, post, useAnswer } from "../../server";
import { type Checked, checkCall, STALE_WAIT } from "../query/requests";
import type { Exploration } from "./exploration";
import { wholeQuery } from "./queries";

interface Props {
  exploration: Exploration;
  /** There are no matches, or the index has not found all of them yet. */
  disabled: boolean;
  onDeletion: (started: Started) => void;
}

/** A change is a patch, which the query page lets the user write and try out. */
export function Matches({ exploration: { database, subject, selection }, disabled, onDeletion }: Props) {
  const Query = wholeQuery(subject, selection);
  const [deleted, setDeleted] = useState<string>(); // the query as it was when the dialog opened
  const checked = useAnswer<Checked>(checkCall(database, Query)).value;
  const patch = checked?.Error === null ? checked.Texts.WithUpdate : null;
  const waits = { WaitForNonStaleResults: true, WaitForNonStaleResultsTimeout: STALE_WAIT };
  return (
    <>
      {patch && !disabled && (
        <a class="button" href={linkWithin("databases/query", { query: patch })}>
          Change the matches
        </a>
      )}
      <button type="button" class="danger" disabled={disabled} onClick={() => setDeleted(Query)}>
        Delete the matches
      </button>
      {deleted && (
        <BulkDialog
          titleFor={(amount) => `Delete ${amount} of ${subject.collection ?? database}?`}
          label="Delete"
          kind="danger"
          previewCall={post(databasePath(database, "queries/preview"), { Query: deleted, ...waits })}
          call={{
            method: "DELETE",
            path: databasePath(database, "queries", { staleTimeout: STALE_WAIT }),
            body: { Query: deleted },
          }}
          onStarted={onDeletion}
          onClose={() => setDeleted(undefined)}
        >
          <dt>Query</dt>
          <dd>
            <pre class="note">{deleted}</pre>
          </dd>
        </BulkDialog>
      )}
    </>
  );
}
