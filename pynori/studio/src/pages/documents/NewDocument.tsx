// A document that is not stored yet: one with the fields of its collection, or a clone.

import { useContext, useRef, useState } from "preact/hooks";
import { isNumber, isObject, type Json, type JsonObject, member, stringify } from "../../json";
import { pretty } from "../../jsonText";
import { documentLink, Heading, KnownCollections, Pending, Problem } from "../../parts/basics";
import { Field } from "../../parts/Field";
import { Frozen } from "../../parts/Frozen";
import { Editor } from "../../parts/heavy";
import { perform } from "../../parts/performing";
import { route, useLeave } from "../../route";
import { type Answer, type Call, databasePath, useAnswer } from "../../server";
import { useUnsaved } from "../../unsaved";
import { type Saved, type Stored, useSaving, useStored } from "./editing";
import { listing } from "./pagesOf";
import { newIdLike, requireJsonObject } from "./stored";

/** Returns a value of the same shape with its content emptied to 0, "" and false. An array keeps at most one object. */
const blank = (value: Json): Json =>
  Array.isArray(value)
    ? value.slice(0, 1).filter(isObject).map(blank)
    : isObject(value)
      ? Object.fromEntries(Object.entries(value).map(([name, inner]) => [name, blank(inner)]))
      : isNumber(value)
        ? 0
        : typeof value === "string"
          ? ""
          : value && false;

interface Counter {
  CounterName: string;
  TotalValue: Json;
}

const listedIn = (original: Stored, name: string) => (member(original.head["@metadata"], name) ?? []) as Json[];

/** Loads the counters of a document that is cloned. The result has no value until they are known. */
function useCounters(database: string, docId?: string, original?: Stored): Answer<{ Counters: Counter[] }> {
  const hasCounters = original && listedIn(original, "@counters").length > 0;
  const call = hasCounters ? { path: databasePath(database, "counters", { docId }) } : undefined;
  const answer = useAnswer<{ Counters: Counter[] }>(call);
  return hasCounters ? answer : { value: { Counters: [] } };
}

/**
 * Returns a function that builds, for the id of a clone, the commands that copy the original's attachments, counters
 * and time series. It returns undefined if there is nothing to copy.
 */
function copyingOf(Id: string, original: Stored, counters: Counter[]): ((to: string) => object[]) | undefined {
  const listed = (name: string) => listedIn(original, name);
  const Operations = counters.map(({ CounterName, TotalValue }) => ({
    Type: "Increment",
    CounterName,
    Delta: TotalValue,
  }));
  const commandsFor = (DestinationId: string) => [
    ...listed("@attachments")
      .map((attachment) => member(attachment, "Name"))
      .map((Name) => ({ Type: "AttachmentCOPY", Id, Name, DestinationId, DestinationName: Name })),
    // Rollups (names with @) are computed again by the server, and incremental series (INC:) accept no appends.
    ...listed("@timeseries")
      .filter((seriesName) => !/@|^INC:/i.test(`${seriesName}`))
      .map((Name) => ({ Type: "TimeSeriesCopy", Id, Name, DestinationId, DestinationName: Name })),
    ...(Operations.length
      ? [{ Type: "Counters", Id: DestinationId, Counters: { DocumentId: DestinationId, Operations } }]
      : []),
  ];
  return commandsFor("").length ? commandsFor : undefined;
}

/** Returns a function that guesses the collection from the prefix of an id, and prefers one that exists. */
function useCollectionOf(): (id?: string) => string {
  const known = Object.keys(useContext(KnownCollections)?.Collections ?? {});
  return (id = "") => {
    const prefix = /^\s*([^/|]+)[/|]/.exec(id)?.[1] ?? "notes";
    return (
      known.find((collection) => collection.toLowerCase() === prefix.toLowerCase()) ??
      prefix.replace(/^./, (letter) => letter.toUpperCase())
    );
  };
}

/** What a new document starts with. `copying` is the function of `copyingOf`, for a clone. */
interface Beginning {
  id: string;
  text: string;
  copying?: (to: string) => object[];
}

/** Shows the editor of the new document, which begins with the id and the text in `first`. */
function Fresh({ database, first }: { database: string; first: Beginning }) {
  const leave = useLeave();
  const { copying } = first;
  const [id, setId] = useState(first.id);
  const [text, setText] = useState(first.text);
  const [copies, setCopies] = useState("true");
  const [failure, setFailure] = useState<{ id: string; error: string }>();
  useUnsaved((text !== first.text || id !== first.id) && !failure);
  const collectionOf = useCollectionOf();
  /** Changes the id. Unless the page was opened for a collection or a clone, the @collection in the text follows it. */
  function rename(to: string) {
    const [before, after] = [id, to].map((documentId) => `"@collection": ${JSON.stringify(collectionOf(documentId))}`);
    if (!route.value.given.collection && !route.value.given.clone) setText(text.replace(before, () => after));
    setId(to);
  }
  function callOf(): Call {
    if (!id.trim()) throw new Error("The document needs an id, such as notes/1.");
    // An id that the user gave in full must not overwrite an existing document.
    const headers = /[/|]$/.test(id.trim()) ? undefined : { "If-None-Match": "*" };
    return {
      method: "PUT",
      path: databasePath(database, "docs", { id: id.trim() }),
      body: requireJsonObject(text),
      headers,
    };
  }
  /** Copies the extensions of the original to a saved clone, if that was asked for, and opens the saved document. */
  async function open({ Id }: Saved) {
    const call = copies && copying && { path: databasePath(database, "bulk_docs"), body: { Commands: copying(Id) } };
    const error = call && (await perform("Copy to the clone", call, "The clone is saved.")).error;
    if (error) return setFailure({ id: Id, error });
    leave(documentLink(Id));
  }
  const saving = useSaving(!failure, callOf, open);
  return (
    <>
      <Heading title="New document">
        {saving.copy}
        {saving.format(text, setText)}
        <button
          type="button"
          class="primary"
          disabled={Boolean(failure)}
          aria-busy={saving.isBusy}
          onClick={saving.save}
        >
          Save
        </button>
      </Heading>
      <Frozen isFrozen={saving.isBusy}>
        <Field label="Id" value={id} onChange={rename} hint="The server completes an id that ends with / or |." />
        {copying && (
          <Field
            type="checkbox"
            label="Copy attachments, counters and time series too"
            hint="Counters get the values from when this page was opened. Attachments and series created since then, and incremental series, are not copied."
            value={copies}
            onChange={setCopies}
          />
        )}
        <Problem error={saving.error} />
        {failure && (
          <p class="error" role="alert">
            <a href={documentLink(failure.id)}>{failure.id}</a> is saved, but nothing else was copied: {failure.error}
          </p>
        )}
        <Editor
          label="Document"
          language="json"
          fills
          value={text}
          onChange={(to) => {
            setText(to);
            saving.forget();
          }}
          onSubmit={saving.save}
        />
      </Frozen>
    </>
  );
}

/** Prepares the first text, from the cloned document or the newest one of the collection, and shows the editor. */
export function NewDocument({ database }: { database: string }) {
  const { clone, newId } = route.value.given;
  const { answer, stored } = useStored(database, clone);
  const counters = useCounters(database, clone, stored);
  const suggested = useCollectionOf()(newId);
  const { collection = suggested } = route.value.given;
  const newest = useAnswer<{ Results: JsonObject[] }>(clone ? undefined : listing(database, collection, 0, 1));
  // The first text is set once, and does not follow later changes of the document from which it was made.
  const first = useRef<Beginning | undefined>(undefined);
  if (clone && stored && counters.value) {
    const copying = copyingOf(clone, stored, counters.value.Counters);
    first.current ??= { id: newIdLike(clone), text: stored.text, copying };
  }
  if (newest.value) {
    const { "@metadata": _, ...fields } = newest.value.Results[0] ?? { Name: "" };
    const text = pretty(
      stringify({
        ...(blank(fields) as JsonObject),
        "@metadata": collection === "@empty" ? {} : { "@collection": collection },
      }),
    );
    first.current ??= { id: newId ?? `${collection.toLowerCase().replace(/^@empty$/, "documents")}/`, text };
  }
  if (first.current) return <Fresh database={database} first={first.current} />;
  function awaited(): Answer<unknown> {
    if (!clone) return newest;
    if (answer.status === 404) return { error: `There is no document ${clone} to clone.` };
    return stored ? counters : answer;
  }
  return (
    <>
      <Heading title="New document" />
      <Pending answer={awaited()} />
    </>
  );
}
