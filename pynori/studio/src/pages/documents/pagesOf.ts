// The documents of a collection for a table of any length: only the pages in sight are fetched and kept.
import { useEffect, useState } from "preact/hooks";
import type { JsonObject } from "../../json";
import { type Call, ask, databasePath, refreshes } from "../../server";

export const PAGE_SIZE = 100;
const SCROLL_PAUSE_MS = 60;

export const listing = (database: string, name: string | undefined, start: number, pageSize: number): Call =>
  ({ path: databasePath(database, name ? "collections/docs" : "docs", { name, start, pageSize }), as: "exact" });

export function usePages(database: string, collection: string | undefined, firstPage: JsonObject[]) {
  const [[from, to], setSight] = useState([0, 0]);
  const [pages, setPages] = useState(new Map<number, { round: number; rows: JsonObject[] }>());
  const [error, setError] = useState<string>();
  const round = refreshes();
  useEffect(() => {
    const controller = new AbortController();
    const timer = setTimeout(async () => {
      for (let page = Math.max(1, from); page <= to + (firstPage.length === PAGE_SIZE ? 1 : 0); page++) {
        if (pages.get(page)?.round === round) continue;
        const answer = await ask<{ Results: JsonObject[] }>(listing(database, collection, page * PAGE_SIZE, PAGE_SIZE), controller.signal);
        if (controller.signal.aborted) return;
        setError(answer.error);
        const rows = answer.value?.Results;
        if (rows) setPages((last) => new Map([...last].filter(([each]) => each >= from - 3 && each <= to + 3)).set(page, { round, rows }));
      }
    }, SCROLL_PAUSE_MS);
    return () => (controller.abort(), clearTimeout(timer));
  }, [from, to, round]);
  return {
    error,
    at: (index: number) => (index < PAGE_SIZE ? firstPage : pages.get(Math.floor(index / PAGE_SIZE))?.rows)?.[index % PAGE_SIZE],
    onSight: (first: number, end: number) => setSight([Math.floor(first / PAGE_SIZE), Math.floor(end / PAGE_SIZE)]),
  };
}
