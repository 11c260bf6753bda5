// The values of a field with the number of documents that have each. A click on one filters by it.

import type { ComponentChildren } from "preact";
import { useMemo, useState } from "preact/hooks";
import { isTimestamp } from "../../fields";
import { count, counted } from "../../format";
import type { Json } from "../../json";
import { hasText } from "../../names";
import { Problem } from "../../parts/basics";
import { compareValues, textOf } from "../../parts/columns";
import { useAnswer } from "../../server";
import { type Exploration, queryCall } from "./exploration";
import { valuesQuery } from "./queries";
import { type Filter, hasConditions, periodName } from "./selection";
import { Value } from "./ValueInput";

const FREQUENT_COUNT = 5;
const SHORT_LIST_LENGTH = 12; // up to this many values are one list, the most frequent first
const LINE_HEIGHT = 28; // pixels, as in explorer.css
const DRAWN_LINES = 40;
const DOCUMENTS_MAX = 2_000_000; // FREQUENT_VALUES_DOCUMENTS_MAX of the server

interface Counts {
  NeedsIndex?: boolean;
  Documents: number;
  /** The most frequent first. */
  Values: [Json, number][];
  DistinctValues: number;
  HasAllValues: boolean;
  Months: [string, number][];
  Missing: number;
  Unlisted: number;
  IsStale: boolean;
}

interface Line {
  filter: Filter;
  documentCount: number;
}

function labelOf([, operator, value = null]: Filter): ComponentChildren {
  if (operator === "missing") return <span class="value is-null">— missing</span>;
  return operator === "during" ? <span class="value">{periodName(`${value}`)}</span> : <Value value={value} />;
}

/** Shows a scrolling list of any length, with a bar for each count. Only the lines near the visible ones are drawn. */
function Lines({ title, lines, onPick }: { title: string; lines: Line[]; onPick: (filter: Filter) => void }) {
  const [top, setTop] = useState(0);
  const largest = useMemo(() => lines.reduce((most, line) => Math.max(most, line.documentCount), 1), [lines]);
  const first = Math.max(0, Math.min(Math.floor(top / LINE_HEIGHT) - DRAWN_LINES / 4, lines.length - DRAWN_LINES));
  if (!lines.length) return null;
  return (
    <>
      <h2>{title}</h2>
      <section class="frequencies" aria-label={title} onScroll={(event) => setTop(event.currentTarget.scrollTop)}>
        <div style={{ height: `${lines.length * LINE_HEIGHT}px`, paddingTop: `${first * LINE_HEIGHT}px` }}>
          {lines.slice(first, first + DRAWN_LINES).map(({ filter, documentCount }, step) => (
            <button
              key={first + step}
              type="button"
              style={{ "--share": `${(100 * documentCount) / largest}%` }}
              onClick={() => onPick(filter)}
            >
              {labelOf(filter)} <span class="count">{count(documentCount)}</span>
            </button>
          ))}
        </div>
      </section>
    </>
  );
}

/** Says what the counts leave out. */
function caveatsOf({ Documents, Values, DistinctValues, HasAllValues, Unlisted, IsStale }: Counts): string {
  const caveats = [
    IsStale && "The index is catching up, so the counts are incomplete.",
    Documents >= DOCUMENTS_MAX && `Only the first ${count(Documents)} documents were read.`,
    !HasAllValues && `Only the first ${count(DistinctValues)} different values were counted.`,
    Values.length < DistinctValues && `The ${count(Values.length)} most frequent values are listed.`,
    Unlisted > 0 && `Objects and long strings are not listed (${counted(Unlisted, "document")}).`,
  ];
  return caveats.filter(Boolean).join(" ");
}

function Lists({ path, counts, onPick }: { path: string; counts: Counts; onPick: (filter: Filter) => void }) {
  const [wanted, setWanted] = useState("");
  const { months, byCount, byValue } = useMemo(() => {
    const values = counts.Values.map(([value, documentCount]): Line => ({ filter: [path, "=", value], documentCount }));
    const missing: Line[] = counts.Missing ? [{ filter: [path, "missing"], documentCount: counts.Missing }] : [];
    // The months take the place of the timestamps in the list of all values.
    const listed = counts.Months.length ? values.filter(({ filter }) => !isTimestamp(filter[2])) : values;
    return {
      months: counts.Months.map(([month, documentCount]): Line => ({ filter: [path, "during", month], documentCount })),
      byCount: [...missing, ...values].sort((one, other) => other.documentCount - one.documentCount),
      byValue: [...missing, ...listed.toSorted((one, other) => compareValues(one.filter[2]!, other.filter[2]!))],
    };
  }, [counts]);
  const matching = useMemo(
    () => (wanted ? byValue.filter((line) => hasText(textOf(line.filter[2]), wanted)) : byValue),
    [byValue, wanted],
  );
  const isShort = byCount.length <= SHORT_LIST_LENGTH;
  const repeated = byCount.slice(0, FREQUENT_COUNT).filter((line) => line.documentCount > 1);
  return (
    <>
      <Lines title="Months (UTC)" lines={months} onPick={onPick} />
      <Lines title="Most frequent" lines={isShort ? byCount : repeated} onPick={onPick} />
      {!isShort && byValue.length > (counts.Missing ? 1 : 0) && (
        <>
          <Lines
            key={wanted}
            title={`${counted(matching.length, "value")} in order`}
            lines={matching}
            onPick={onPick}
          />
          <input
            type="search"
            aria-label="Find a value"
            placeholder="Find a value"
            value={wanted}
            onInput={(event) => setWanted(event.currentTarget.value)}
          />
        </>
      )}
    </>
  );
}

interface Props {
  exploration: Exploration;
  path: string;
  onPick: (filter: Filter) => void;
}

export function Frequencies({ exploration: { database, subject, selection }, path, onPick }: Props) {
  const call = queryCall(database, "values", { Query: valuesQuery(subject, selection, path) });
  const [firstCall] = useState(call); // new documents must not make it start again
  const { value: counts, error } = useAnswer<Counts>(firstCall);
  if (error) return <Problem error={error} />;
  if (!counts)
    return (
      <p class="quiet" aria-busy>
        Counting the values … <progress aria-label="Counting" />
      </p>
    );
  if (counts.NeedsIndex) return <p class="quiet">The values can be counted once the filters have their index.</p>;
  return (
    <>
      <Lists path={path} counts={counts} onPick={onPick} />
      <p class="quiet">
        In {counted(counts.Documents, hasConditions(selection) ? "matching document" : "document")}. {caveatsOf(counts)}
      </p>
    </>
  );
}
