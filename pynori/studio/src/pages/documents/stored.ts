// Turns stored documents into text for the editor, validates that text, and merges several versions of it.
import { itemsOf, jsonProblem, membersOf, objectOf, pretty } from "../../jsonText";
import { type Merge, mergeTexts } from "../../merging";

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

/** Merges versions of a document, and indents the result for the editor. */
export function mergeVersions(versions: string[], base?: string): Merge {
  const { text, clashes } = mergeTexts(versions, { base });
  return { text: editable(text), clashes };
}
