// Two texts side by side, with the lines that differ marked. Long runs of equal lines are left out.
import { useMemo } from "preact/hooks";
import { counted } from "../format";

const CONTEXT_LINES = 4;
const EDITS_MAX = 1_000; // lines removed or added; beyond it lines are paired by their numbers
const ROWS_MAX = 3_000;
const LINE_LENGTH_MAX = 2_000;
const AROUND_LENGTH = 300;

type Row = [before: string | undefined, after: string | undefined];

/**
 * Finds the runs of equal lines with Myers' diff algorithm, each as [start in before, start in after, length]. It
 * returns none if the texts differ by more than EDITS_MAX lines.
 */
function commonRuns(before: string[], after: string[]): number[][] {
  // A way is a sequence of edits. `left` counts the lines of `before` that it has consumed, and `run` is the run of
  // equal lines at its end. Its diagonal is the number of removed lines minus the number of added ones.
  type Way = { left: number; run: number[]; previous?: Way };
  // For each diagonal, only the way that has come furthest is kept.
  const ways = new Map<number, Way>();
  for (let edits = 0; edits <= EDITS_MAX; edits++) {
    for (let diagonal = -edits; diagonal <= edits; diagonal += 2) {
      const [removing, adding] = [ways.get(diagonal - 1), ways.get(diagonal + 1)];
      const previous = adding && (!removing || removing.left < adding.left) ? adding : removing;
      const start = !previous ? 0 : previous.left + Number(previous === removing);
      let left = start;
      while (left < before.length && before[left] === after[left - diagonal]) left++;
      const way = { left, run: [start, start - diagonal, left - start], previous };
      ways.set(diagonal, way);
      if (left < before.length || left - diagonal < after.length) continue;
      const runs = [];
      for (let step: Way | undefined = way; step; step = step.previous) if (step.run[2]) runs.push(step.run);
      return runs.reverse();
    }
  }
  return [];
}

/** Pairs the equal lines, and sets what is between them side by side. */
function aligned(before: string[], after: string[]): Row[] {
  const rows: Row[] = [];
  let [left, right] = [0, 0];
  for (const [leftStart, rightStart, length] of [...commonRuns(before, after), [before.length, after.length, 0]]) {
    while (left < leftStart || right < rightStart)
      rows.push([left < leftStart ? before[left++] : undefined, right < rightStart ? after[right++] : undefined]);
    while (left < leftStart + length) rows.push([before[left++], after[right++]]);
  }
  return rows;
}

/** Returns the rows to draw. A number stands for that many equal lines that are left out. */
function rowsOf(beforeText: string, afterText: string): (Row | number)[] {
  const [before, after] = [beforeText, afterText].map((text) => (text ? text.split("\n") : []));
  const shortest = Math.min(before.length, after.length);
  // The equal lines at the start (`head`) and at the end (`tail`) need no diff.
  let [head, tail] = [0, 0];
  while (head < shortest && before[head] === after[head]) head++;
  while (head + tail < shortest && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const same = (lines: string[]) => lines.map((line): Row => [line, line]);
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

const cut = (line = "", length = LINE_LENGTH_MAX) => (line.length > length ? `${line.slice(0, length)}…` : line);

/**
 * Shows a changed line, and marks the words that differ from `other`. A long line is cut down to their surroundings.
 */
function Changed({ line, other }: { line: string; other?: string }) {
  if (other === undefined) return <>{cut(line)}</>;
  const [mine, theirs] = [line, other].map((text) => text.split(/(?<=[^\p{L}\p{N}])/u)); // words
  const shortest = Math.min(mine.length, theirs.length);
  let [head, tail] = [0, 0];
  while (head < shortest && mine[head] === theirs[head]) head++;
  while (head + tail < shortest && mine.at(-1 - tail) === theirs.at(-1 - tail)) tail++;
  const [start, middle, end] = [
    mine.slice(0, head),
    mine.slice(head, mine.length - tail),
    mine.slice(mine.length - tail),
  ].map((words) => words.join(""));
  return (
    <>
      {start.length > AROUND_LENGTH ? `…${start.slice(-AROUND_LENGTH)}` : start}
      <mark>{cut(middle)}</mark>
      {cut(end, AROUND_LENGTH)}
    </>
  );
}

export function Diff({
  before,
  after,
  titles = ["Before", "After"],
}: {
  before: string;
  after: string;
  titles?: [string, string];
}) {
  const rows = useMemo(() => rowsOf(before, after), [before, after]);
  if (before === after)
    return (
      <p class="note">
        {titles[0]} and {titles[1].replace(/^[A-Z](?=[a-z])/, (first) => first.toLowerCase())} are the same.
      </p>
    );
  return (
    <section class="panel diff" tabIndex={0} aria-label={`Differences: ${titles.join(", ")}`}>
      <table>
        <thead>
          <tr>
            {titles.map((title) => (
              <th scope="col">{title}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) =>
            typeof row === "number" ? (
              <tr>
                <td colSpan={2} class="quiet gap">
                  {counted(row, "equal line")}
                </td>
              </tr>
            ) : row[0] === row[1] ? (
              <tr>
                <td>{cut(row[0])}</td>
                <td>{cut(row[1])}</td>
              </tr>
            ) : (
              <tr>
                <td>
                  {row[0] !== undefined && (
                    <del>
                      <Changed line={row[0]} other={row[1]} />
                    </del>
                  )}
                </td>
                <td>
                  {row[1] !== undefined && (
                    <ins>
                      <Changed line={row[1]} other={row[0]} />
                    </ins>
                  )}
                </td>
              </tr>
            ),
          )}
          {rows.length >= ROWS_MAX && (
            <tr>
              <td colSpan={2} class="quiet gap">
                Further differences are not shown.
              </td>
            </tr>
          )}
        </tbody>
      </table>
    </section>
  );
}
