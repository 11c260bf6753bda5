// One document: an editor of its JSON, what its metadata say, and tabs for its extensions.
import { useContext, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { size } from "../../format";
import { type JsonObject, member, metadata, parse } from "../../json";
import { jsonProblem, membersOf, pretty } from "../../jsonText";
import { Action, Field, perform } from "../../parts/actions";
import {
  Copy, Empty, Heading, KnownCollections, Moment, Pending, Problem, Tabs, Vector, chosenTab, documentLink, lazy, useIsId,
} from "../../parts/basics";
import { Diff } from "../../parts/Diff";
import { Editor } from "../../parts/heavy";
import { go, linkWithin, route, unsaved } from "../../route";
import { type Call, asCurl, databasePath, useAnswer } from "../../server";
import { may } from "../../session";
import { checked, editable, merged, newIdLike, resultsOf } from "./stored";

const RELATED_MAX = 20;
const RELATED_LENGTH_MAX = 200_000; // of the text that is searched for ids

export interface Stored {
  /** What the editor shows. */
  text: string;
  /** An object with only its @metadata. */
  head: JsonObject;
  sizeBytes: number;
}

export interface TabProps {
  database: string;
  id: string;
  stored?: Stored;
}

const TABS = {
  Revisions: lazy(async () => (await import("./Revisions")).Revisions),
  Attachments: lazy(async () => (await import("./extensions")).Attachments),
  Counters: lazy(async () => (await import("./extensions")).Counters),
  "Time series": lazy(async () => (await import("./TimeSeries")).TimeSeries),
};

function useStored(database: string, id?: string) {
  const answer = useAnswer<string>(id ? { path: databasePath(database, "docs", { id }), as: "text" } : undefined);
  const stored = useMemo((): Stored | undefined => {
    const [text = "null"] = answer.value ? resultsOf(answer.value) : [];
    if (text === "null") return undefined;
    const head = { "@metadata": parse(membersOf(text).get("@metadata") ?? "{}") as JsonObject };
    return { text: editable(text), head, sizeBytes: new Blob([text]).size };
  }, [answer.value]);
  // A request that failed says nothing about the document, and must not close its editor.
  const last = useRef(stored);
  if (answer.value || answer.status === 404) last.current = stored;
  return { answer, stored: last.current };
}

function useUnsaved(isThere: boolean) {
  useLayoutEffect(() => {
    unsaved.isThere = isThere;
    return () => void (unsaved.isThere = false);
  }, [isThere]);
}

/** Sends the call that `callOf` makes, and keeps its error. */
function useSaving(callOf: () => Call, onSaved: (saved: { Id: string; ChangeVector: string }) => void) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({});
  function made(): Call | undefined {
    try {
      return callOf();
    } catch (error) {
      setState({ error: (error as Error).message });
    }
  }
  async function save() {
    const call = !state.isBusy && made();
    if (!call) return;
    setState({ isBusy: true });
    const { value, error, status } = await perform<Parameters<typeof onSaved>[0]>("Save", call, "The document is saved.");
    const reason = { 409: "Not saved: the document has changed since you opened it.", 412: "Not saved: a document with this id exists." }[status!];
    setState({ error: reason ?? error });
    if (value) onSaved(value);
  }
  const curl = <Copy label="Copy as curl" text={() => { const call = made(); return call && asCurl(call); }} />;
  return { ...state, save, curl, forget: () => setState({}) };
}

function Facts({ stored }: { stored: Stored }) {
  const collection = metadata(stored.head, "@collection") || "@empty";
  const isId = useIsId();
  const strings = stored.text.slice(0, RELATED_LENGTH_MAX).match(/"[^"\\\s]+\/[^"\\\s]+"/g) ?? [];
  const related = [...new Set(strings.map((each) => each.slice(1, -1)).filter(isId))].slice(0, RELATED_MAX);
  return (
    <dl>
      <dt>Collection</dt>
      <dd><a href={linkWithin("databases/documents", { collection })}>{collection}</a></dd>
      <dt>Last modified</dt>
      <dd><Moment utc={metadata(stored.head, "@last-modified")} /></dd>
      <dt>Size as JSON</dt>
      <dd>{size(stored.sizeBytes)}</dd>
      <dt>Change vector</dt>
      <dd><Vector text={metadata(stored.head, "@change-vector")} /></dd>
      {related.length > 0 && <><dt>Related documents</dt><dd class="related">{related.map((id) => <a href={documentLink(id)}>{id}</a>)}</dd></>}
    </dl>
  );
}

interface Draft {
  text: string;
  /** The stored text from which the editing began. */
  base: string;
  vector: string;
}

/** Shown when the stored document is no longer the one from which the draft came. */
function Clash({ draft, stored, onDraft }: { draft: Draft; stored?: Stored; onDraft: (draft?: Draft) => void }) {
  const rebased = (text: string) => onDraft({ text, base: stored?.text ?? "", vector: stored ? metadata(stored.head, "@change-vector") : "" });
  const merge = stored && draft.text.trimStart().startsWith("{") && !jsonProblem(draft.text) ? merged([draft.text, stored.text], draft.base) : undefined;
  return (
    <section class="stack clash" aria-label="Concurrent change">
      <div class="bar">
        <strong class="grow">Someone else has {stored ? "changed" : "deleted"} this document.</strong>
        {merge && <button type="button" class="primary" onClick={() => rebased(merge.text)}>Merge both changes</button>}
        <button type="button" onClick={() => rebased(draft.text)}>Keep mine</button>
        <button type="button" onClick={() => onDraft()}>Discard mine</button>
      </div>
      {merge?.clashes.length ? <p>You both changed {merge.clashes.join(", ")}. A merge keeps your value there.</p> : null}
      {stored && <Diff before={stored.text} after={draft.text} titles={["Stored now", "Your version"]} />}
    </section>
  );
}

function Existing({ database, id }: { database: string; id: string }) {
  const { answer, stored } = useStored(database, id);
  const [draft, setDraft] = useState<Draft>();
  /** Shown between a save and the response that has it. */
  const [saved, setSaved] = useState<Draft & { over?: Stored }>();
  const path = databasePath(database, "docs", { id });
  const now: Draft | undefined = saved && saved.over === stored ? saved
    : stored && { text: stored.text, base: stored.text, vector: metadata(stored.head, "@change-vector") };
  const shown = draft ?? now;
  const isClash = draft && draft.base !== (now?.base ?? "");
  // Attachments and counters change the vector but not the text, and then the newer vector holds.
  const vector = (isClash ? draft : now)?.vector;
  const saving = useSaving(
    () => ({ method: "PUT", path, body: checked(shown!.text), headers: { [vector ? "If-Match" : "If-None-Match"]: vector ? `"${vector}"` : "*" } }),
    ({ ChangeVector }) => {
      const text = pretty(shown!.text);
      setSaved({ text, base: text, vector: ChangeVector, over: stored });
      // What was typed while the save was on its way remains a draft.
      setDraft((last) => (last && last.text !== shown!.text ? { text: last.text, base: text, vector: ChangeVector } : undefined));
    },
  );
  useUnsaved(Boolean(draft));
  const change = (text: string) => setDraft(text === shown!.base ? undefined : { ...shown!, text });
  const names = ["Document", ...(may("server") ? Object.keys(TABS).slice(0, stored ? undefined : 1) : [])];
  const Tab = TABS[chosenTab(names) as keyof typeof TABS];
  const countOf = (name: string) => (member(stored?.head["@metadata"], name) as unknown[] | undefined)?.length;
  const collection = stored && metadata(stored.head, "@collection");
  return (
    <>
      <Heading title={id} note={draft && "Not saved"}>
        {may("write") && shown && !Tab ? saving.curl : <Copy label="Copy as curl" text={asCurl({ path })} />}
        {shown && <Copy label="Copy JSON" text={shown.text} />}
        {stored && may("write") && <a class="button" href={linkWithin("databases/edit", { clone: id })}>Clone</a>}
        {stored && (
          <Action
            label="Delete" kind="danger" needs="write" title={`Delete the document ${id}?`}
            call={{ method: "DELETE", path, headers: { "If-Match": `"${now!.vector}"` } }}
            onDone={() => ((unsaved.isThere = false), go(linkWithin("databases/documents", { collection })))}
          >
            <p>Its attachments, counters and time series are deleted too.</p>
          </Action>
        )}
        {shown && may("write") && !Tab && <button type="button" class="primary" disabled={!draft || saving.isBusy} onClick={saving.save}>Save</button>}
      </Heading>
      <Tabs names={names} counts={{ Attachments: countOf("@attachments"), Counters: countOf("@counters"), "Time series": countOf("@timeseries") }} />
      <Problem error={saving.error} />
      {isClash && <Clash draft={draft} stored={stored} onDraft={(next) => (setDraft(next), saving.forget())} />}
      {answer.status === 409 && (
        <p class="note">This document is in conflict. <a href={linkWithin("databases/conflicts", { id })}>Resolve the conflict</a></p>
      )}
      {Tab ? <Tab database={database} id={id} stored={stored} /> : shown ? (
        <div class="document">
          <Editor label="Document" language="json" fills value={shown.text} onChange={may("write") ? change : undefined} onSubmit={() => draft && saving.save()} />
          {stored && <Facts stored={stored} />}
        </div>
      ) : answer.value || answer.status === 404 ? (
        <Empty title="There is no document with this id">
          <p>Choose a collection to see its ids.{may("server") && " A deleted document may still have revisions."}</p>
          {may("write") && <p><a href={linkWithin("databases/edit", { newId: id })}>Create it</a></p>}
        </Empty>
      ) : answer.status !== 409 && <Pending answer={answer} />}
    </>
  );
}

function Fresh({ database, firstId, firstText }: { database: string; firstId: string; firstText: string }) {
  const [id, setId] = useState(firstId);
  const [text, setText] = useState(firstText);
  useUnsaved(text !== firstText);
  function callOf(): Call {
    if (!id.trim()) throw new Error("The document needs an id, such as notes/1.");
    const headers = /[/|]$/.test(id.trim()) ? undefined : { "If-None-Match": "*" };
    return { method: "PUT", path: databasePath(database, "docs", { id: id.trim() }), body: checked(text), headers };
  }
  const saving = useSaving(callOf, ({ Id }) => ((unsaved.isThere = false), go(documentLink(Id))));
  return (
    <>
      <Heading title="New document">
        {saving.curl}
        <button type="button" class="primary" disabled={saving.isBusy} onClick={saving.save}>Save</button>
      </Heading>
      <Field label="Id" value={id} onChange={setId} hint="The server completes an id that ends with / or |." />
      <Problem error={saving.error} />
      <Editor label="Document" language="json" fills value={text} onChange={setText} onSubmit={saving.save} />
    </>
  );
}

function New({ database }: { database: string }) {
  const { clone, newId } = route.value.given;
  const { answer, stored } = useStored(database, clone);
  const prefix = newId?.split("/")[0] ?? "notes";
  const known = Object.keys(useContext(KnownCollections)?.Collections ?? {}).find((each) => each.toLowerCase() === prefix.toLowerCase());
  const { collection = known ?? prefix.replace(/^./, (first) => first.toUpperCase()) } = route.value.given;
  if (clone) return stored ? <Fresh database={database} firstId={newIdLike(clone)} firstText={stored.text} /> : <Pending answer={answer} />;
  const text = JSON.stringify({ Name: "", "@metadata": { "@collection": collection } }, null, 2);
  return <Fresh database={database} firstId={newId ?? `${collection.toLowerCase()}/`} firstText={text} />;
}

export function Document({ database }: { database: string }) {
  const { id, clone, newId, collection } = route.value.given;
  return id ? <Existing key={id} database={database} id={id} /> : <New key={`${clone} ${newId} ${collection}`} database={database} />;
}
