// The queries that were run in this browser. Those with a star are kept.
import { useState } from "preact/hooks";
import { Empty, Moment } from "../../parts/basics";
import { Dialog } from "../../parts/Dialog";
import { List } from "../../parts/List";
import { linkWithin } from "../../route";
import { recall, remember } from "../../session";
import { isSameText, type QueryText } from "./tabs";

const HISTORY_MAX = 50;

interface PastQuery extends QueryText {
  time: string;
  isKept?: boolean;
}

/** Returns the remembered queries of a database, those with a star first. */
export const historyOf = (database: string) =>
  recall<PastQuery[]>(`queries/${database}`, []).toSorted((one, other) => Number(!one.isKept) - Number(!other.isKept));

/** Remembers a query as the newest one. Of the queries without a star, only the last HISTORY_MAX are kept. */
export function addToHistory(database: string, query: string, parameters: string): void {
  const all = historyOf(database);
  const same = all.find((past) => isSameText(past, { query, parameters }));
  const next = [{ ...same, query, parameters, time: new Date().toISOString() }, ...all.filter((past) => past !== same)];
  remember(`queries/${database}`, [
    ...next.filter((past) => past.isKept),
    ...next.filter((past) => !past.isKept).slice(0, HISTORY_MAX),
  ]);
}

export const PastQueryLink = ({ past: { query, parameters }, onClick }: { past: PastQuery; onClick?: () => void }) => (
  <a href={linkWithin("databases/query", { query, parameters })} onClick={onClick}>
    <code>{query}</code>
    {parameters.trim() && <code class="quiet"> {parameters}</code>}
  </a>
);

export function History({ database }: { database: string }) {
  const [rows, setRows] = useState<PastQuery[]>();
  const close = () => setRows(undefined);
  // The stored list is read again for each change, because another window may have added to it.
  function change(apply: (all: PastQuery[]) => PastQuery[]) {
    remember(`queries/${database}`, apply(historyOf(database)));
    setRows(apply(rows!));
  }
  const toggle = (past: PastQuery) =>
    change((all) => all.map((row) => (isSameText(row, past) ? { ...row, isKept: !past.isKept } : row)));
  const star = (past: PastQuery) => (
    <button type="button" aria-label="Keep" aria-pressed={Boolean(past.isKept)} onClick={() => toggle(past)}>
      {past.isKept ? "★" : "☆"}
    </button>
  );
  return (
    <>
      <button type="button" onClick={() => setRows(historyOf(database))}>
        History
      </button>
      {rows && (
        <Dialog title="Queries from this browser" isWide onClose={close}>
          <List
            label="History"
            rows={rows}
            columns={[
              { title: "Query", kind: "wrap", cell: (past) => <PastQueryLink past={past} onClick={close} /> },
              { title: "Last run", cell: (past) => <Moment utc={past.time} /> },
              { title: "Keep", kind: "actions", cell: star },
            ]}
          >
            <Empty title="No query has been run yet" />
          </List>
          {rows.some((row) => !row.isKept) && (
            <div>
              <button type="button" onClick={() => change((all) => all.filter((row) => row.isKept))}>
                Clear those without a star
              </button>
            </div>
          )}
        </Dialog>
      )}
    </>
  );
}
