// Shows documents as a table with a column for each property. Only the rows near the visible ones are rendered.
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { typeOf } from "../fields";
import { counted } from "../format";
import { type Json, type JsonObject, member, metadata, valueAt } from "../json";
import { documentLink, Moment, useIsId } from "./basics";
import { type Column, columnsOf, compareValues, fitColumn, textOf } from "./columns";
import { hasParts, longTextOf, piecesOf } from "./readable";
import "./table.css";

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

/** What the user wants from a cell: its menu, its editor, or the preview of its document. */
export type CellAction = "menu" | "edit" | "preview";

/** The order of the rows, and what a click on a title does. */
export interface Sorting {
  /** 1 if the rows ascend in this column, -1 if they descend, and otherwise 0. */
  signOf: (title: string) => number;
  turn: (title: string) => void;
}

/** Makes titles and cells interactive. The cells then take the focus, and arrow keys move it. */
export interface Exploring {
  sorting: Sorting;
  /** Tells whether a column can be sorted and has a menu. */
  hasMenu: (title: string) => boolean;
  onMenu: (title: string, button: HTMLElement) => void;
  onCell: (action: CellAction, row: JsonObject, column: Column, cell: HTMLElement, index: number) => void;
  mayEdit: boolean;
  /** The id of the document whose row is highlighted. */
  currentId?: string;
}

interface CellStyle {
  /** Finds the document ids that become links. Without it, there are no links at all. */
  isId?: IsId;
  isInteractive: boolean;
  mayEdit: boolean;
}

function Cell({ column, row, isId, isInteractive, mayEdit }: CellStyle & { column: Column; row: JsonObject }) {
  const value = column.of(row);
  const tabIndex = isInteractive ? -1 : undefined;
  const pencil = mayEdit && !column.title.startsWith("@") && <span class="pencil" data-action="edit" />;
  const isCutOff = Boolean(member(row["@metadata"], "@shortened"));
  if (value === undefined) {
    const title = isCutOff ? "Not within the beginning of this large document" : "The field is missing";
    return (
      <td class={`${column.kind ?? ""} ${isCutOff ? "cut-off" : "missing"}`} title={title} tabIndex={tabIndex}>
        {pencil}
      </td>
    );
  }
  if (column.kind === "moment" && typeof value === "string")
    return (
      <td class="quiet" tabIndex={tabIndex}>
        <Moment utc={value} />
      </td>
    );
  const text =
    hasParts(value) && column.kind !== "id"
      ? piecesOf(value, isCutOff).map(([piece, look]) => <span class={look}>{piece}</span>)
      : textOf(value);
  const isLink = typeof value === "string" && isId && (column.kind === "id" || (!isInteractive && isId(value)));
  return (
    <td class={`${column.kind ?? ""} is-${typeOf(value)}`} title={longTextOf(value)} tabIndex={tabIndex}>
      {isInteractive && column.kind === "id" && (
        <button type="button" class="peek" data-action="preview" tabIndex={-1} aria-label={`Preview ${value}`} />
      )}
      {isLink ? <a href={documentLink(value)}>{text}</a> : text}
      {pencil}
    </td>
  );
}

/** Draws the cells of a row. They are memoized, so that scrolling draws only the rows that come into sight. */
const Cells = ({ columns, row, ...style }: CellStyle & { columns: Column[]; row: JsonObject }) =>
  useMemo(
    () => (
      <>
        {columns.map((column) => (
          <Cell column={column} row={row} {...style} />
        ))}
      </>
    ),
    [columns, row, ...Object.values(style)],
  );

const ACTION_KEYS: Record<string, CellAction> = { Enter: "menu", F2: "edit", " ": "preview" };

/** Returns the cell to which an arrow key moves the focus. */
function neighbourOf(cell: HTMLTableCellElement, key: string): Element | null | undefined {
  if (key === "ArrowLeft") return cell.previousElementSibling;
  if (key === "ArrowRight") return cell.nextElementSibling;
  if (key === "ArrowUp") return cell.parentElement!.previousElementSibling?.children[cell.cellIndex];
  if (key === "ArrowDown") return cell.parentElement!.nextElementSibling?.children[cell.cellIndex];
}

/** The cell of the last click. Rows may move between the two clicks of a double click. */
let clickedCell: WeakRef<Element> | undefined;

/** Returns the event handlers that let mouse and keyboard act on cells. `at` gives the row at an index. */
function cellHandlers(exploring: Exploring, columns: Column[], at: (index: number) => JsonObject | undefined) {
  const cellOf = (event: Event) => (event.target as Element).closest<HTMLTableCellElement>("td[tabindex]");

  function act(action: CellAction, cell: HTMLTableCellElement) {
    const line = cell.parentElement!;
    const index = Number(line.getAttribute("aria-rowindex")) - 2;
    const column = columns[[...line.querySelectorAll("td[tabindex]")].indexOf(cell)];
    const row = at(index);
    if (row) exploring.onCell(column.kind === "id" ? "preview" : action, row, column, cell, index);
  }

  function onClick(event: MouseEvent) {
    const cell = cellOf(event);
    const target = event.target as HTMLElement;
    if (!cell || target.closest("a")) return;
    const isSameCell = clickedCell?.deref() === cell;
    clickedCell = new WeakRef(cell);
    if (event.detail > 1 && !isSameCell) return;
    const isEdit = target.dataset.action === "edit" || event.detail > 1;
    const isSelectingText = !isEdit && cell.contains(getSelection()!.anchorNode) && !getSelection()!.isCollapsed;
    if (!isSelectingText) act(isEdit ? "edit" : "menu", cell);
  }

  function onKeyDown(event: KeyboardEvent & { currentTarget: HTMLElement }) {
    const panel = event.currentTarget;
    const cell = cellOf(event);
    if (event.target === panel && event.key === "ArrowDown") {
      event.preventDefault();
      const top = panel.getBoundingClientRect().top + ROW_HEIGHT;
      const cells = [...panel.querySelectorAll<HTMLElement>("td[tabindex]")];
      cells.find((candidate) => candidate.getBoundingClientRect().top >= top)?.focus();
    } else if (cell && event.key.startsWith("Arrow") && !event.altKey) {
      event.preventDefault();
      (neighbourOf(cell, event.key) as HTMLElement | undefined)?.focus();
    } else if (cell === event.target && ACTION_KEYS[event.key]) {
      event.preventDefault();
      act(ACTION_KEYS[event.key], cell!);
    }
  }

  return { onClick, onKeyDown };
}

interface Props {
  /** All rows or, with `source`, those from which the columns are taken. */
  rows: JsonObject[];
  /** Rows that are fetched when they come into sight. The table opens at the row `start`, and tells which is at its top. */
  source?: {
    /** When this changes, the table goes back to the row `start`. */
    listKey: string;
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
  exploring?: Exploring;
  /** `all` is what the box in the head selects. */
  selection?: {
    all: JsonObject[];
    has: (row: JsonObject) => boolean;
    set: (rows: JsonObject[], isSelected: boolean) => void;
  };
}

/** Returns the columns to draw with their widths, and how many more did not fit. */
function useColumns({ rows, chosen, isMixed, exploring }: Props) {
  const all = useMemo(() => {
    const found = columnsOf(rows, isMixed);
    const named = (title: string): Column =>
      found.find((column) => column.title === title) ?? { title, of: (row) => valueAt(row, title) };
    return chosen ? [...found.filter((column) => column.kind === "id"), ...chosen.map(named)] : found;
  }, [rows, isMixed, JSON.stringify(chosen)]);
  return {
    columns: useMemo(
      () => all.slice(0, COLUMNS_MAX).map((column) => fitColumn(column, rows, Boolean(exploring))),
      [all],
    ),
    leftOut: all.length - COLUMNS_MAX,
  };
}

/** A click on a title sorts by its column, a second reverses that, a third restores the order. Missing values come last. */
function useSorted(rows: JsonObject[], columns: Column[]) {
  const [order, setOrder] = useState<{ title: string; sign: number }>();
  const sorted = useMemo(() => {
    const of = columns.find((column) => column.title === order?.title)?.of;
    function compare(one?: Json, other?: Json) {
      if (one == null || other == null) return Number(one == null) - Number(other == null);
      return order!.sign * compareValues(one, other);
    }
    return of ? rows.toSorted((one, other) => compare(of(one), of(other))) : rows;
  }, [rows, columns, order]);
  const signOf = (title: string) => (order?.title === title ? order.sign : 0);
  return {
    sorted,
    signOf,
    turn: (title: string) => setOrder(signOf(title) < 0 ? undefined : { title, sign: signOf(title) ? -1 : 1 }),
  };
}

const ARIA_SORT: Record<number, "ascending" | "descending"> = { 1: "ascending", [-1]: "descending" };

interface TitleProps {
  column: Column;
  sorting?: Sorting;
  onMenu?: Exploring["onMenu"];
  onWidth: (pixels: number) => void;
}

function Title({ column: { title, kind }, sorting, onMenu, onWidth }: TitleProps) {
  const shown = title.trim() === title && title ? title : textOf(title);
  return (
    <th
      scope="col"
      class={`${kind ?? ""} ${onMenu ? "has-menu" : ""}`}
      title={title}
      aria-label={shown}
      aria-sort={ARIA_SORT[sorting?.signOf(title) ?? 0]}
    >
      {sorting ? (
        <button type="button" onClick={() => sorting.turn(title)}>
          {shown}
        </button>
      ) : (
        shown
      )}
      {onMenu && (
        <button
          type="button"
          class="chevron"
          aria-label={`Menu of ${shown}`}
          aria-haspopup="dialog"
          onClick={(event) => onMenu(title, event.currentTarget)}
        />
      )}
      <Grip onWidth={onWidth} />
    </th>
  );
}

const idOf = (row?: JsonObject) => row && metadata(row, "@id");

/** The row that was ticked last, and where it was then. */
interface Anchor {
  index: number;
  id?: string;
}

const ANCHOR_MOVE_MAX = 500; // rows

/** Returns where the anchor is now, since writes move rows. It returns undefined if another row has taken its place. */
function positionOf({ index, id }: Anchor, at: (index: number) => JsonObject | undefined): number | undefined {
  if (id === undefined) return index;
  for (let distance = 0; distance <= ANCHOR_MOVE_MAX; distance++) {
    const position = [index + distance, index - distance].find((near) => near >= 0 && idOf(at(near)) === id);
    if (position !== undefined) return position;
  }
  return at(index) ? undefined : index;
}

export function Table(props: Props) {
  const { rows, source, selection, exploring, hasLinks = true } = props;
  const { columns, leftOut } = useColumns(props);
  const sorting = useSorted(rows, columns);
  const [widths, setWidths] = useState(new Map<string, number>());
  const [{ top, view }, setSight] = useState({ top: 0, view: innerHeight });
  const panel = useRef<HTMLElement>(null);
  const startRow = useMemo(() => source?.start ?? 0, [source?.listKey]);
  const anchor = useRef<Anchor>({ index: 0 });
  const [skippedCount, setSkippedCount] = useState(0); // rows of the last range that were not loaded
  useEffect(() => setSkippedCount(0), [source?.listKey]);
  const total = source?.total ?? rows.length;
  const { first, length, above, below } = windowOf(total, top, view);
  const at = (index: number) => (source ? source.at(index) : sorting.sorted[index]);
  useEffect(() => source?.onSight(first, first + length), [first, length]);
  // This is the number of rows that one pixel of scrolling passes.
  const rowsByPixel = () =>
    (total * ROW_HEIGHT > HEIGHT_MAX ? (total * ROW_HEIGHT - view) / (HEIGHT_MAX - view) : 1) / ROW_HEIGHT;
  // The number of rows is final only when the first one is there.
  useLayoutEffect(() => {
    panel.current!.scrollTop = startRow / rowsByPixel();
  }, [source?.listKey, !at(0)]);
  const isId = useIsId();
  const gap = (height: number) => height >= 1 && <tr aria-hidden style={{ height: `${height}px` }} />;

  // The focus and a pressed mouse button stay with an element, so each document keeps its own while rows move.
  const drawnIds = new Set<string>();
  function keyOf(row: JsonObject | undefined, index: number): string {
    const id = exploring && idOf(row);
    if (!id || drawnIds.has(id)) return `position ${index}`;
    drawnIds.add(id);
    return `id ${id}`;
  }

  function onScroll() {
    setSight({ top: panel.current!.scrollTop, view: panel.current!.clientHeight });
    source?.onTop(Math.round(panel.current!.scrollTop * rowsByPixel()));
  }

  /** With Shift, a click also takes the loaded rows since the last click. */
  function rangeTo(index: number, { shiftKey }: MouseEvent): JsonObject[] {
    const from = (shiftKey ? positionOf(anchor.current, at) : undefined) ?? index;
    anchor.current = { index, id: idOf(at(index)) };
    const range = Array.from({ length: Math.abs(index - from) + 1 }, (_, step) => at(Math.min(from, index) + step));
    const loaded = range.filter((row) => row !== undefined);
    setSkippedCount(range.length - loaded.length);
    return loaded;
  }

  /** Draws the checkbox that selects the rows in `own`. `index` is absent for the checkbox in the header. */
  const tick = (label: string, own: JsonObject[], index?: number) =>
    selection && (
      <td class="tick">
        <input
          type="checkbox"
          aria-label={label}
          title={index === undefined ? label : undefined}
          checked={own.length > 0 && own.every(selection.has)}
          onClick={(event) =>
            selection.set(index === undefined ? own : rangeTo(index, event), event.currentTarget.checked)
          }
        />
      </td>
    );

  return (
    <>
      <section
        ref={panel}
        class="panel rows"
        tabIndex={0}
        aria-label="Table"
        onScroll={onScroll}
        {...(exploring && cellHandlers(exploring, columns, at))}
      >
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
              {columns.map((column) => {
                const explorer = exploring?.hasMenu(column.title) ? exploring : undefined;
                return (
                  <Title
                    column={column}
                    sorting={props.isSortable ? sorting : explorer?.sorting}
                    onMenu={explorer?.onMenu}
                    onWidth={(pixels) => setWidths(new Map(widths).set(column.title, pixels))}
                  />
                );
              })}
              <td />
            </tr>
          </thead>
          <tbody>
            {gap(above)}
            {Array.from({ length }, (_, step) => [at(first + step), first + step] as const).map(([row, index]) => (
              <tr
                key={keyOf(row, index)}
                aria-rowindex={index + 2}
                aria-current={row && metadata(row, "@id") === exploring?.currentId}
              >
                {row ? (
                  <>
                    {tick(`Select ${metadata(row, "@id")}`, [row], index)}
                    <Cells
                      columns={columns}
                      row={row}
                      isId={hasLinks ? isId : undefined}
                      isInteractive={Boolean(exploring)}
                      mayEdit={Boolean(exploring?.mayEdit)}
                    />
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
      {skippedCount > 0 && (
        <p class="note warning" role="alert">
          The range leaves out {counted(skippedCount, "row")} that the table had not loaded. Use a filter to act on many
          documents.
        </p>
      )}
      {props.isSortable && sorting.sorted !== rows && (
        <p class="quiet">Only this table is sorted. For a sorted export, add "order by" to the query.</p>
      )}
      {leftOut > 0 && (
        <p class="quiet">
          {counted(leftOut, "more column")} cannot be shown here.{selection && " Choose among them with Columns."}
        </p>
      )}
    </>
  );
}
