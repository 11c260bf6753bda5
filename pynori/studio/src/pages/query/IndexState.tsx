// Says why the index of a query is not up to date, if it has stopped.
import { shortIndexName } from "../../format";
import { linkWithin } from "../../route";
import { databasePath, useAnswer } from "../../server";
import { may } from "../../session";
import { hasFailed, type IndexStats } from "../indexes/status";

/** Returns the statistics of an index, if it exists. They are read again when `version` changes. */
export function useIndex(database: string, name: string | undefined, version: unknown): IndexStats | undefined {
  const call = name && may("server") ? { path: databasePath(database, "indexes/stats", { name }) } : undefined;
  return useAnswer<{ Results: IndexStats[] }>(call, undefined, version).value?.Results[0];
}

export const hasStopped = (index?: IndexStats) => Boolean(index && (hasFailed(index) || index.Status !== "Running"));

/** Tells whether the entries of an index are documents, as opposed to groups, counters or time series. */
export const findsDocuments = (index: IndexStats) =>
  !index.Type.endsWith("Reduce") && !["Counters", "TimeSeries"].includes(index.SourceType);

export const IndexLink = ({ name }: { name: string }) => (
  <a href={linkWithin("databases/indexes", { name })}>
    <code title={name}>{shortIndexName(name)}</code>
  </a>
);

/** Explains an index that has failed, is disabled or is paused, and links to the page where that can be changed. */
export function StoppedIndex({ database, index }: { database: string; index: IndexStats }) {
  const indexing = useAnswer<{ Status: string }>({ path: databasePath(database, "indexes/status") }, undefined, index);
  const link = <IndexLink name={index.Name} />;
  if (hasFailed(index)) return <p class="note warning">The index {link} has failed. Its page lists the errors.</p>;
  const isDisabled = index.Status === "Disabled";
  const remedy = isDisabled ? "enabled" : "resumed";
  const consequence = `Until it is ${remedy}, results lack newer changes and cannot be patched or deleted.`;
  if (!isDisabled && indexing.value?.Status === "Paused") {
    return (
      <p class="note warning">
        <a href={linkWithin("databases/indexes")}>Indexing</a> is paused for this database. {consequence}
      </p>
    );
  }
  return (
    <p class="note warning">
      The index {link} is {isDisabled ? "disabled" : "paused"}. {consequence}
    </p>
  );
}
