// Two texts side by side, with the lines that differ marked. Long runs of equal lines are left out.
import { useMemo } from "preact/hooks";
import { counted } from "../format";

const CONTEXT_LINES = 4;
const CELLS_MAX = 4_000_000; // of the table of common lines; beyond it the whole middle counts as changed
const ROWS_MAX = 3_000;
const LINE_LENGTH_MAX = 2_000;

type Row = [before: string | undefined, after: string | undefined];

/** Pairs the lines of the longest common subsequence, and sets what is between them side by side. */
function aligned(before: string[], after: string[]): Row[] {
  const width = after.length + 1;
  const common = new Uint16Array((before.length + 1) * width <= CELLS_MAX ? (before.length + 1) * width : 0);
  for (let left = common.length ? before.length - 1 : -1; left >= 0; left--) {
    for (let right = after.length - 1, at = left * width + right; right >= 0; right--, at--) {
      common[at] = before[left] === after[right] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  const rows: Row[] = [];
  for (let left = 0, right = 0; left < before.length || right < after.length;) {
    const at = left * width + right;
    const isPair = !common.length || before[left] === after[right] || common[at] === common[at + width + 1];
    if (right >= after.length) rows.push([before[left++], undefined]);
    else if (left >= before.length) rows.push([undefined, after[right++]]);
    else if (isPair) rows.push([before[left++], after[right++]]);
    else rows.push(common[at + width] >= common[at + 1] ? [before[left++], undefined] : [undefined, after[right++]]);
  }
  return rows;
}

/** The rows to draw; a number stands for so many equal lines. */
function rowsOf(beforeText: string, afterText: string): (Row | number)[] {
  const [before, after] = [beforeText, afterText].map((each) => (each ? each.split("\n") : []));
  const shortest = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shortest && before[head] === after[head]) head++;
  while (head + tail < shortest && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const same = (lines: string[]) => lines.map((each): Row => [each, each]);
  const middle = aligned(before.slice(head, before.length - tail), after.slice(head, after.length - tail));
  const all = same(before.slice(0, head)).concat(middle, same(before.slice(before.length - tail)));
  const rows: (Row | number)[] = [];
  for (let index = 0; index < all.length && rows.length < ROWS_MAX; index++) {
    const near = all.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1);
    if (near.some(([one, other]) => one !== other)) rows.push(all[index]);
    else rows.push(typeof rows.at(-1) === "number" ? (rows.pop() as number) + 1 : 1);
  }
  return rows;
}

export function Diff({ before, after, titles = ["Before", "After"] }: { before: string; after: string; titles?: [string, string] }) {
  const rows = useMemo(() => rowsOf(before, after), [before, after]);
  const cut = (line = "") => (line.length > LINE_LENGTH_MAX ? `${line.slice(0, LINE_LENGTH_MAX)}…` : line);
  if (before === after) return <p class="note">{titles[0]} and {titles[1].replace(/^[A-Z](?=[a-z])/, (first) => first.toLowerCase())} are the same.</p>;
  return (
    <section class="panel diff" tabIndex={0} aria-label={`Differences: ${titles.join(", ")}`}>
      <table>
        <thead><tr>{titles.map((each) => <th scope="col">{each}</th>)}</tr></thead>
        <tbody>
          {rows.map((row) => typeof row === "number" ? <tr><td colSpan={2} class="quiet gap">{counted(row, "equal line")}</td></tr>
            : row[0] === row[1] ? <tr><td>{cut(row[0])}</td><td>{cut(row[1])}</td></tr>
            : <tr><td>{row[0] !== undefined && <del>{cut(row[0])}</del>}</td><td>{row[1] !== undefined && <ins>{cut(row[1])}</ins>}</td></tr>)}
          {rows.length >= ROWS_MAX && <tr><td colSpan={2} class="quiet gap">Further differences are not shown.</td></tr>}
        </tbody>
      </table>
    </section>
  );
}
