// Feeds a table of any length with the documents of a collection. Only the visible pages are fetched and kept.
import { useEffect, useState } from "preact/hooks";
import { type JsonObject, member } from "../../json";
import { ask, type Call, databasePath, refreshes } from "../../server";

export const PAGE_SIZE = 100;
const SCROLL_PAUSE_MS = 60;
const UNUSUAL_MAX = 40;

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

/**
 * Fetches the pages that the table reports through `onSight`, and the one after them. `at` returns a row if it is
 * loaded. The pages are fetched again after a refresh, and when `total` changes, since that moves the rows.
 */
export function usePages(database: string, collection: string | undefined, firstPage: JsonObject[], total: number) {
  const [[from, to], setSight] = useState([0, 0]);
  const [pages, setPages] = useState(new Map<number, { round: string; rows: JsonObject[] }>());
  const [unusual, setUnusual] = useState<JsonObject[]>([]);
  const [error, setError] = useState<string>();
  // A page that was fetched under another value of `round` is out of date.
  const round = `${refreshes()} ${total}`;
  useEffect(() => {
    const controller = new AbortController();
    const timer = setTimeout(async () => {
      for (let page = Math.max(1, from); page <= to + 1 && page * PAGE_SIZE < total; page++) {
        if (pages.get(page)?.round === round) continue;
        const answer = await ask<{ Results: JsonObject[] }>(
          listing(database, collection, page * PAGE_SIZE, PAGE_SIZE),
          controller.signal,
        );
        if (controller.signal.aborted || answer.isUnreachable) return;
        setError(answer.error);
        const rows = answer.value?.Results;
        if (!rows) return;
        // Pages that are more than three away from the visible ones are dropped.
        setPages((last) =>
          new Map([...last].filter(([loadedPage]) => loadedPage >= from - 3 && loadedPage <= to + 3)).set(page, {
            round,
            rows,
          }),
        );
        setUnusual((last) => withUnusual(last, firstPage, rows));
      }
    }, SCROLL_PAUSE_MS);
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [from, to, round]);
  return {
    error,
    unusual,
    at: (index: number) =>
      (index < PAGE_SIZE ? firstPage : pages.get(Math.floor(index / PAGE_SIZE))?.rows)?.[index % PAGE_SIZE],
    onSight: (first: number, end: number) => setSight([Math.floor(first / PAGE_SIZE), Math.floor(end / PAGE_SIZE)]),
  };
}
