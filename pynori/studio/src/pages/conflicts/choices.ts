// The fields in which the versions of a document differ, and how one of their values is put into a text.
import { membersOf, objectOf, pretty } from "../../jsonText";

export interface Difference {
  path: string[];
  /** The text of the value in each version; undefined where that lacks the field. */
  values: (string | undefined)[];
}

const isObject = (text?: string) => text?.trimStart()[0] === "{";

export function differences(values: (string | undefined)[], path: string[] = []): Difference[] {
  if (new Set(values.map((each) => each && pretty(each))).size < 2) return [];
  if (!values.every(isObject)) return [{ path, values }];
  const all = values.map((each) => membersOf(each));
  return [...new Set(all.flatMap((each) => [...each.keys()]))].flatMap((name) =>
    differences(
      all.map((each) => each.get(name)),
      [...path, name],
    ),
  );
}

/** The text must be valid JSON. */
export const valueAt = (text: string, path: string[]) =>
  path.reduce<string | undefined>((within, name) => (isObject(within) ? membersOf(within).get(name) : undefined), text);

/** The text must be valid JSON. An undefined value removes the field. */
export function withValue(text: string | undefined, [name, ...rest]: string[], value?: string): string {
  const members = membersOf(isObject(text) ? text : undefined);
  const inner = rest.length ? withValue(members.get(name), rest, value) : value;
  if (inner === undefined) members.delete(name);
  else members.set(name, inner);
  return pretty(objectOf(members));
}
