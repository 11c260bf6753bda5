// Feeds a table of any length with the documents of a collection. Only the visible pages are fetched and kept.
import { useEffect, useState } from "preact/hooks";
import { type JsonObject, member } from "../../json";
import { ask, type Call, databasePath, refreshes } from "../../server";

export const PAGE_SIZE = 100;
const SCROLL_PAUSE_MS = 60;
const UNUSUAL_MAX = 40;

/** Large documents come shortened, with `@shortened` in their metadata. */
export const listing = (database: string, name: string | undefined, start: number, pageSize: number): Call => ({
  path: databasePath(database, "collections/preview", { name, start, pageSize }),
  as: "exact",
});

export const isShortened = (row: JsonObject) => Boolean(member(row["@metadata"], "@shortened"));

/** `kept`, and those of `rows` that have a field which no other has. */
function withUnusual(kept: JsonObject[], usual: JsonObject[], rows: JsonObject[]): JsonObject[] {
  const names = new Set([...usual, ...kept].flatMap(Object.keys));
  const added = rows.filter((row) => names.size < Object.keys(row).reduce((all, name) => all.add(name), names).size);
  return added.length && kept.length < UNUSUAL_MAX ? [...kept, ...added] : kept;
}

/** The pages are fetched again when `total` changes, since that moves the rows. */
export function usePages(database: string, collection: string | undefined, firstPage: JsonObject[], total: number) {
  const [[from, to], setSight] = useState([0, 0]);
  const [pages, setPages] = useState(new Map<number, { round: string; rows: JsonObject[] }>());
  const [unusual, setUnusual] = useState<JsonObject[]>([]);
  const [error, setError] = useState<string>();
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
        setPages((last) =>
          new Map([...last].filter(([each]) => each >= from - 3 && each <= to + 3)).set(page, { round, rows }),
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
