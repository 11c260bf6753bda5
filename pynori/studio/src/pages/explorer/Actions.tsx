// The buttons beside the title of a collection: export, change, delete and create.

import { useState } from "preact/hooks";
import { queryOf } from "../../format";
import { BulkDialog } from "../../parts/BulkChange";
import { Download } from "../../parts/Download";
import type { Started } from "../../parts/Operation";
import { linkWithin } from "../../route";
import { type Call, databasePath, post } from "../../server";
import { may } from "../../session";
import type { Exploration } from "./exploration";
import { Matches } from "./Matches";
import { wholeQuery } from "./queries";
import { hasConditions, needsQuery } from "./selection";

/** Builds the request for a file with the documents on the screen, in their order. */
function exportCall({ database, subject, selection }: Exploration, format: string): Call {
  if (!needsQuery(selection))
    return {
      path: databasePath(database, "collections/export", {
        name: subject.collection,
        format,
        pageSize: selection.limit,
      }),
    };
  const body = { Query: wholeQuery(subject, selection), WaitForNonStaleResults: true };
  return post(databasePath(database, "streams/queries", { format }), body);
}

interface Props {
  exploration: Exploration;
  /** Whether there are documents on the screen, and they are complete. */
  hasMatches: boolean;
  onDeletion: (started: Started) => void;
}

export function Actions({ exploration, hasMatches, onDeletion }: Props) {
  const { database, subject, selection, documentCount } = exploration;
  const { collection } = subject;
  const [isDeleting, setDeleting] = useState(false);
  const everything = { Query: queryOf(collection) };
  const showsAll = !hasConditions(selection) && !selection.limit;
  return (
    <>
      {documentCount > 0 && (
        <span class="joined">
          {["CSV", "JSON"].map((format) => (
            <Download
              label={`Export ${format}`}
              name={`${collection ?? database}.${format.toLowerCase()}`}
              call={exportCall(exploration, format.toLowerCase())}
              disabled={!hasMatches}
            />
          ))}
        </span>
      )}
      {collection && documentCount > 0 && showsAll && may("write") && (
        <button type="button" class="danger" onClick={() => setDeleting(true)}>
          Delete all
        </button>
      )}
      {hasConditions(selection) && may("write") && (
        <Matches exploration={exploration} disabled={!hasMatches} onDeletion={onDeletion} />
      )}
      {collection && isDeleting && (
        <BulkDialog
          titleFor={(amount) => `Delete all ${amount} of ${collection}?`}
          label="Delete all"
          kind="danger"
          typeToConfirm={collection}
          previewCall={post(databasePath(database, "queries/preview"), everything)}
          call={{ method: "DELETE", path: databasePath(database, "queries"), body: everything }}
          onStarted={onDeletion}
          onClose={() => setDeleting(false)}
        />
      )}
      {may("write") && (
        <a class="button primary" href={linkWithin("databases/edit", { collection })}>
          New document
        </a>
      )}
    </>
  );
}
