// Compares and merges definitions, such as those of indexes and tasks, and writes them for a comparison on screen.
import { isObject, type Json, parseStatistics, stringify } from "./json";
import { mergeTexts } from "./merging";

const SECRET_NAMES = ["AwsSecretKey", "AwsSessionToken", "Key", "Password"];

/** Returns a copy with the members of all objects in the order of their names, and with `replace` applied to each. */
function sorted(value: Json, replace = (_name: string, member: Json) => member): Json {
  if (Array.isArray(value)) return value.map((item) => sorted(item, replace));
  if (!isObject(value)) return value;
  const names = Object.keys(value).toSorted();
  return Object.fromEntries(names.map((name) => [name, replace(name, sorted(value[name], replace))]));
}

export const isSame = (one: unknown, other: unknown) =>
  stringify(sorted(one as Json)) === stringify(sorted(other as Json));

/** Applies to `target` the changes that lead from `base` to `changed`. Where both differ from `base`, `changed` wins. */
export function applyChanges<Definition>(base: Definition, changed: Definition, target: Definition) {
  const [baseText, ...versions] = [base, changed, target].map((definition) => stringify(definition as Json));
  const { text, clashes } = mergeTexts(versions, { base: baseText, itemKey: "Name" });
  return { definition: parseStatistics(text) as Definition, clashes };
}

/** Writes definitions as indented JSON. A secret is replaced by a number, which tells whether two are the same. */
export function comparable(...definitions: unknown[]): string[] {
  const secrets: string[] = [];
  function hide(name: string, member: Json): Json {
    if (typeof member !== "string" || !SECRET_NAMES.includes(name)) return member;
    if (!secrets.includes(member)) secrets.push(member);
    return `(secret ${secrets.indexOf(member) + 1})`;
  }
  return definitions.map((definition) => stringify(sorted(definition as Json, hide), ""));
}
