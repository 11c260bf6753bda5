// Confirms a patch or a deletion by query, and shows its progress.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { count, counted } from "../format";
import { type Answer, ask, type Call, useAnswer } from "../server";
import { Pending } from "./basics";
import { Dialog } from "./Dialog";
import { Form } from "./Form";
import { Operation, type Started } from "./Operation";
import { perform } from "./performing";

const IDS_SHOWN_MAX = 10;
const GROWTH_TOLERATED = 0.05; // in a collection that is being written to, the count never stands still
const CANCELLED = "Cancelled. No document was changed.";
const CHANGED =
  "Nothing was done, because the documents have changed since they were counted. Check them, and confirm again.";

/** The response of `queries/preview`. `Ids` are those of the first documents. */
export interface Preview {
  Total: number;
  Ids: string[];
  Checksum: string;
  IsStale: boolean;
}

/** Returns how many documents have joined a selection. Unless the previews list all ids, this is a lower bound. */
function countAdded(before: Preview, now: Preview): number {
  const listAll = [before, now].every(({ Ids, Total }) => Ids.length === Total);
  return listAll ? now.Ids.filter((id) => !before.Ids.includes(id)).length : Math.max(0, now.Total - before.Total);
}

interface Props {
  /** Returns the title for an amount such as "5 documents". */
  titleFor: (amount: string) => string;
  label: string;
  kind: "primary" | "danger";
  previewCall: Call;
  call: Call;
  typeToConfirm?: string;
  onStarted: (started: Started) => void;
  onClose: () => void;
  /** Further terms and descriptions for the list that names the documents. */
  children?: ComponentChildren;
}

/** Counts the documents when it opens and again before it acts. If they have changed in between, it asks again. */
export function BulkDialog({ titleFor, previewCall, onStarted, onClose, children, ...form }: Props) {
  const answer = useAnswer<Preview>(previewCall);
  const [recounted, setRecounted] = useState<Preview>();
  const preview = recounted ?? answer.value;

  async function send(label: string, call: Call, left: AbortSignal): Promise<Answer<Started>> {
    const { value, error } = await ask<Preview>(previewCall, left);
    if (left.aborted) return { error: CANCELLED };
    if (!value) return { error };
    const isTolerated = recounted && countAdded(recounted, value) <= recounted.Total * GROWTH_TOLERATED;
    if (value.Checksum === preview!.Checksum || isTolerated) return perform(label, call);
    setRecounted(value);
    return { error: CHANGED };
  }

  const amount = preview && !preview.IsStale ? counted(preview.Total, "document") : "matching documents";
  const others = preview && preview.Total > IDS_SHOWN_MAX ? ` and ${count(preview.Total - IDS_SHOWN_MAX)} more` : "";
  return (
    <Dialog title={titleFor(amount)} onClose={onClose}>
      {preview ? (
        <Form<Started> {...form} send={send} onResult={onStarted} onDone={onClose}>
          <dl class="query-change">
            {children}
            <dt>Documents</dt>
            <dd>{preview.Total ? preview.Ids.slice(0, IDS_SHOWN_MAX).join(", ") + others : "None"}</dd>
          </dl>
          {preview.IsStale && <p class="note warning">The index is still catching up, so there may be more.</p>}
          <p>This applies to the documents that match when it starts. Only revisions or a backup can undo it.</p>
        </Form>
      ) : (
        <>
          <Pending answer={answer} />
          <div>
            <button type="button" onClick={onClose}>
              Cancel
            </button>
          </div>
        </>
      )}
    </Dialog>
  );
}

/** Says what a patch or deletion that ended early has left behind. */
function describePart(processed: number): string {
  if (!processed) return "No document was changed.";
  return `It had already processed ${counted(processed, "document")}. Those changes stay. A patch that is run again may change them twice.`;
}

interface BulkResult {
  /** The documents that matched. */
  Total: number;
  /** Only a patch has it. */
  Changed?: number;
  /** The documents that were gone before a deletion reached them. */
  Skipped?: number;
}

function describeResult({ Total, Changed, Skipped }: BulkResult): string {
  const matched = counted(Total, "document");
  if (Changed !== undefined && Changed < Total) return `${matched} matched, and ${count(Changed)} changed`;
  return Skipped ? `${matched} matched, of which ${count(Skipped)} had already gone` : matched;
}

export const BulkOperation = ({ database, id, label }: { database: string; id: number; label: string }) => (
  <Operation<BulkResult> id={id} database={database} label={label} describePart={describePart}>
    {(result) => `${label} is complete: ${describeResult(result)}.`}
  </Operation>
);
