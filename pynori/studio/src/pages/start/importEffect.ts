// Says what an import will do to the documents that are stored already.
import { count, counted } from "../../format";

export interface ImportFacts {
  collection?: string;
  /** The number of documents that the collection has. */
  stored: number;
  rowsRead: number;
  isWholeFile: boolean;
  rowsWithoutId: number;
  rowsReplacing: number;
  rowsUnchanged?: number;
  /** Whether a row is merged into the stored document of its id. */
  merges?: boolean;
}

/** Returns the sentences, or an empty string if no stored document is concerned. */
export function describeEffect(facts: ImportFacts): string {
  const { collection, stored, rowsRead, isWholeFile, rowsWithoutId, rowsReplacing, rowsUnchanged, merges } = facts;
  if (!stored && !rowsReplacing) return "";
  const rows = (number: number) =>
    isWholeFile ? counted(number, "row") : `${count(number)} of the first ${counted(rowsRead, "row")}`;
  const sentences = stored ? [`${collection ?? "The database"} already has ${counted(stored, "document")}.`] : [];
  if (rowsReplacing)
    sentences.push(
      `${rows(rowsReplacing)} will ${merges ? "be merged into" : "replace"} a stored document with the same id.`,
    );
  if (rowsUnchanged) sentences.push(`${rows(rowsUnchanged)} will be skipped as imported already.`);
  if (rowsWithoutId)
    sentences.push(
      `${rows(rowsWithoutId)} without an id will be added, even if this file was imported completely before.`,
      "To update documents instead, import with an id column each time.",
    );
  if (!rowsReplacing && !rowsWithoutId && !rowsUnchanged)
    sentences.push(
      isWholeFile
        ? "No row has the id of one of them, so they stay as they are."
        : `None of the first ${counted(rowsRead, "row")} has the id of one of them. The import checks the other rows before it writes.`,
    );
  return sentences.join(" ");
}
