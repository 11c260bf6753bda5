// Documents as a table: a column for each property. Only the rows around those in sight are drawn.
import { useEffect, useMemo, useState } from "preact/hooks";
import { counted } from "../format";
import { type Json, type JsonObject, isNumber, member, metadata, spell, valueAt } from "../json";
import { Moment, documentLink, useIsId } from "./basics";

const ROW_HEIGHT = 34; // pixels, as in studio.css
const HEIGHT_MAX = 15_000_000; // pixels; browsers draw no element that is much higher
const SPARE_ROWS = 12;
const FITTED_ROWS = 100;
const COLUMNS_MAX = 40;
const CELL_LENGTH_MAX = 300;
const WIDTH_MAX = 36; // characters
const WHOLE_SECONDS = /^(\d{4}-\d\d-\d\dT[\d:]{8})\.0+(Z?)$/;

interface Column {
  title: string;
  kind?: "id" | "moment" | "number";
  of: (row: JsonObject) => Json | undefined;
}

const ofMetadata = (name: string) => (row: JsonObject) => member(row["@metadata"], name);

function scoreOf(row: JsonObject): number | undefined {
  const score = ofMetadata("@index-score")(row);
  return score === undefined ? undefined : Number(Number(spell(score)).toPrecision(4));
}

function textOf(value: Json | undefined): string {
  const text = value === undefined ? "" : typeof value === "string" ? value.replace(WHOLE_SECONDS, "$1$2") : spell(value);
  return text.length > CELL_LENGTH_MAX ? `${text.slice(0, CELL_LENGTH_MAX)}…` : text;
}

function columnsOf(rows: JsonObject[]): Column[] {
  const names = new Set(rows.flatMap(Object.keys));
  names.delete("@metadata");
  const ifAny = (column: Column) => (rows.some(column.of) ? [column] : []);
  const isMixed = new Set(rows.map((row) => metadata(row, "@collection"))).size > 1;
  return [
    ...ifAny({ title: "@id", kind: "id", of: ofMetadata("@id") }),
    ...(isMixed ? [{ title: "@collection", of: ofMetadata("@collection") }] : []),
    ...ifAny({ title: "@index-score", of: scoreOf }),
    ...[...names].map((name): Column => ({ title: name, of: (row) => member(row, name) })),
    ...ifAny({ title: "@last-modified", kind: "moment", of: ofMetadata("@last-modified") }),
  ];
}

/** A column with the width and alignment that its first values ask for. */
function fitted(column: Column, rows: JsonObject[]): Column & { width: number } {
  const values = rows.map(column.of).filter((each) => each != null).slice(0, FITTED_ROWS);
  const longest = Math.max(4, column.title.length + 1, ...values.map((each) => textOf(each).length));
  const kind = column.kind ?? (values.length && values.every(isNumber) ? "number" : undefined);
  return { ...column, kind, width: Math.min(longest, WIDTH_MAX) + 4 };
}

/** The names of the columns that a table of these rows has by itself. */
export const titlesOf = (rows: JsonObject[]) => columnsOf(rows).map((each) => each.title).filter((each) => each !== "@id");

/** The rows to draw and the gaps around them. Beyond HEIGHT_MAX, a pixel of scrolling passes more than one of rows. */
function windowOf(total: number, top: number, view: number) {
  const height = Math.min(total * ROW_HEIGHT, HEIGHT_MAX);
  const skipped = (total * ROW_HEIGHT - height) * Math.min(1, top / Math.max(1, height - view));
  const first = Math.min(total, Math.max(Math.ceil(skipped / ROW_HEIGHT), Math.floor((top + skipped) / ROW_HEIGHT) - SPARE_ROWS));
  const above = first * ROW_HEIGHT - skipped;
  const length = Math.min(Math.ceil(view / ROW_HEIGHT) + 2 * SPARE_ROWS, total - first, Math.round((height - above) / ROW_HEIGHT));
  return { first, length, above, below: height - above - length * ROW_HEIGHT };
}

interface Props {
  /** All rows or, with `source`, those from which the columns are taken. */
  rows: JsonObject[];
  /** Rows that are fetched when they come into sight. */
  source?: { total: number; at: (index: number) => JsonObject | undefined; onSight: (first: number, end: number) => void };
  /** Titles of columns, or paths such as Address.City. */
  chosen?: string[];
  selection?: { has: (row: JsonObject) => boolean; set: (rows: JsonObject[], isSelected: boolean) => void };
}

export function Table({ rows, source, chosen, selection }: Props) {
  const all = useMemo(() => {
    const found = columnsOf(rows);
    const named = (title: string): Column => found.find((each) => each.title === title) ?? { title, of: (row) => valueAt(row, title) };
    return chosen ? [...found.filter((each) => each.kind === "id"), ...chosen.map(named)] : found;
  }, [rows, JSON.stringify(chosen)]);
  const columns = useMemo(() => all.slice(0, COLUMNS_MAX).map((each) => fitted(each, rows)), [all]);
  const [{ top, view }, setSight] = useState({ top: 0, view: innerHeight });
  const total = source?.total ?? rows.length;
  const { first, length, above, below } = windowOf(total, top, view);
  const drawn = Array.from({ length }, (_, index) => (source ? source.at(first + index) : rows[first + index]));
  useEffect(() => source?.onSight(first, first + length), [first, length]);
  const isId = useIsId();
  const gap = (height: number) => height >= 1 && <tr aria-hidden style={{ height: `${height}px` }} />;

  function cell({ kind, of }: Column, row: JsonObject) {
    const value = of(row);
    const text = textOf(value);
    if (typeof value !== "string") {
      const isQuiet = typeof value === "object" && !isNumber(value);
      return <td class={`${kind ?? ""} ${isQuiet ? "quiet" : ""}`} title={text}>{text}</td>;
    }
    if (kind === "moment") return <td class="quiet"><Moment utc={value} /></td>;
    return <td class={kind} title={text}>{kind === "id" || isId(value) ? <a href={documentLink(value)}>{text}</a> : text}</td>;
  }

  const tick = (label: string, ticked: JsonObject[]) => selection && (
    <td class="tick">
      <input
        type="checkbox" aria-label={label} checked={ticked.every(selection.has)}
        onChange={(event) => selection.set(ticked, event.currentTarget.checked)}
      />
    </td>
  );

  return (
    <>
      <section
        class="panel" tabIndex={0} aria-label="Table"
        onScroll={({ currentTarget }) => setSight({ top: currentTarget.scrollTop, view: currentTarget.clientHeight })}
      >
        <table aria-rowcount={total + 1}>
          <colgroup>
            {selection && <col style={{ width: "36px" }} />}
            {columns.map((each) => <col style={{ width: `${each.width}ch` }} />)}
          </colgroup>
          <thead>
            <tr>
              {tick(`Select the first ${counted(rows.length, "document")}`, rows)}
              {columns.map((each) => <th scope="col" class={each.kind} title={each.title}>{each.title}</th>)}<td />
            </tr>
          </thead>
          <tbody>
            {gap(above)}
            {drawn.map((row, index) => (
              <tr key={first + index} aria-rowindex={first + index + 2}>
                {row ? <>{tick(`Select ${metadata(row, "@id")}`, [row])}{columns.map((each) => cell(each, row))}<td /></>
                  : <td class="quiet" colSpan={columns.length + (selection ? 2 : 1)}>…</td>}
              </tr>
            ))}
            {gap(below)}
          </tbody>
        </table>
      </section>
      {all.length > COLUMNS_MAX && <p class="quiet">JSON shows {counted(all.length - COLUMNS_MAX, "more column")}.</p>}
    </>
  );
}
