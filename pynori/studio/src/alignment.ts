// Finds out which items of an edited array are those of the original, so that two edits of it can be merged.
import { membersOf } from "./jsonText";

/** Beyond this product of the two lengths, after equal ends are left out, arrays are not compared item by item. */
const COMPARISONS_MAX = 250_000;
// An insertion or a deletion costs 1. An edit costs more, so that a shift is not taken for many edits, and less than 2.
const EDIT_COST_MIN = 1.1;
const EDIT_COST_RANGE = 0.8;

/** What has become of an array. All items are JSON texts. */
export interface Alignment {
  /** For each original item, its present text. It is undefined if the item was deleted. */
  kept: (string | undefined)[];
  /** The new items before each original one, and last those at the end. */
  inserted: string[][];
}

const membersIfObject = (text: string) => (text[0] === "{" ? membersOf(text) : undefined);

/** Returns the share of members in which two objects differ, and 1 for other values. */
function distanceOf(one?: Map<string, string>, other?: Map<string, string>): number {
  if (!one || !other) return 1;
  const names = new Set([...one.keys(), ...other.keys()]);
  return [...names].filter((name) => one.get(name) !== other.get(name)).length / (names.size || 1);
}

/** Tells whether an item is an object that shares no member with the original, and so is another thing in its place. */
export const isReplaced = (original: string, item: string) =>
  item[0] === "{" && distanceOf(membersIfObject(original), membersOf(item)) === 1;

/** Aligns two arrays by the cheapest series of insertions, deletions and edits. */
function cheapestAlignment(original: string[], edited: string[]): Alignment {
  const [originalMembers, editedMembers] = [original, edited].map((items) => items.map(membersIfObject));
  const editCost = (row: number, column: number) =>
    original[row] === edited[column]
      ? 0
      : EDIT_COST_MIN + EDIT_COST_RANGE * distanceOf(originalMembers[row], editedMembers[column]);
  // costs[row][column] is that of turning the first `row` originals into the first `column` edited items.
  const costs = [Array.from({ length: edited.length + 1 }, (_, column) => column)];
  for (let row = 0; row < original.length; row++) {
    const next = [row + 1];
    for (let column = 0; column < edited.length; column++)
      next.push(Math.min(costs[row][column] + editCost(row, column), costs[row][column + 1] + 1, next[column] + 1));
    costs.push(next);
  }
  const kept: Alignment["kept"] = original.map(() => undefined);
  const inserted: string[][] = costs.map(() => []);
  let row = original.length;
  let column = edited.length;
  while (row || column) {
    if (column && costs[row][column] === costs[row][column - 1] + 1) inserted[row].unshift(edited[--column]);
    else if (row && costs[row][column] === costs[row - 1][column] + 1) row--;
    else kept[--row] = edited[--column];
  }
  return { kept, inserted };
}

/** Tells whether an original item has left its place, and is now elsewhere. */
function hasMoves(original: string[], { kept, inserted }: Alignment): boolean {
  const departed = new Set(original.filter((item, index) => kept[index] !== item));
  const arrived = [...inserted.flat(), ...kept.filter((item, index) => item !== original[index])];
  return arrived.some((item) => item !== undefined && departed.has(item));
}

/** Aligns an edited array with its original. It returns undefined if items were moved, or if too many have changed. */
export function align(original: string[], edited: string[]): Alignment | undefined {
  const shortest = Math.min(original.length, edited.length);
  let head = 0;
  let tail = 0;
  while (head < shortest && original[head] === edited[head]) head++;
  while (head + tail < shortest && original.at(-1 - tail) === edited.at(-1 - tail)) tail++;
  const [before, after] = [original, edited].map((items) => items.slice(head, items.length - tail));
  if (before.length * after.length > COMPARISONS_MAX) return undefined;
  const middle = cheapestAlignment(before, after);
  if (hasMoves(before, middle)) return undefined;
  const nothing = (length: number) => Array.from({ length }, (): string[] => []);
  return {
    kept: [...original.slice(0, head), ...middle.kept, ...original.slice(original.length - tail)],
    inserted: [...nothing(head), ...middle.inserted, ...nothing(tail)],
  };
}
