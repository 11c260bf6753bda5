// The editor of a merge whose conflict someone else has resolved meanwhile. The merge may still replace their version.
import { useState } from "preact/hooks";
import { metadata } from "../../json";
import { Pending } from "../../parts/basics";
import { Clash } from "../../parts/Clash";
import { Form } from "../../parts/Form";
import { Editor } from "../../parts/heavy";
import { conditional } from "../../parts/storedDefinition";
import { linkWithin, useLeave } from "../../route";
import { databasePath } from "../../server";
import { useStored } from "../documents/editing";
import { requireJsonObject } from "../documents/stored";
import type { MergeDraft } from "./Merge";

interface Props {
  database: string;
  id: string;
  draft: MergeDraft;
  onDraft: (draft?: MergeDraft) => void;
}

export function LateMerge({ database, id, draft, onDraft }: Props) {
  const leave = useLeave();
  const { answer, stored } = useStored(database, id, true);
  const vector = stored ? metadata(stored.head, "@change-vector") : null;
  // This is the version that the user has agreed to replace. Null stands for a deletion.
  const [replaced, setReplaced] = useState<string | null>();
  function call() {
    if (replaced !== vector) throw new Error('Not saved: choose "Keep mine" first, to replace what is stored now.');
    const path = databasePath(database, "docs", { id });
    return conditional({ method: "PUT", path, body: requireJsonObject(draft.text) }, vector);
  }
  const isLoaded = Boolean(stored) || answer.status === 404;
  return (
    <Form
      label="Save"
      call={call}
      done="The document is saved."
      onDone={() => leave(linkWithin("databases/conflicts"))}
    >
      <p class="note">The conflict has been resolved meanwhile. Your merge is not saved.</p>
      {!isLoaded && <Pending answer={answer} />}
      {isLoaded && replaced !== vector && (
        <Clash
          noun="document"
          stored={stored?.text}
          mine={draft.text}
          onKeep={() => setReplaced(vector)}
          onDiscard={() => onDraft()}
        />
      )}
      <Editor
        label="Merged document"
        language="json"
        value={draft.text}
        onChange={(text) => onDraft({ ...draft, text })}
      />
    </Form>
  );
}
