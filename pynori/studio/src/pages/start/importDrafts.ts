// Keeps the options that the user has set for a file until it is imported, also across other files and pages.
// Asking before each link would be a nuisance here, since people look at the collection before they import into it.
import type { Values } from "../../parts/Field";

export interface ImportDraft {
  options: Values;
  /** The chosen type of each column. */
  types: Values;
}

export const importDrafts = new WeakMap<File, ImportDraft>();

/** The files that were last chosen for each database. */
export const chosenFiles = new Map<string, File[]>();

/** Returns the files of a database whose options were set, but which were not imported. */
export const unfinishedFiles = (database: string) =>
  (chosenFiles.get(database) ?? []).filter((file) => importDrafts.has(file));
