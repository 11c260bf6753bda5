// A table for up to a few hundred rows with arbitrary cells. Users can sort by each column that has a `sort` function.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";

export interface ListColumn<Row> {
  title: string;
  cell: (row: Row) => ComponentChildren;
  /** "number" aligns to the right, "wrap" lets long text wrap, "actions" holds buttons. */
  kind?: "number" | "wrap" | "actions";
  sort?: (row: Row) => number | string;
}

interface Props<Row> {
  label: string;
  rows: readonly Row[];
  columns: ListColumn<Row>[];
  /** Needed where rows come and go while a row's dialog is open. */
  keyOf?: (row: Row) => string | number;
  /** What is shown instead of the table if there are no rows. */
  children?: ComponentChildren;
}

export function List<Row>({ label, rows, columns, keyOf, children }: Props<Row>) {
  const [order, setOrder] = useState<{ title: string; sign: number }>();
  if (!rows.length && children) return <>{children}</>;
  const by = columns.find((column) => column.title === order?.title)?.sort;
  const sorted = by
    ? rows.toSorted((one, other) => order!.sign * (by(one) < by(other) ? -1 : Number(by(one) > by(other))))
    : rows;

  /**
   * Draws a column's title. The first click sorts numbers descending and others ascending, and the next reverses that.
   */
  function head({ title, kind, sort }: ListColumn<Row>) {
    const sign = order?.title === title ? order.sign : 0;
    return (
      <th scope="col" class={kind} aria-sort={sign ? (sign > 0 ? "ascending" : "descending") : undefined}>
        {sort ? (
          <button type="button" onClick={() => setOrder({ title, sign: -sign || (kind === "number" ? -1 : 1) })}>
            {title}
          </button>
        ) : (
          title
        )}
      </th>
    );
  }

  return (
    <section
      class={columns.some((column) => column.kind === "actions") ? "panel list stacking" : "panel list"}
      tabIndex={0}
      aria-label={label}
    >
      <table>
        <thead>
          <tr>{columns.map(head)}</tr>
        </thead>
        <tbody>
          {sorted.map((row, index) => (
            <tr key={keyOf?.(row) ?? index}>
              {columns.map((column) => (
                <td class={column.kind} data-title={column.title}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}
