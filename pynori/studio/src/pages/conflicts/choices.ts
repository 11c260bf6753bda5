// Finds the fields in which conflicting versions differ, and writes the value that the user chooses into the merge.
import { membersOf, objectOf, pretty } from "../../jsonText";

export interface Difference {
  path: string[];
  /** The text of the value in each version; undefined where that lacks the field. */
  values: (string | undefined)[];
}

const isObject = (text?: string) => text?.trimStart()[0] === "{";

/** Compares JSON texts and returns the paths at which they differ. It descends into objects, but not into arrays. */
export function differences(values: (string | undefined)[], path: string[] = []): Difference[] {
  if (new Set(values.map((value) => value && pretty(value))).size < 2) return [];
  if (!values.every(isObject)) return [{ path, values }];
  const all = values.map((value) => membersOf(value));
  return [...new Set(all.flatMap((members) => [...members.keys()]))].flatMap((name) =>
    differences(
      all.map((members) => members.get(name)),
      [...path, name],
    ),
  );
}

/** Returns the text of the value at a path, or undefined if there is none. The text must be valid JSON. */
export const valueAt = (text: string, path: string[]) =>
  path.reduce<string | undefined>((within, name) => (isObject(within) ? membersOf(within).get(name) : undefined), text);

/** Returns the text, which must be valid JSON, with a new value at a path. An undefined value removes the field. */
export function withValue(text: string | undefined, [name, ...rest]: string[], value?: string): string {
  const members = membersOf(isObject(text) ? text : undefined);
  const inner = rest.length ? withValue(members.get(name), rest, value) : value;
  if (inner === undefined) members.delete(name);
  else members.set(name, inner);
  return pretty(objectOf(members));
}
