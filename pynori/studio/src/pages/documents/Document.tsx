// The page of one document: a JSON editor, its metadata, and tabs for attachments, counters, time series and revisions.
import { useMemo, useState } from "preact/hooks";
import { size } from "../../format";
import { member, metadata } from "../../json";
import { jsonProblem, pretty } from "../../jsonText";
import { Action } from "../../parts/Action";
import {
  Copy,
  chosenTab,
  documentLink,
  Empty,
  Heading,
  lazy,
  Moment,
  Pending,
  Problem,
  Tabs,
  useIsId,
  Vector,
} from "../../parts/basics";
import { Clash } from "../../parts/Clash";
import { CopyRequest } from "../../parts/CopyRequest";
import { Editor } from "../../parts/heavy";
import { linkWithin, route, useLeave } from "../../route";
import { databasePath } from "../../server";
import { may } from "../../session";
import { useUnsaved } from "../../unsaved";
import { type Stored, useSaving, useStored } from "./editing";
import { NewDocument } from "./NewDocument";
import { mergeVersions, requireJsonObject } from "./stored";

const RELATED_MAX = 20;
const RELATED_LENGTH_MAX = 200_000; // of the text that is searched for ids

/** The arguments of the URL that the tabs change. The draft is kept meanwhile. */
const TAB_ARGUMENTS = ["view", "start", "revision", "compare", "name", "from", "to"];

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

/** Shows the metadata beside the editor, and links to the documents whose ids appear in the text. */
function Facts({ stored }: { stored: Stored }) {
  const collection = metadata(stored.head, "@collection") || "@empty";
  const isId = useIsId();
  const strings = stored.text.slice(0, RELATED_LENGTH_MAX).match(/"[^"\\\s]+\/[^"\\\s]+"/g) ?? [];
  const related = [...new Set(strings.map((string) => string.slice(1, -1)).filter(isId))].slice(0, RELATED_MAX);
  return (
    <dl tabIndex={0}>
      <dt>Collection</dt>
      <dd>
        <a href={linkWithin("databases/documents", { collection })}>{collection}</a>
      </dd>
      <dt>Last modified</dt>
      <dd>
        <Moment utc={metadata(stored.head, "@last-modified")} />
      </dd>
      {Object.entries({ "@expires": "Expires", "@refresh": "Is refreshed", "@archive-at": "Is archived" }).map(
        ([name, title]) =>
          !Number.isNaN(Date.parse(metadata(stored.head, name))) && (
            <>
              <dt>{title}</dt>
              <dd>
                <Moment utc={metadata(stored.head, name)} />
              </dd>
            </>
          ),
      )}
      <dt>Size as JSON</dt>
      <dd>{size(stored.sizeBytes)}</dd>
      <dt>Change vector</dt>
      <dd>
        <Vector text={metadata(stored.head, "@change-vector")} />
      </dd>
      {related.length > 0 && (
        <>
          <dt>Related documents</dt>
          <dd class="related">
            {related.map((id) => (
              <a href={documentLink(id)}>{id}</a>
            ))}
          </dd>
        </>
      )}
    </dl>
  );
}

/** The text in the editor, with the text and the change vector of the stored version on which it is based. */
interface Draft {
  text: string;
  /** The stored text from which the editing began. */
  base: string;
  vector: string;
}

/** Offers to merge, keep or discard a draft after someone else has changed or deleted the stored document. */
function DocumentClash({
  draft,
  stored,
  onDraft,
  onDiscard,
}: {
  draft: Draft;
  stored?: Stored;
  onDraft: (draft: Draft) => void;
  onDiscard: () => void;
}) {
  /** Makes `text` a draft of the version that is stored now, so that saving it replaces that version. */
  const rebased = (text: string) =>
    onDraft({ text, base: stored?.text ?? "", vector: stored ? metadata(stored.head, "@change-vector") : "" });
  const canMerge = () => stored && draft.text.trimStart().startsWith("{") && !jsonProblem(draft.text);
  const merge = useMemo(
    () => (canMerge() ? mergeVersions([draft.text, stored!.text], draft.base) : undefined),
    [draft, stored],
  );
  return (
    <Clash
      noun="document"
      stored={stored?.text}
      mine={draft.text}
      merge={merge && { clashes: merge.clashes, apply: () => rebased(merge.text) }}
      onKeep={() => rebased(draft.text)}
      onDiscard={onDiscard}
    />
  );
}

/**
 * Follows the stored document, holds the user's unsaved changes, and saves them. `isClash` tells that the stored text
 * has changed since the draft began. Status 409 on reading means a replication conflict, which is no clash.
 */
function useDocument(database: string, id: string) {
  const { answer, stored } = useStored(database, id, true);
  const [draft, setDraft] = useState<Draft>();
  // A discarded draft can be brought back until the next edit. It keeps its base, so a change since then is a clash.
  const [discarded, setDiscarded] = useState<Draft>();
  // After a save, `saved` is shown until the document has been read again.
  // `over` is the stored document that the save replaced. While `stored` is still that one, `saved` is newer.
  const [saved, setSaved] = useState<Draft & { over?: Stored }>();
  const path = databasePath(database, "docs", { id });
  const now: Draft | undefined =
    saved && saved.over === stored
      ? saved
      : stored && { text: stored.text, base: stored.text, vector: metadata(stored.head, "@change-vector") };
  const shown = draft ?? now;
  const differs = Boolean(draft) && draft!.base !== (now?.base ?? "");
  // Attachments and counters change the vector but not the text. In that case the save uses the newer vector.
  const vector = (differs ? draft : now)?.vector;
  const saving = useSaving(
    Boolean(draft),
    () => ({
      method: "PUT",
      path,
      body: requireJsonObject(shown!.text),
      headers: { [vector ? "If-Match" : "If-None-Match"]: vector ? `"${vector}"` : "*" },
    }),
    ({ ChangeVector }) => {
      const text = pretty(shown!.text);
      setSaved({ text, base: text, vector: ChangeVector, over: stored });
      // What was typed while the save was on its way remains a draft.
      setDraft((last) =>
        last && last.text !== shown!.text ? { text: last.text, base: text, vector: ChangeVector } : undefined,
      );
    },
  );
  useUnsaved(Boolean(draft), TAB_ARGUMENTS);
  const replace = (next?: Draft) => {
    setDraft(next);
    setDiscarded(undefined);
    saving.forget();
  };
  function discard() {
    replace();
    setDiscarded(draft);
  }
  // During a save, the base is about to be replaced, so a return to it is a change too.
  const change = (text: string) => replace(text === shown!.base && !saving.isBusy ? undefined : { ...shown!, text });
  return {
    answer,
    stored,
    draft,
    shown,
    path,
    saving,
    replace,
    discard,
    discarded,
    change,
    isClash: differs && !saving.isBusy && answer.status !== 409,
    vector: now?.vector,
  };
}

/** Shows the page of a document by its id, with the editor or the chosen tab. */
function Existing({ database, id }: { database: string; id: string }) {
  const leave = useLeave();
  const { answer, stored, draft, shown, path, saving, replace, discard, discarded, change, isClash, vector } =
    useDocument(database, id);
  // A deleted document has only the first of TABS, its revisions.
  const names = ["Document", ...(may("server") ? Object.keys(TABS).slice(0, stored ? undefined : 1) : [])];
  const Tab = TABS[chosenTab(names) as keyof typeof TABS];
  const countOf = (name: string) => (member(stored?.head["@metadata"], name) as unknown[] | undefined)?.length;
  const collection = stored && (metadata(stored.head, "@collection") || "@empty");
  const isEdited = may("write") && shown && !Tab;
  return (
    <>
      <Heading title={id} note={draft && "Not saved"}>
        {isEdited ? saving.copy : <CopyRequest call={{ path }} />}
        {shown && <Copy label="Copy JSON" text={shown.text} />}
        {stored && may("write") && (
          <a class="button" href={linkWithin("databases/edit", { clone: id })}>
            Clone
          </a>
        )}
        {stored && (
          <Action
            label="Delete"
            kind="danger"
            needs="write"
            title={`Delete the document ${id}?`}
            done="The document was deleted."
            ifOutdated="Nothing was deleted, because someone else has just changed the document. Close this dialog to see the change."
            call={{ method: "DELETE", path, headers: { "If-Match": `"${vector}"` } }}
            onDone={() => leave(linkWithin("databases/documents", { collection }))}
          >
            <p>Its attachments, counters and time series are deleted too.</p>
          </Action>
        )}
        {isEdited && (
          <button type="button" class="primary" disabled={!draft} aria-busy={saving.isBusy} onClick={saving.save}>
            Save
          </button>
        )}
      </Heading>
      <div class="bar toolbar">
        <Tabs
          names={names}
          counts={{
            Attachments: countOf("@attachments"),
            Counters: countOf("@counters"),
            "Time series": countOf("@timeseries"),
          }}
        />
        <span class="grow" />
        {isEdited && draft && (
          <>
            {saving.format(draft.text, change)}
            <button type="button" onClick={discard}>
              Discard changes
            </button>
          </>
        )}
        {discarded && !Tab && (
          <button type="button" onClick={() => replace(discarded)}>
            Bring back my changes
          </button>
        )}
      </div>
      <Problem
        error={
          isClash && saving.status === 409 ? "Not saved: the document has changed since you opened it." : saving.error
        }
      />
      {isClash && <DocumentClash draft={draft!} stored={stored} onDraft={replace} onDiscard={discard} />}
      {answer.status === 409 && (
        <p class="note">
          This document is in conflict. <a href={linkWithin("databases/conflicts", { id })}>Resolve the conflict</a>
        </p>
      )}
      {Tab ? (
        <Tab database={database} id={id} stored={stored} />
      ) : shown ? (
        <div class="document">
          <Editor
            label="Document"
            language="json"
            fills
            value={shown.text}
            onChange={may("write") ? change : undefined}
            onSubmit={saving.save}
          />
          {stored && <Facts stored={stored} />}
        </div>
      ) : answer.value || answer.status === 404 ? (
        <Empty title="There is no document with this id">
          <p>Choose a collection to see its ids.{may("server") && " A deleted document may still have revisions."}</p>
          {may("write") && (
            <p>
              <a href={linkWithin("databases/edit", { newId: id })}>Create it</a>
            </p>
          )}
        </Empty>
      ) : (
        answer.status !== 409 && <Pending answer={answer} />
      )}
    </>
  );
}

/** Shows the document that the URL names or, without an id, the editor of a new one. */
export function Document({ database }: { database: string }) {
  const { id, clone, newId, collection } = route.value.given;
  Editor.preload();
  return id ? (
    <Existing key={id} database={database} id={id} />
  ) : (
    <NewDocument key={`${clone} ${newId} ${collection}`} database={database} />
  );
}
