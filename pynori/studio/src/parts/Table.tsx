// Documents as a table: a column for each property. Only the rows around those in sight are drawn.
import { useMemo, useState } from "preact/hooks";
import { counted } from "../format";
import { type Json, type JsonObject, isNumber, member, metadata, spell } from "../json";
import { Moment, documentLink, useIsId } from "./basics";

const ROW_HEIGHT = 34; // pixels, as in studio.css
const ROWS_STEP = 50;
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
  const values = rows.map(column.of).filter((each) => each != null).slice(0, 2 * ROWS_STEP);
  const longest = Math.max(4, column.title.length + 1, ...values.map((each) => textOf(each).length));
  const kind = column.kind ?? (values.length && values.every(isNumber) ? "number" : undefined);
  return { ...column, kind, width: Math.min(longest, WIDTH_MAX) + 4 };
}

export function Table({ rows }: { rows: JsonObject[] }) {
  const all = useMemo(() => columnsOf(rows), [rows]);
  const columns = useMemo(() => all.slice(0, COLUMNS_MAX).map((each) => fitted(each, rows)), [all]);
  const [step, setStep] = useState(0);
  const first = Math.max(0, Math.min(step - 1, Math.floor(rows.length / ROWS_STEP)) * ROWS_STEP);
  const drawn = rows.slice(first, first + 4 * ROWS_STEP);
  const isId = useIsId();
  const gap = (count: number) => count > 0 && <tr aria-hidden style={{ height: `${count * ROW_HEIGHT}px` }} />;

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

  return (
    <>
      <section
        class="panel" tabIndex={0} aria-label="Table"
        onScroll={(event) => setStep(Math.floor(event.currentTarget.scrollTop / ROW_HEIGHT / ROWS_STEP))}
      >
        <table aria-rowcount={rows.length + 1}>
          <colgroup>{columns.map((each) => <col style={{ width: `${each.width}ch` }} />)}</colgroup>
          <thead>
            <tr>{columns.map((each) => <th scope="col" class={each.kind} title={each.title}>{each.title}</th>)}<td /></tr>
          </thead>
          <tbody>
            {gap(first)}
            {drawn.map((row, index) => (
              <tr key={first + index} aria-rowindex={first + index + 2}>{columns.map((each) => cell(each, row))}<td /></tr>
            ))}
            {gap(rows.length - first - drawn.length)}
          </tbody>
        </table>
      </section>
      {all.length > COLUMNS_MAX && <p class="quiet">JSON shows {counted(all.length - COLUMNS_MAX, "more column")}.</p>}
    </>
  );
}
