// Edits one value of a document. It reads the whole document itself, because a row may be shortened or out of date, and
// it belongs to the document's id, so it stays when the rows move.

import { useEffect, useRef, useState } from "preact/hooks";
import { type Json, type JsonObject, metadata, parse, stringify } from "../../json";
import { Problem } from "../../parts/basics";
import { Frozen } from "../../parts/Frozen";
import { announceFailure, perform } from "../../parts/performing";
import { ask, databasePath } from "../../server";
import { confirmDiscarding, useUnsaved } from "../../unsaved";
import type { Saved } from "../documents/editing";
import { editable, resultsOf } from "../documents/stored";
import { Popover } from "./Popover";
import { SELECTION_ARGUMENTS } from "./selection";
import { Value, ValueInput } from "./ValueInput";
import {
  guardedText,
  jsonOf,
  nameOf,
  type Steps,
  type Typed,
  textAt,
  typedOf,
  VALUE_TYPES,
  withTextAt,
} from "./values";

const SURVIVED_ARGUMENTS = [...SELECTION_ARGUMENTS, "start", "columns", "view", "show"];
const SAVE_ATTEMPTS_MAX = 5; // while others keep changing other fields
const CONCURRENCY_STATUS = 409;
const ONE_LINE_LENGTH_MAX = 60;
const ARRAY_CHANGED =
  "The array has changed since it was shown, so this position may now hold another item. Cancel, and choose the value again.";

/** Returns the stored text of a document, or throws an Error. */
async function readDocument(database: string, id: string): Promise<string> {
  const path = databasePath(database, "docs", { id });
  const { value, error, status } = await ask<string>({ path, as: "text", isPartOfChange: true });
  if (status === 404) throw new Error(`${id} has been deleted.`);
  if (status === CONCURRENCY_STATUS) throw new Error(`${id} is in conflict. Resolve that first.`);
  if (value === undefined) throw new Error(error);
  return resultsOf(value)[0];
}

/** Takes the version of a document that a save has replaced, and the one that it has written. */
type OnSaved = (before: JsonObject, after: JsonObject) => void;

/**
 * Writes a value into the present version of a document. If someone else has changed that value since the version
 * `base`, it writes nothing and returns their version. It throws an Error for any other failure.
 */
async function saveValue(database: string, id: string, steps: Steps, json: string, base: string, onSaved: OnSaved) {
  for (let attempt = 0; attempt < SAVE_ATTEMPTS_MAX; attempt++) {
    const stored = await readDocument(database, id);
    if (guardedText(stored, steps) !== guardedText(base, steps)) return stored;
    const changed = withTextAt(stored, steps, json);
    const call = {
      method: "PUT",
      path: databasePath(database, "docs", { id }),
      body: editable(changed),
      headers: { "If-Match": textAt(stored, ["@metadata", "@change-vector"])! },
    };
    const { value, error, status } = await perform<Saved>("Save a value", call, `${nameOf(steps)} of ${id} is saved.`);
    if (value) {
      const written = withTextAt(changed, ["@metadata", "@change-vector"], stringify(value.ChangeVector));
      onSaved(parse(stored) as JsonObject, parse(written) as JsonObject);
      return undefined;
    }
    const isOvertaken = status === CONCURRENCY_STATUS && (await readDocument(database, id)) !== stored;
    if (!isOvertaken) throw new Error(error);
  }
  throw new Error("The document is changing too quickly. Try again.");
}

const isInArray = (steps: Steps) => steps.some((step) => typeof step === "number");

/** Tells whether a position in an array means the same item in the stored document as in the one on the screen. */
function isSameItem(stored: string, shown: JsonObject, steps: Steps): boolean {
  if (!isInArray(steps)) return true;
  const isSameVersion =
    textAt(stored, ["@metadata", "@change-vector"]) === stringify(metadata(shown, "@change-vector"));
  const [storedArray, shownArray] = [stored, stringify(shown)].map((text) => guardedText(text, steps) ?? "null");
  return isSameVersion || stringify(parse(storedArray) as Json) === shownArray;
}

function OvertakenNotice({ theirs, steps }: { theirs: string; steps: Steps }) {
  const json = textAt(theirs, steps);
  if (isInArray(steps)) return <Problem error={`Nothing was saved. ${ARRAY_CHANGED}`} />;
  return (
    <p class="error" role="alert">
      Nothing was saved, because someone else has changed this value. It is now{" "}
      {json === undefined ? "missing" : <Value value={parse(json) as Json} />}.
    </p>
  );
}

export interface Edit {
  id: string;
  steps: Steps;
  /** The document as it was on the screen. */
  shown: JsonObject;
  anchor: HTMLElement;
}

interface Props extends Edit {
  database: string;
  /** Is set to whether something has been typed. */
  hasChanges: { current: boolean };
  onSaved: OnSaved;
  onClose: () => void;
}

export function ValueEditor({ database, id, steps, shown, anchor, hasChanges, onSaved, onClose }: Props) {
  const [base, setBase] = useState<{ text: string; typed: Typed }>();
  const [draft, setDraft] = useState<Typed>();
  const [state, setState] = useState<{ isBusy?: boolean; error?: string; theirs?: string }>({});
  const form = useRef<HTMLFormElement>(null);
  const typed = draft ?? base?.typed;
  const isEdited = typed?.type !== base?.typed.type || typed?.text !== base?.typed.text;
  hasChanges.current = isEdited && !state.isBusy; // a save goes on without its editor
  useUnsaved(isEdited, SURVIVED_ARGUMENTS);
  useEffect(() => {
    readDocument(database, id).then(
      (text) => {
        if (isSameItem(text, shown, steps)) setBase({ text, typed: typedOf(textAt(text, steps) ?? '""') });
        else setState({ error: ARRAY_CHANGED });
      },
      (error: Error) => setState({ error: error.message }),
    );
  }, []);
  useEffect(() => {
    const input = form.current!.querySelector<HTMLInputElement>("input, textarea, select");
    input?.focus();
    input?.select?.();
  }, [base]);

  async function save(event: Event) {
    event.preventDefault();
    if (!base || !typed || state.isBusy) return;
    const isUnchanged = !isEdited && !state.theirs && textAt(base.text, steps) !== undefined;
    if (isUnchanged) return onClose();
    setState({ isBusy: true, theirs: state.theirs });
    try {
      const theirs = await saveValue(database, id, steps, jsonOf(typed), state.theirs ?? base.text, onSaved);
      if (theirs) fail({ theirs }, "someone else has changed it.");
      else onClose();
    } catch (error) {
      const { message } = error as Error;
      fail({ error: message, theirs: state.theirs }, message);
    }
  }

  /** Shows a failure in the editor or, if the user has gone on to another value, in a notice with the typed text. */
  function fail(next: typeof state, reason: string) {
    if (form.current) return setState(next);
    const call = { path: databasePath(database, "docs", { id }) };
    announceFailure("Save a value", call, `${nameOf(steps)} of ${id} was not set to ${typed!.text}: ${reason}`);
  }

  function requestClose() {
    if (!hasChanges.current || confirmDiscarding()) onClose();
  }

  // After a clash, Enter does not save: replacing someone else's value takes its own button.
  const onSubmit = (event: Event) => (state.theirs ? event.preventDefault() : save(event));
  const firstText = base?.typed.text ?? "";
  return (
    <Popover label={`Edit ${nameOf(steps)} of ${id}`} anchor={anchor} onClose={requestClose} isKept={isEdited}>
      <form ref={form} class="stack" onSubmit={onSubmit}>
        <p>
          <strong>{nameOf(steps)}</strong> <span class="quiet">of {id}</span>
        </p>
        {typed && (
          <Frozen isFrozen={state.isBusy}>
            <ValueInput
              typed={typed}
              types={VALUE_TYPES}
              onChange={setDraft}
              isMultiline={firstText.includes("\n") || firstText.length > ONE_LINE_LENGTH_MAX}
            />
          </Frozen>
        )}
        {state.theirs && <OvertakenNotice theirs={state.theirs} steps={steps} />}
        <Problem error={state.error} />
        <div class="bar">
          {state.theirs && !isInArray(steps) ? (
            <button type="button" class="danger" aria-busy={state.isBusy} onClick={save}>
              Replace their value
            </button>
          ) : (
            <button type="submit" class="primary" disabled={!base || Boolean(state.theirs)} aria-busy={state.isBusy}>
              Save
            </button>
          )}
          <button type="button" disabled={state.isBusy} onClick={onClose}>
            Cancel
          </button>
        </div>
      </form>
    </Popover>
  );
}
