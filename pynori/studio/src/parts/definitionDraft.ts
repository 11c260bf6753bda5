// The editing of a definition, which all editors of indexes, tasks and settings share.
//
// An editor shows a *draft*, which holds the text of its fields. Turning a definition into a draft and back may change
// it. So only the difference between the first draft and the edited one is applied to the stored definition, and a
// field that was not edited keeps its stored value. The save has the version that the draft began from as its condition.
import { useState } from "preact/hooks";
import { applyChanges, isSame } from "../definitions";
import type { Answer, Call } from "../server";
import { perform } from "./performing";
import { conditional, IS_NEW, type Source, useStoredDefinition, type Versioned } from "./storedDefinition";

export interface DefinitionOptions<Definition, Draft, Stored = Definition> {
  /** What is edited, as in "task". */
  noun: string;
  /** Is absent for a new definition that gets a name of its own. */
  source?: Source;
  /** Picks what is edited from what is stored, such as one rule of several. Changes of the rest do not disturb. */
  partOf?: (stored: Stored) => Definition | undefined;
  /** The definition is undefined if it is new. */
  toDraft: (definition?: Definition) => Draft;
  /** May throw an Error, whose message is shown. */
  toDefinition: (draft: Draft, original?: Definition) => Definition;
  /** Copies into the draft of a merge the choices of the earlier draft that belong to the request, not the definition. */
  carryOver?: (merged: Draft, earlier: Draft) => Draft;
  /** Builds the request that stores a definition in place of `stored`. It may throw an Error too. */
  call: (definition: Definition, stored: Stored | undefined, draft: Draft) => Call;
}

interface Edit<Definition, Draft> {
  draft: Draft;
  /** What was stored when the editing began, and the version of that. */
  opened?: Definition;
  version: string | null;
  /** The definition that the draft was made from. It differs from `opened` after a concurrent change was settled. */
  original?: Definition;
}

export type DefinitionDraft<Definition, Draft extends object, Stored = Definition> = ReturnType<
  typeof useDefinitionDraft<Definition, Draft, Stored>
>;

/** Holds the draft of a definition. Until the first edit, the draft follows what is stored. */
export function useDefinitionDraft<Definition, Draft extends object, Stored = Definition>(
  options: DefinitionOptions<Definition, Draft, Stored>,
) {
  const { noun, source, partOf = (whole) => whole as unknown as Definition, toDraft, toDefinition } = options;
  const { answer, stored, reread } = useStoredDefinition<Stored>(source);
  const [edited, setEdited] = useState<Edit<Definition, Draft>>();
  const editedPartOf = (versioned?: Versioned<Stored>) =>
    versioned?.Definition ? partOf(versioned.Definition) : undefined;
  const current = editedPartOf(stored);
  const startFrom = (original?: Definition): Edit<Definition, Draft> => ({
    draft: toDraft(original),
    opened: current,
    version: stored?.Version ?? null,
    original,
  });
  const edit = edited ?? startFrom(current);
  const clashesWith = (versioned?: Versioned<Stored>) => !isSame(edit.opened, editedPartOf(versioned));

  /** Returns the edited definition, or throws an Error if a field is invalid. */
  function definition(): Definition {
    const { draft, original } = edit;
    const changed = toDefinition(draft, original);
    if (original === undefined) return changed;
    let unchanged: Definition;
    try {
      unchanged = toDefinition(toDraft(original), original);
    } catch {
      return changed; // the stored definition has a value that its field refuses
    }
    return applyChanges(unchanged, changed, original).definition;
  }

  function callFor(versioned: Versioned<Stored>): Call {
    const call = options.call(definition(), versioned.Definition ?? undefined, edit.draft);
    return conditional(call, clashesWith(versioned) ? edit.version : versioned.Version);
  }

  /** Sends the call that `callFor` has built. If only something beside the edited part has changed, it tries again. */
  async function send<Value>(label: string, call: Call, left: AbortSignal): Promise<Answer<Value>> {
    let response = await perform<Value>(label, call);
    if (response.status === 412 && (!source || call.headers === IS_NEW)) {
      return { ...response, error: `Not saved: this name is taken. Choose another one, or edit that ${noun}.` };
    }
    if (response.status === 412) {
      const fresh = await reread();
      if (fresh && !clashesWith(fresh) && !left.aborted) response = await perform<Value>(label, callFor(fresh));
    }
    if (response.status === 412)
      return { ...response, error: `Not saved: the ${noun} has changed since you opened it.` };
    if (response.error) return response;
    await reread();
    setEdited(undefined);
    return response;
  }

  return {
    noun,
    answer,
    isLoaded: Boolean(stored),
    /** Tells that the source names a definition which does not exist. */
    isMissing: Boolean(source?.name) && !stored?.Definition && !edited,
    isEdited: Boolean(edited),
    hasClash: Boolean(edited) && clashesWith(stored),
    /** What is stored now, and what was stored when the editing began. */
    current,
    opened: edit.opened,
    draft: edit.draft,
    change: (changed: Partial<Draft>) =>
      setEdited((last) => ({ ...(last ?? edit), draft: { ...(last ?? edit).draft, ...changed } })),
    definition,
    call: () => callFor(stored!),
    send,
    /** Goes on with a definition that merges the draft with what is stored now. */
    continueWith(merged: Definition) {
      const next = startFrom(merged);
      setEdited({ ...next, draft: options.carryOver?.(next.draft, edit.draft) ?? next.draft });
    },
    /** Goes on with the draft, which will replace what is stored now. */
    keep: () => setEdited({ ...edit, opened: current, version: stored?.Version ?? null }),
    discard: () => setEdited(undefined),
  };
}
