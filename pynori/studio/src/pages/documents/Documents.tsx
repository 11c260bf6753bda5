// The page of a collection, or of all documents: the data explorer. Its parts are in ../explorer.

import { useContext, useMemo, useRef, useState } from "preact/hooks";
import { count, counted } from "../../format";
import { type JsonObject, metadata } from "../../json";
import { Action } from "../../parts/Action";
import { BulkOperation } from "../../parts/BulkChange";
import { Empty, Heading, KnownCollections, Pending } from "../../parts/basics";
import type { Started } from "../../parts/Operation";
import { linkWithin, paging, route } from "../../route";
import { databasePath, POLL_MS, refresh, useAnswer } from "../../server";
import { may } from "../../session";
import { confirmDiscarding } from "../../unsaved";
import { Actions } from "../explorer/Actions";
import { type Exploration, useFirstPage, useIndexing } from "../explorer/exploration";
import { IndexProgress, IndexQuestion } from "../explorer/IndexNotes";
import { subjectOf } from "../explorer/queries";
import { Rows } from "../explorer/Rows";
import { EVERYTHING, hasConditions, needsQuery, readSelection, type Selection } from "../explorer/selection";
import { type Edit, ValueEditor } from "../explorer/ValueEditor";
import { sampleCall } from "../start/creating";
import { listing, PAGE_SIZE, type Page } from "./pagesOf";
import "../explorer/explorer.css";

/** Says that there are no documents. If the whole database is empty, it offers sample data. */
function Nothing({ database }: { database: string }) {
  const known = useContext(KnownCollections);
  const isBlank = known?.CountOfDocuments === 0;
  if (known?.CountOfConflicts)
    return (
      <Empty
        title={isBlank ? "All documents are in conflict" : "There are no documents here, apart from any in conflict"}
      >
        <p>
          A document is listed again once its conflict is resolved.{" "}
          <a href={linkWithin("databases/conflicts")}>Show {counted(known.CountOfConflicts, "conflict")}</a>.
        </p>
      </Empty>
    );
  return (
    <Empty title="There are no documents here">
      {!may("write") ? (
        <p>Documents appear here when a program stores them.</p>
      ) : (
        <p>
          Write a new document, or <a href={linkWithin("databases/import")}>import a CSV, JSON or Excel file</a>.
        </p>
      )}
      {isBlank && (
        <div class="bar">
          <Action label="Load the sample" needs="admin" call={sampleCall(database)} done="The sample is loaded." />
          <Action
            label="Load the shop for RavenDB's examples"
            needs="admin"
            call={{ method: "POST", path: databasePath(database, "studio/sample-data") }}
            done="The shop is loaded, with its indexes, revisions and attachments."
          />
        </div>
      )}
    </Empty>
  );
}

/** Says that documents in conflict, which may belong to any collection, are not listed. */
function ConflictNote() {
  const conflictCount = useContext(KnownCollections)?.CountOfConflicts;
  if (!conflictCount) return null;
  return (
    <p class="note warning">
      Lists and exports leave out documents in conflict.{" "}
      <a href={linkWithin("databases/conflicts")}>The database has {counted(conflictCount, "conflict")}</a>.
    </p>
  );
}

/** Says how many documents are shown. `matchCount` is undefined until it is known. */
function summaryOf({ selection, documentCount }: Exploration, matchCount?: number, isStale?: boolean): string {
  if (!documentCount) return "";
  const all = counted(documentCount, "document");
  if (matchCount === undefined) return all;
  const first = selection.limit && selection.limit < matchCount ? `first ${count(selection.limit)} of ` : "";
  if (!needsQuery(selection)) return `${first}${all}, newest first`;
  if (isStale) return `${count(matchCount)} so far, of ${all}`;
  if (!hasConditions(selection)) return `${first}${counted(matchCount, "document")}`;
  return `${first}${count(matchCount)} matching, of ${all}`;
}

/**
 * Holds the one value that is being edited, and asks before another one takes its place. `afterOwnEdits` returns a row
 * as the user's own edits have left it, so that those do not count as somebody else's change.
 */
function useValueEditor(database: string) {
  const [edit, setEdit] = useState<Edit>();
  const hasChanges = useRef(false);
  const [successors, setSuccessors] = useState(new Map<string, JsonObject>());
  const versionKey = (row: JsonObject) => JSON.stringify([metadata(row, "@id"), metadata(row, "@change-vector")]);
  function afterOwnEdits(row: JsonObject): JsonObject {
    const successor = successors.get(versionKey(row));
    return successor && versionKey(successor) !== versionKey(row) ? afterOwnEdits(successor) : row;
  }
  const keyOf = ({ id, steps }: Edit) => JSON.stringify([id, steps]);
  function open(next: Edit) {
    if (edit && keyOf(edit) === keyOf(next)) return;
    if (!edit || !hasChanges.current || confirmDiscarding()) setEdit(next);
  }
  const editor = edit && (
    <ValueEditor
      key={keyOf(edit)}
      {...edit}
      database={database}
      hasChanges={hasChanges}
      onSaved={(before, after) => setSuccessors((last) => new Map(last).set(versionKey(before), after))}
      onClose={() => setEdit((last) => (last === edit ? undefined : last))}
    />
  );
  return { open, editor, afterOwnEdits };
}

interface Props {
  database: string;
  collection?: string;
  selection: Selection;
}

/** Fetches the newest documents of a collection, and again when their number changes. */
function useSample({ database, collection, selection }: Props) {
  const known = useContext(KnownCollections);
  const isNamed = ([name]: [string, number]) => name.toLowerCase() === collection?.toLowerCase();
  const knownCount = collection ? Object.entries(known?.Collections ?? {}).find(isNamed)?.[1] : known?.CountOfDocuments;
  const answer = useAnswer<Page>(listing(database, collection, 0, PAGE_SIZE), undefined, knownCount);
  // A table that opens scrolled down has to know its length, and a query whether the collection is large.
  const waitsForCount = paging().start > 0 || needsQuery(selection);
  const newest = answer.value?.Results ?? [];
  const hasAll = newest.length < PAGE_SIZE;
  const sample = waitsForCount && !hasAll && knownCount === undefined ? undefined : answer.value?.Results;
  return { answer, sample, documentCount: hasAll ? newest.length : Math.max(knownCount ?? 0, newest.length) };
}

const versionOf = (newestFirst?: JsonObject[]) => metadata(newestFirst?.[0] ?? null, "@change-vector");

/**
 * Says that a document has been updated since the table was loaded. The table is not reloaded by itself, because on a
 * busy collection its rows would never stand still. For the same reason, this note is below it.
 */
function UpdateNote({ exploration: { database, subject, version } }: { exploration: Exploration }) {
  const newest = useAnswer<Page>(listing(database, subject.collection, 0, 1), POLL_MS).value?.Results;
  if (!newest || versionOf(newest) === version) return null;
  return (
    <div class="note warning bar" aria-live="polite">
      <span class="grow">
        Documents have changed since this table was loaded. Rows may be old, missing or repeated.
      </span>
      <button type="button" onClick={refresh}>
        Load them again
      </button>
    </div>
  );
}

function Collection(props: Props) {
  const { database, collection, selection } = props;
  const { answer, sample, documentCount } = useSample(props);
  const subject = useMemo(() => subjectOf(collection, sample ?? []), [sample]);
  const exploration: Exploration = { database, subject, selection, documentCount, version: versionOf(sample) };
  const queried = useFirstPage(sample?.length ? exploration : { ...exploration, selection: EVERYTHING });
  const page: Page | undefined = needsQuery(selection)
    ? queried.value
    : { Results: sample, TotalResults: documentCount };
  const indexing = useIndexing(exploration, page);
  const rows = useMemo(() => page?.Results?.slice(0, selection.limit), [page?.Results, selection.limit]);
  // While a query runs, the table has a page of empty rows.
  const total = Math.min(
    page?.TotalResults ?? Math.min(documentCount, PAGE_SIZE),
    selection.limit ?? Number.POSITIVE_INFINITY,
  );
  const [deletion, setDeletion] = useState<Started>();
  const values = useValueEditor(database);

  function obstacle() {
    if (indexing.isAsking) return <IndexQuestion exploration={exploration} {...indexing} />;
    return queried.error && !queried.value && <Pending answer={queried} />;
  }

  return (
    <>
      <Heading title={collection || "All documents"} note={summaryOf(exploration, page?.TotalResults, page?.IsStale)}>
        <Actions
          exploration={exploration}
          hasMatches={Boolean(rows?.length) && !page?.IsStale}
          onDeletion={setDeletion}
        />
      </Heading>
      {deletion && <BulkOperation id={deletion.OperationId} database={database} label="The deletion" />}
      {!sample && <Pending answer={answer} />}
      {sample?.length === 0 && <Nothing database={database} />}
      {sample && sample.length > 0 && <ConflictNote />}
      {sample && sample.length > 0 && (
        <Rows
          exploration={exploration}
          sample={sample}
          rows={rows}
          total={total}
          notice={page?.IsStale && <IndexProgress page={page} documentCount={documentCount} />}
          obstacle={obstacle()}
          onEdit={values.open}
          afterOwnEdits={values.afterOwnEdits}
        />
      )}
      {sample && sample.length > 0 && <UpdateNote key={exploration.version} exploration={exploration} />}
      {values.editor}
    </>
  );
}

export function Documents({ database }: { database: string }) {
  const { given } = route.value;
  const { collection } = given;
  try {
    return <Collection key={collection} database={database} collection={collection} selection={readSelection(given)} />;
  } catch (error) {
    return (
      <>
        <Heading title={collection || "All documents"} />
        <Empty title="This address is not valid">
          <p>{(error as Error).message}</p>
          <p>
            <a href={linkWithin("databases/documents", { collection })}>Show the documents without filters</a>
          </p>
        </Empty>
      </>
    );
  }
}
