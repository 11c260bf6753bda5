// Reads the records of migrations, which pynori/api/migrations/FORMAT.md describes.

export const RECORD_PREFIX = "@migrations/";

export interface MigrationRecord {
  Last?: string;
  Changed?: number;
  Finished?: string | null;
  Name?: string;
  Position?: number;
  "@metadata": { "@id": string; "@last-modified": string };
}

function migrationOf(record: MigrationRecord) {
  const id = record["@metadata"]["@id"];
  const path = id.slice(RECORD_PREFIX.length);
  const name = record.Name || path.slice(path.indexOf("/") + 1);
  return {
    id,
    name,
    collection: path.slice(0, -name.length - 1),
    position: record.Position ?? 0,
    changedCount: record.Changed ?? 0,
    lastId: record.Last,
    isFinished: Boolean(record.Finished),
    lastProgress: record.Finished ?? record["@metadata"]["@last-modified"],
  };
}

/** Returns the migrations in the order of their list, after those that were run without one. */
export const migrationsOf = (records: MigrationRecord[]) =>
  records
    .filter((record) => "Last" in record) // the others mark the rename of a collection
    .map(migrationOf)
    .sort((one, other) => one.position - other.position || one.lastProgress.localeCompare(other.lastProgress));
