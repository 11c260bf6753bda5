// The state and the lag of an index, as the list and the details show them.
import { count, counted } from "../../format";
import { Action } from "../../parts/Action";
import { Badge, seconds } from "../../parts/display";
import { databasePath, post } from "../../server";

export interface IndexStats {
  Name: string;
  Type: string;
  SourceType: string;
  State: string;
  Status: string;
  Priority: string;
  LockMode: string;
  IsStale: boolean;
  IsInvalidIndex: boolean;
  EntriesCount: number;
  ErrorsCount: number;
  MappedPerSecondRate: number;
  LastIndexingTime?: string | null;
  LastQueryingTime?: string | null;
  Collections: Record<string, { LastProcessedDocumentEtag: number; DocumentLag: number }>;
  Memory: { DiskSize: { SizeInBytes: number } };
}

export const isAutomatic = (index: IndexStats) => index.Type.startsWith("Auto");

/** Tells whether this is the new version of a changed index, which is built while the old one serves queries. */
export const isReplacement = (index: IndexStats) => index.Name.startsWith("ReplacementOf/");

export const hasFailed = (index: IndexStats) =>
  index.State === "Error" || index.Type === "Faulty" || index.IsInvalidIndex;

const SOURCES: Record<string, string> = { Counters: " over counters", TimeSeries: " over time series" };

export const kindOf = (index: IndexStats) =>
  `${isAutomatic(index) ? "Automatic map" : "Map"}${index.Type.endsWith("Reduce") ? "-reduce" : ""}${SOURCES[index.SourceType] ?? ""}`;

export function State({ index }: { index: IndexStats }) {
  const trouble = hasFailed(index) ? "failed" : index.Status === "Running" ? "" : index.Status.toLowerCase();
  const usual = isReplacement(index) ? "building" : index.State === "Idle" ? "idle" : "running";
  return (
    <>
      <Badge text={trouble || usual} isBad={Boolean(trouble)} isPlain={usual !== "running"} />{" "}
      {index.IsStale && <Badge text="stale" isBad />}
    </>
  );
}

/** Shows how far a stale index is behind, with a progress bar and the rate of indexing. */
export function Lag({ index, lagSeconds }: { index: IndexStats; lagSeconds?: number }) {
  if (!index.IsStale) return <span class="quiet">up to date</span>;
  // All collections share one sequence of etags, so the one that is furthest behind stands for the index.
  const [worst] = Object.values(index.Collections).toSorted((one, other) => other.DocumentLag - one.DocumentLag);
  const { LastProcessedDocumentEtag: done = 0, DocumentLag: left = 0 } = worst ?? {};
  const rate =
    index.Status === "Running" && index.MappedPerSecondRate
      ? `${count(Math.round(index.MappedPerSecondRate))} documents/s`
      : "";
  const parts = [left && `up to ${counted(left, "change")}`, lagSeconds && seconds(lagSeconds), rate].filter(Boolean);
  return (
    <span>
      {left > 0 && <progress aria-label={`Progress of ${index.Name}`} max={done + left} value={done} />}
      <small>{parts.join(", ") || "behind"}</small>
    </span>
  );
}

/** For each status of an index, the button that changes it. */
const SWITCHES: Record<string, { label: string; path: string; outcome: string }> = {
  Disabled: { label: "Enable", path: "enable", outcome: "is enabled on all nodes" },
  Paused: { label: "Resume", path: "start", outcome: "is no longer paused" },
  Running: { label: "Pause", path: "stop", outcome: "is paused on this node until you resume it or the node restarts" },
};

/** Shows the button that pauses a running index, resumes a paused one, or enables a disabled one. */
export function PauseButton({ database, index }: { database: string; index: IndexStats }) {
  const { label, path, outcome } = SWITCHES[index.Status] ?? SWITCHES.Running;
  return (
    <Action
      label={label}
      done={`The index ${index.Name} ${outcome}.`}
      needs="admin"
      call={post(databasePath(database, `admin/indexes/${path}`, { name: index.Name }))}
    />
  );
}
