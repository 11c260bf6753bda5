// The state that the parts of the explorer share, and the requests for its rows.
import { useEffect, useRef, useState } from "preact/hooks";
import type { Json, JsonObject } from "../../json";
import { go, linkWith } from "../../route";
import { ask, type Call, databasePath, refresh, useAnswer } from "../../server";
import { recall } from "../../session";
import { listing, PAGE_SIZE, type Page, type PageCall } from "../documents/pagesOf";
import { indexingQuery, type Subject, unlimitedQuery } from "./queries";
import { argumentsOf, EVERYTHING, type Filter, needsQuery, type Selection, withFilter } from "./selection";
import type { Steps } from "./values";

/** From this number of documents on, an index is created only after a click. */
const LARGE_COLLECTION = 50_000;
const STALE_POLL_MS = 300;
/** With these members, the server waits a second for an index to catch up, and then responds with what it has. */
const SHORT_WAIT = { WaitForNonStaleResults: true, WaitForNonStaleResultsTimeout: "00:00:01" };

export interface Exploration {
  database: string;
  subject: Subject;
  selection: Selection;
  /** The number of documents in the whole collection. */
  documentCount: number;
  /** The change vector of the newest document that the table knows. All its pages are fetched again when it changes. */
  version: string;
}

/** A value that the user has pointed at, in the table or in the side panel. */
export interface Target {
  id: string;
  /** The path for filters. It is absent if the document is not one of the collection. */
  path?: string;
  /** The way to the value, if it can be edited. */
  steps?: Steps;
  value: Json | undefined;
  /** The document as it was on the screen. */
  shown: JsonObject;
  isShortened: boolean;
  anchor: HTMLElement;
  /** The position of the row in the table. */
  index?: number;
}

/** Goes to the address of a changed selection. */
export function select({ selection }: Exploration, changes: Partial<Selection>): void {
  go(linkWith({ ...argumentsOf({ ...selection, ...changes }), start: "" }));
}

export function addFilter(exploration: Exploration, filter: Filter): void {
  select(exploration, { filters: withFilter(exploration.selection.filters, filter) });
}

/** Opens a document in the side panel. */
export const showDocument = (id: string) => go(linkWith({ show: id }));

/** Builds a request to `queries/page` or `queries/values`, which never create an index. */
export const queryCall = (database: string, route: "page" | "values", body: object): Call => ({
  path: databasePath(database, `queries/${route}`),
  body: { ...body, ...SHORT_WAIT },
  as: "exact",
});

export function pageCallOf({ database, subject, selection }: Exploration): PageCall {
  if (!needsQuery(selection)) return (start, size) => listing(database, subject.collection, start, size);
  const Query = unlimitedQuery(subject, selection);
  return (Start, PageSize) => queryCall(database, "page", { Query, Start, PageSize });
}

/** Fetches the first page of the selection's query, if it has one, and polls it while its index is stale. */
export function useFirstPage(exploration: Exploration) {
  const call = needsQuery(exploration.selection) ? pageCallOf(exploration)(0, PAGE_SIZE) : undefined;
  const [pollCount, setPollCount] = useState(0);
  const answer = useAnswer<Page>(call, undefined, `${pollCount} ${exploration.documentCount} ${exploration.version}`);
  useEffect(() => {
    if (!answer.value?.IsStale) return;
    const timer = setTimeout(() => setPollCount((last) => last + 1), STALE_POLL_MS);
    return () => clearTimeout(timer);
  }, [answer]);
  return answer;
}

/**
 * Creates the index if the first page says that it is needed: at once for a small collection, and otherwise when `create`
 * is called. `cancel` goes back to the last selection that needed none.
 */
export function useIndexing(exploration: Exploration, firstPage?: Page) {
  const { database, subject, selection, documentCount } = exploration;
  const isNeeded = Boolean(firstPage?.NeedsIndex);
  const lastShown = useRef(EVERYTHING);
  if (firstPage?.Results) lastShown.current = { ...EVERYTHING, ...selection };
  const Query = indexingQuery(subject, selection);
  const [attempt, setAttempt] = useState<{ query: string; error?: string }>();
  const isLarge = documentCount >= recall("large-collection", LARGE_COLLECTION);
  const current = attempt?.query === Query ? attempt : undefined;

  async function create() {
    setAttempt({ query: Query });
    const { error } = await ask({ path: databasePath(database, "queries"), body: { Query, ...SHORT_WAIT } });
    if (error) setAttempt({ query: Query, error });
    else refresh();
  }

  useEffect(() => {
    if (!isNeeded) setAttempt(undefined);
    else if (!isLarge && !current) create();
  }, [isNeeded, Query]);

  const isAsking = isNeeded && (current ? Boolean(current.error) : isLarge);
  return { isAsking, error: current?.error, create, cancel: () => select(exploration, lastShown.current) };
}
