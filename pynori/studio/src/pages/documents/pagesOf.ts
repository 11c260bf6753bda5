// Feeds a table of any length with the documents of a collection or of a query. Only the visible pages are fetched and kept.
import { useEffect, useState } from "preact/hooks";
import { type JsonObject, member } from "../../json";
import { ask, type Call, databasePath, POLL_MS, refreshes } from "../../server";

export const PAGE_SIZE = 100;
const SCROLL_PAUSE_MS = 60;
const UNUSUAL_MAX = 40;

/** Builds the request for a page of documents. */
export type PageCall = (start: number, pageSize: number) => Call;

/** A page of documents. Only that of a query has more than `Results`, and only it may lack them. */
export interface Page {
  Results?: JsonObject[];
  TotalResults?: number;
  NeedsIndex?: boolean;
  IsStale?: boolean;
  IndexName?: string;
  IndexStatus?: string;
  IndexedDocuments?: number;
}

/**
 * Builds the request for a page of a collection. Large documents come shortened, with `@shortened` in their metadata.
 */
export const listing = (database: string, name: string | undefined, start: number, pageSize: number): Call => ({
  path: databasePath(database, "collections/preview", { name, start, pageSize }),
  as: "exact",
});

export const isShortened = (row: JsonObject) => Boolean(member(row["@metadata"], "@shortened"));

/**
 * Adds to `kept` those of `rows` that have a field which no document in `kept` or `usual` has, so that the table gets a
 * column for it. It stops adding once UNUSUAL_MAX documents are kept.
 */
function withUnusual(kept: JsonObject[], usual: JsonObject[], rows: JsonObject[]): JsonObject[] {
  const names = new Set([...usual, ...kept].flatMap(Object.keys));
  // The filter adds each row's field names to `names`, and keeps the row if the set has grown.
  const added = rows.filter((row) => names.size < Object.keys(row).reduce((all, name) => all.add(name), names).size);
  return added.length && kept.length < UNUSUAL_MAX ? [...kept, ...added] : kept;
}

interface LoadedPage {
  /** Identifies the list of documents that the page is from. */
  listKey: string;
  /** A page that was fetched in another round is out of date. */
  round: string;
  rows: JsonObject[];
  isStale: boolean;
}

/**
 * Fetches the pages that the table reports through `onSight`, and the one after them. `at` returns a row if it is
 * loaded. The pages are fetched again after a refresh, and when `total` or `version` changes, since that moves the rows.
 * A page from a stale index is fetched until the index has caught up.
 */
export function usePages(pageCall: PageCall, firstPage: JsonObject[] | undefined, total: number, version: string) {
  const [[from, to], setSight] = useState([0, 0]);
  const [pages, setPages] = useState(new Map<number, LoadedPage>());
  const [unusual, setUnusual] = useState<JsonObject[]>([]);
  const [error, setError] = useState<string>();
  const listKey = JSON.stringify(pageCall(0, PAGE_SIZE));
  const round = `${refreshes()} ${total} ${version} ${listKey}`;

  /** Fetches one page and keeps it. Pages that are more than three away from the visible ones are dropped. */
  async function load(page: number, abort: AbortSignal): Promise<LoadedPage | undefined> {
    const answer = await ask<Page>(pageCall(page * PAGE_SIZE, PAGE_SIZE), abort);
    if (abort.aborted || answer.isUnreachable) return;
    setError(answer.value?.NeedsIndex ? "The index of this query was deleted. Reload the page." : answer.error);
    const rows = answer.value?.Results;
    if (!rows) return;
    const loaded = { listKey, round, rows, isStale: Boolean(answer.value?.IsStale) };
    setPages((last) => new Map([...last].filter(([kept]) => kept >= from - 3 && kept <= to + 3)).set(page, loaded));
    setUnusual((last) => withUnusual(last, firstPage ?? [], rows));
    return loaded;
  }

  useEffect(() => {
    if (!firstPage) return;
    const controller = new AbortController();
    const wanted: number[] = [];
    for (let page = Math.max(1, from); page <= to + 1 && page * PAGE_SIZE < total; page++) {
      if (pages.get(page)?.round !== round || pages.get(page)?.isStale) wanted.push(page);
    }
    let timer = setTimeout(loadAll, SCROLL_PAUSE_MS, wanted);
    async function loadAll(numbers: number[]) {
      const stale: number[] = [];
      for (const page of numbers) {
        const loaded = await load(page, controller.signal);
        if (!loaded) return;
        if (loaded.isStale) stale.push(page);
      }
      if (stale.length) timer = setTimeout(loadAll, POLL_MS, stale);
    }
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [from, to, round, !firstPage]);

  const pageAt = (page: number) => (pages.get(page)?.listKey === listKey ? pages.get(page) : undefined);
  return {
    error,
    unusual,
    isStale: Boolean(pageAt(from)?.isStale || pageAt(to)?.isStale),
    at: (index: number) =>
      (index < PAGE_SIZE ? firstPage : pageAt(Math.floor(index / PAGE_SIZE))?.rows)?.[index % PAGE_SIZE],
    onSight: (first: number, end: number) => setSight([Math.floor(first / PAGE_SIZE), Math.floor(end / PAGE_SIZE)]),
  };
}
