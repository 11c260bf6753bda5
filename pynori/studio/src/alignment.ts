// Merges edits of an array whose items have no identity. Items are JSON texts, and only equal texts are paired.
// So an item that was edited counts as replaced, and an edit is never carried over to an item that merely resembles it.

/** A version has `items` in place of the original items from the index `from` up to, but without, `to`. */
interface Hunk {
  from: number;
  to: number;
  items: string[];
}

const hasRepetition = (items: string[]) => new Set(items).size < items.length;

/** Returns what has changed between the items that a version has kept, or undefined if it has reordered them. */
function hunksOf(original: string[], version: string[]): Hunk[] | undefined {
  const indexes = new Map(original.map((item, index) => [item, index]));
  const hunks: Hunk[] = [{ from: 0, to: original.length, items: [] }];
  for (const item of version) {
    const hunk = hunks.at(-1)!;
    const index = indexes.get(item);
    if (index === undefined) hunk.items.push(item);
    else if (index < hunk.from) return undefined;
    else {
      hunk.to = index;
      hunks.push({ from: index + 1, to: original.length, items: [] });
    }
  }
  return hunks.filter(({ from, to, items }) => from < to || items.length);
}

/** Applies the changes of all versions. It returns undefined if they overlap, or if items cannot be told apart. */
export function mergeItems(original: string[], versions: string[][]): string[] | undefined {
  // Equal numbers say nothing about which item is which: [1, 2] may have become [2, 3] by a shift or by two additions.
  if (hasRepetition(original) || original.some((item) => !/^["{]/.test(item))) return undefined;
  const hunks = new Map<string, Hunk>(); // A change that several versions have made counts once.
  for (const version of versions) {
    const changes = hunksOf(original, version);
    if (!changes) return undefined;
    for (const hunk of changes) hunks.set(JSON.stringify(hunk), hunk);
  }
  const parts: string[][] = [];
  let end = 0;
  for (const { from, to, items } of [...hunks.values()].sort((a, b) => a.from - b.from || a.to - b.to)) {
    if (from < end) return undefined;
    parts.push(original.slice(end, from), items);
    end = to;
  }
  const merged = [...parts.flat(), ...original.slice(end)];
  return hasRepetition(merged) ? undefined : merged;
}
