// Merges versions of a JSON text member by member. It works on text, so that digits and the order of members stay.
import { mergeItems } from "./alignment";
import { itemsOf, membersOf, objectOf, pretty } from "./jsonText";

export interface Merge {
  text: string;
  /** The paths at which the versions contradict each other. The first version's value was taken. */
  clashes: string[];
}

interface Options {
  /** The text from which all versions came. With it, a change wins over no change. */
  base?: string;
  /** Arrays whose items all have a different string under this name are merged item by item. */
  itemKey?: string;
}

/** The text of a value, or undefined for a member that is missing. */
type Text = string | undefined;
type Members = Map<string, string>;

/** Returns the items of an array by their keys, or undefined if it is not an array of objects with different keys. */
function itemsByKey(text: Text, itemKey: string): Members | undefined {
  if (text?.[0] !== "[") return undefined;
  const items = itemsOf(text);
  const keys = items.map((item) => (item[0] === "{" ? JSON.parse(item)[itemKey] : undefined));
  if (keys.some((key) => typeof key !== "string") || new Set(keys).size < keys.length) return undefined;
  return new Map(items.map((item, index) => [keys[index], item]));
}

/** Returns the items of the first array, and then those of the others that it lacks or has less often. */
function unite([first, ...others]: string[][]): string[] {
  const items = [...first];
  for (const other of others) {
    const unmatched = new Map<string, number>();
    for (const item of items) unmatched.set(item, (unmatched.get(item) ?? 0) + 1);
    for (const item of other) {
      const count = unmatched.get(item) ?? 0;
      if (count) unmatched.set(item, count - 1);
      else items.push(item);
    }
  }
  return items;
}

/** Merges valid JSON texts. Without a base, every member is kept, and arrays are united. */
export function mergeTexts(versions: string[], { base, itemKey }: Options = {}): Merge {
  const clashes: string[] = [];

  function mergeMembers(all: Members[], before: Members | undefined, path: string): [string, string][] {
    const names = new Set(all.flatMap((members) => [...members.keys()]));
    return [...names].flatMap((name): [string, string][] => {
      const texts = all.map((members) => members.get(name));
      const text = mergeValue(texts, before?.get(name), path ? `${path}.${name}` : name);
      return text === undefined ? [] : [[name, text]];
    });
  }

  function mergeValue(texts: Text[], before: Text, path: string): Text {
    const changed = [...new Set(texts.filter((text) => text !== before))];
    if (changed.length < 2) return changed.length ? changed[0] : before;
    if (changed.every((text) => text?.[0] === "{")) {
      const earlier = before?.[0] === "{" ? membersOf(before) : undefined;
      return objectOf(
        mergeMembers(
          changed.map((text) => membersOf(text)),
          earlier,
          path,
        ),
      );
    }
    const lists = changed.map((text) => (itemKey === undefined ? undefined : itemsByKey(text, itemKey)));
    if (lists.every((list) => list !== undefined)) {
      return `[${mergeMembers(lists, itemsByKey(before, itemKey!), path).map(([, item]) => item)}]`;
    }
    const arrays = changed.every((text) => text?.[0] === "[") ? (changed as string[]).map(itemsOf) : undefined;
    const items = arrays && before?.[0] === "[" ? mergeItems(itemsOf(before), arrays) : undefined;
    if (items) return `[${items}]`;
    clashes.push(path);
    return base === undefined && arrays ? `[${unite(arrays)}]` : changed[0];
  }

  return { text: mergeValue(versions.map(pretty), base && pretty(base), "") ?? "{}", clashes };
}
