// Shows documents as a table with a column for each property. Only the rows near the visible ones are rendered.
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { counted } from "../format";
import { isNumber, type Json, type JsonObject, metadata, valueAt } from "../json";
import { documentLink, Moment, useIsId } from "./basics";
import { type Column, columnsOf, fitColumn, textOf } from "./columns";

const ROW_HEIGHT = 34; // pixels, as in studio.css
const HEIGHT_MAX = 15_000_000; // pixels; browsers draw no element that is much higher
const SPARE_ROWS = 8;
const COLUMNS_MAX = 40;

/**
 * Computes which rows to draw (`first`, `length`) and the heights of the gaps `above` and `below` them, from the number
 * of rows, the scroll position `top` and the visible height `view`.
 */
function windowOf(total: number, top: number, view: number) {
  const height = Math.min(total * ROW_HEIGHT, HEIGHT_MAX);
  // If the rows are higher than HEIGHT_MAX, the excess is skipped in proportion to the scroll position.
  const skipped = (total * ROW_HEIGHT - height) * Math.min(1, top / Math.max(1, height - view));
  // The first visible row is rounded down to a multiple of SPARE_ROWS, so that most frames change no row.
  const inSight = Math.floor((top + skipped) / ROW_HEIGHT / SPARE_ROWS) * SPARE_ROWS;
  const first = Math.min(total, Math.max(Math.ceil(skipped / ROW_HEIGHT), inSight - SPARE_ROWS));
  const above = first * ROW_HEIGHT - skipped;
  const length = Math.min(
    Math.ceil(view / ROW_HEIGHT) + 3 * SPARE_ROWS,
    total - first,
    Math.round((height - above) / ROW_HEIGHT),
  );
  return { first, length, above, below: height - above - length * ROW_HEIGHT };
}

/** Shows the handle at the edge of a title, which the user drags to change the width of the column. */
function Grip({ onWidth }: { onWidth: (pixels: number) => void }) {
  function onMove({ currentTarget, pointerId, clientX }: PointerEvent & { currentTarget: HTMLElement }) {
    if (currentTarget.hasPointerCapture(pointerId))
      onWidth(Math.max(48, clientX - currentTarget.parentElement!.getBoundingClientRect().left));
  }
  return (
    <span
      class="grip"
      onPointerDown={(event) => {
        event.preventDefault();
        event.currentTarget.setPointerCapture(event.pointerId);
      }}
      onPointerMove={onMove}
    />
  );
}

type IsId = (text: string) => boolean;

/** Draws one cell. A document id becomes a link, unless `isId` is absent. */
function cell({ kind, of }: Column, row: JsonObject, isId?: IsId) {
  const value = of(row);
  const text = textOf(value);
  if (typeof value !== "string") {
    const isQuiet = typeof value === "object" && !isNumber(value);
    return (
      <td class={`${kind ?? ""} ${isQuiet ? "quiet" : ""}`} title={text}>
        {text}
      </td>
    );
  }
  if (kind === "moment")
    return (
      <td class="quiet">
        <Moment utc={value} />
      </td>
    );
  return (
    <td class={kind} title={text}>
      {isId && (kind === "id" || isId(value)) ? <a href={documentLink(value)}>{text}</a> : text}
    </td>
  );
}

/** Draws the cells of a row. They are memoized, so that scrolling draws only the rows that come into sight. */
const Cells = ({ columns, row, isId }: { columns: Column[]; row: JsonObject; isId?: IsId }) =>
  useMemo(() => <>{columns.map((column) => cell(column, row, isId))}</>, [columns, row, isId]);

interface Props {
  /** All rows or, with `source`, those from which the columns are taken. */
  rows: JsonObject[];
  /** Rows that are fetched when they come into sight. The table opens at the row `start`, and tells which is at its top. */
  source?: {
    total: number;
    at: (index: number) => JsonObject | undefined;
    onSight: (first: number, end: number) => void;
    start: number;
    onTop: (index: number) => void;
  };
  /** Titles of columns, or paths such as Address.City. */
  chosen?: string[];
  /** The rows come from several collections, and get one column for their content instead of one for each field. */
  isMixed?: boolean;
  hasLinks?: boolean;
  /** Lets the user sort. That makes sense only if `rows` is the complete result. */
  isSortable?: boolean;
  /** `all` is what the box in the head selects. */
  selection?: {
    all: JsonObject[];
    has: (row: JsonObject) => boolean;
    set: (rows: JsonObject[], isSelected: boolean) => void;
  };
}

/** Returns the columns to draw with their widths, and how many more did not fit. */
function useColumns({ rows, chosen, isMixed }: Props) {
  const all = useMemo(() => {
    const found = columnsOf(rows, isMixed);
    const named = (title: string): Column =>
      found.find((column) => column.title === title) ?? { title, of: (row) => valueAt(row, title) };
    return chosen ? [...found.filter((column) => column.kind === "id"), ...chosen.map(named)] : found;
  }, [rows, isMixed, JSON.stringify(chosen)]);
  return {
    columns: useMemo(() => all.slice(0, COLUMNS_MAX).map((column) => fitColumn(column, rows)), [all]),
    leftOut: all.length - COLUMNS_MAX,
  };
}

const COLLATOR = new Intl.Collator(undefined, { numeric: true });

/** A click on a title sorts by its column, a second reverses that, a third restores the order. Missing values come last. */
function useSorted(rows: JsonObject[], columns: Column[]) {
  const [order, setOrder] = useState<{ title: string; sign: number }>();
  const sorted = useMemo(() => {
    const of = columns.find((column) => column.title === order?.title)?.of;
    const compare = (one?: Json, other?: Json) =>
      one == null || other == null
        ? Number(one == null) - Number(other == null)
        : order!.sign *
          (isNumber(one) && isNumber(other)
            ? Number(`${one}`) - Number(`${other}`)
            : COLLATOR.compare(textOf(one), textOf(other)));
    return of ? rows.toSorted((one, other) => compare(of(one), of(other))) : rows;
  }, [rows, columns, order]);
  const signOf = (title: string) => (order?.title === title ? order.sign : 0);
  return {
    sorted,
    signOf,
    turn: (title: string) => setOrder(signOf(title) < 0 ? undefined : { title, sign: signOf(title) ? -1 : 1 }),
  };
}

function Titles({
  columns,
  sorting,
  onWidth,
}: {
  columns: Column[];
  sorting?: ReturnType<typeof useSorted>;
  onWidth: (title: string, pixels: number) => void;
}) {
  return columns.map(({ title, kind }) => (
    <th
      scope="col"
      class={kind}
      title={title}
      aria-sort={!sorting?.signOf(title) ? undefined : sorting.signOf(title) > 0 ? "ascending" : "descending"}
    >
      {sorting ? (
        <button type="button" onClick={() => sorting.turn(title)}>
          {title || '""'}
        </button>
      ) : (
        title || '""'
      )}
      <Grip onWidth={(pixels) => onWidth(title, pixels)} />
    </th>
  ));
}

export function Table(props: Props) {
  const { rows, source, selection, hasLinks = true } = props;
  const { columns, leftOut } = useColumns(props);
  const sorting = useSorted(rows, columns);
  const [widths, setWidths] = useState(new Map<string, number>());
  const [{ top, view }, setSight] = useState({ top: 0, view: innerHeight });
  const panel = useRef<HTMLElement>(null);
  const anchor = useRef(0); // the row that was ticked last
  const total = source?.total ?? rows.length;
  const { first, length, above, below } = windowOf(total, top, view);
  const at = (index: number) => (source ? source.at(index) : sorting.sorted[index]);
  useEffect(() => source?.onSight(first, first + length), [first, length]);
  // This is the number of rows that one pixel of scrolling passes.
  const rowsByPixel = () =>
    (total * ROW_HEIGHT > HEIGHT_MAX ? (total * ROW_HEIGHT - view) / (HEIGHT_MAX - view) : 1) / ROW_HEIGHT;
  useLayoutEffect(() => {
    panel.current!.scrollTop = (source?.start ?? 0) / rowsByPixel();
  }, []);
  const isId = useIsId();
  const gap = (height: number) => height >= 1 && <tr aria-hidden style={{ height: `${height}px` }} />;

  function onScroll() {
    setSight({ top: panel.current!.scrollTop, view: panel.current!.clientHeight });
    source?.onTop(Math.round(panel.current!.scrollTop * rowsByPixel()));
  }

  /** With Shift, a click also takes the loaded rows since the last click. */
  function rangeTo(index: number, { shiftKey }: MouseEvent): JsonObject[] {
    const from = shiftKey ? anchor.current : index;
    anchor.current = index;
    return Array.from({ length: Math.abs(index - from) + 1 }, (_, step) => at(Math.min(from, index) + step)).filter(
      (row) => row !== undefined,
    );
  }

  /** Draws the checkbox that selects the rows in `own`. `index` is absent for the checkbox in the header. */
  const tick = (label: string, own: JsonObject[], index?: number) =>
    selection && (
      <td class="tick">
        <input
          type="checkbox"
          aria-label={label}
          title={index === undefined ? label : undefined}
          checked={own.every(selection.has)}
          onClick={(event) =>
            selection.set(index === undefined ? own : rangeTo(index, event), event.currentTarget.checked)
          }
        />
      </td>
    );

  return (
    <>
      <section ref={panel} class="panel rows" tabIndex={0} aria-label="Table" onScroll={onScroll}>
        <table aria-rowcount={total + 1}>
          <colgroup>
            {selection && <col style={{ width: "36px" }} />}
            {columns.map((column) => (
              <col
                style={{ width: widths.has(column.title) ? `${widths.get(column.title)}px` : `${column.width}ch` }}
              />
            ))}
          </colgroup>
          <thead>
            <tr>
              {selection &&
                tick(
                  `Select ${selection.all.length < total ? "the first" : "all"} ${counted(selection.all.length, "document")}`,
                  selection.all,
                )}
              <Titles
                columns={columns}
                sorting={props.isSortable ? sorting : undefined}
                onWidth={(title, pixels) => setWidths(new Map(widths).set(title, pixels))}
              />
              <td />
            </tr>
          </thead>
          <tbody>
            {gap(above)}
            {Array.from({ length }, (_, step) => [at(first + step), first + step] as const).map(([row, index]) => (
              <tr key={index} aria-rowindex={index + 2}>
                {row ? (
                  <>
                    {tick(`Select ${metadata(row, "@id")}`, [row], index)}
                    <Cells columns={columns} row={row} isId={hasLinks ? isId : undefined} />
                    <td />
                  </>
                ) : (
                  <td class="quiet" colSpan={columns.length + (selection ? 2 : 1)}>
                    …
                  </td>
                )}
              </tr>
            ))}
            {gap(below)}
          </tbody>
        </table>
      </section>
      {leftOut > 0 && (
        <p class="quiet">
          {counted(leftOut, "more column")} cannot be shown here.{selection && " Choose among them with Columns."}
        </p>
      )}
    </>
  );
}
