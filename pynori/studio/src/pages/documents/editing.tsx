// What the editors of a stored and of a new document share: loading, saving, and the editor itself.
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { type JsonObject, parse } from "../../json";
import { membersOf, pretty } from "../../jsonText";
import { CopyRequest } from "../../parts/CopyRequest";
import { announceFailure, perform } from "../../parts/performing";
import { type Answer, type Call, databasePath, useAnswer } from "../../server";
import { editable, requireJsonObject, resultsOf } from "./stored";

const POLL_MS = 2_000;
const POLLED_SIZE_BYTES_MAX = 256 * 1_024;

export interface Stored {
  /** What the editor shows. */
  text: string;
  /** An object with only its @metadata. */
  head: JsonObject;
  sizeBytes: number;
}

/** Loads a document. With `isFollowed` it is polled for changes, unless it is large. */
export function useStored(database: string, id?: string, isFollowed?: boolean) {
  const last = useRef<Stored | undefined>(undefined);
  const [isSmall, setSmall] = useState(false);
  const answer = useAnswer<string>(
    id ? { path: databasePath(database, "docs", { id }), as: "text" } : undefined,
    isFollowed && isSmall ? POLL_MS : undefined,
  );
  const stored = useMemo((): Stored | undefined => {
    const [text = "null"] = answer.value ? resultsOf(answer.value) : [];
    if (text === "null") return undefined;
    const head = { "@metadata": parse(membersOf(text).get("@metadata") ?? "{}") as JsonObject };
    return { text: editable(text), head, sizeBytes: new Blob([text]).size };
  }, [answer.value]);
  // A request that failed says nothing about the document, and must not close its editor.
  if (answer.value || answer.status === 404 || answer.status === 409) last.current = stored;
  const sizeBytes = last.current?.sizeBytes ?? Infinity;
  useLayoutEffect(() => setSmall(sizeBytes <= POLLED_SIZE_BYTES_MAX), [sizeBytes]);
  return { answer, stored: last.current };
}

export interface Saved {
  Id: string;
  ChangeVector: string;
}

/** Describes a save that has failed. Without a response, or after status 500, the document may be stored after all. */
function failureOf({ error, status, isUnreachable }: Answer<Saved>): string | undefined {
  if (!error) return undefined;
  if (isUnreachable || status === 500) return `${error} Your changes stay in the editor.`;
  return `Not saved: ${status === 412 ? "a document with this id exists." : error}`;
}

/**
 * Returns the function that saves a document, its state, and the buttons that copy it and format the text. Saving sends the
 * call that `callOf` builds, also on Ctrl+S, but only while `isDue` is true. `forget` clears the error.
 */
export function useSaving(isDue: boolean, callOf: () => Call, onSaved: (saved: Saved) => unknown) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: string; status?: number }>({});
  const [leaving] = useState(() => new AbortController());
  useLayoutEffect(() => () => leaving.abort(), []);
  /** Runs `work`, and shows an Error that it throws instead of passing it on. */
  function attempt<Value>(work: () => Value): Value | undefined {
    try {
      return work();
    } catch (error) {
      setState({ error: (error as Error).message });
    }
  }
  async function save() {
    const call = isDue && !state.isBusy && attempt(callOf);
    if (!call) return;
    setState({ isBusy: true });
    const answer = await perform<Saved>("Save", call, "The document is saved.");
    if (answer.error && leaving.signal.aborted) announceFailure("Save", call, `The save has failed: ${answer.error}`);
    // A new document's editor stays busy while `onSaved` copies its extensions.
    const followUp = answer.value && onSaved(answer.value);
    if (followUp) await followUp;
    setState({ error: failureOf(answer), status: answer.status });
  }
  useLayoutEffect(() => {
    function onKey(event: KeyboardEvent) {
      if (event.key === "s" && (event.ctrlKey || event.metaKey) && !event.defaultPrevented) {
        event.preventDefault();
        save();
      }
    }
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  });
  const forget = () => state.error && setState({});
  return {
    ...state,
    save,
    forget,
    copy: <CopyRequest call={() => attempt(callOf)} />,
    format: (text: string, onText: (text: string) => void) => (
      <button type="button" onClick={() => attempt(() => onText(pretty(requireJsonObject(text))))}>
        Format
      </button>
    ),
  };
}
