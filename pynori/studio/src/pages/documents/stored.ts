// Turns stored documents into text for the editor, validates that text, and merges several versions of it.
import { itemsOf, jsonProblem, membersOf, objectOf, pretty } from "../../jsonText";

const SET_BY_SERVER = [
  "@id",
  "@change-vector",
  "@last-modified",
  "@flags",
  "@attachments",
  "@counters",
  "@timeseries",
  "@counters-snapshot",
  "@timeseries-snapshot",
];

/** The texts of the `Results` of a response. */
export const resultsOf = (response: string) => itemsOf(membersOf(response).get("Results") ?? "[]");

/** Indents a document for the editor, and removes the metadata that the server sets. */
export function editable(text: string): string {
  const members = membersOf(text);
  const kept = [...membersOf(members.get("@metadata"))].filter(([name]) => !SET_BY_SERVER.includes(name));
  members.delete("@metadata"); // so that it comes last
  return pretty(objectOf(members.set("@metadata", objectOf(kept))));
}

/** Returns the prefix of an id with a final slash, which the server completes to a new id. */
export const newIdLike = (id: string) => `${id.includes("/") ? id.slice(0, id.lastIndexOf("/")) : id}/`;

/** Throws an Error that says where the text is not a JSON object. */
export function requireJsonObject(text: string): string {
  const problem = jsonProblem(text);
  if (problem)
    throw new Error(`Line ${text.slice(0, problem.from).split("\n").length} is not valid JSON: ${problem.message}`);
  if (!text.trimStart().startsWith("{")) throw new Error('A document must be a JSON object, such as {"Name": "Tea"}.');
  return text;
}

export interface Merge {
  text: string;
  /** The paths at which the versions contradict each other. The first version's value was taken. */
  clashes: string[];
}

/**
 * Joins versions of a document member by member. With the `base` from which they came, a change wins over no change.
 * Without it, every member is kept, and arrays are united.
 */
export function mergeVersions(versions: string[], base?: string): Merge {
  const clashes: string[] = [];
  /** Merges the texts of one value. `before` is its text in the base, and undefined stands for a missing member. */
  function join(texts: (string | undefined)[], before: string | undefined, path: string): string | undefined {
    const changed = [...new Set(texts.filter((text) => text !== before))];
    if (changed.length < 2) return changed.length ? changed[0] : before;
    if (changed.every((version) => version?.[0] === "{")) {
      const [all, earlier] = [
        changed.map((version) => membersOf(version)),
        membersOf(before?.[0] === "{" ? before : undefined),
      ];
      return objectOf(
        [...new Set(all.flatMap((members) => [...members.keys()]))].flatMap((name): [string, string][] => {
          const text = join(
            all.map((members) => members.get(name)),
            earlier.get(name),
            path ? `${path}.${name}` : name,
          );
          return text === undefined ? [] : [[name, text]];
        }),
      );
    }
    clashes.push(path);
    if (base !== undefined || !changed.every((version) => version?.[0] === "[")) return changed[0];
    // Arrays are united: the items of the first one, and then those of the others that it lacks.
    const first = itemsOf(changed[0]!);
    const known = new Set(first);
    return `[${[
      ...first,
      ...new Set(
        changed
          .slice(1)
          .flatMap((version) => itemsOf(version!))
          .filter((item) => !known.has(item)),
      ),
    ]}]`;
  }
  return { text: editable(join(versions.map(pretty), base && pretty(base), "") ?? "{}"), clashes };
}
