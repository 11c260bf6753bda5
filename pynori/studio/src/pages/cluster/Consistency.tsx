// Shows whether a database is strong, with its leader and the lag of its members, and lets operators convert it.

import { counted } from "../../format";
import { Action } from "../../parts/Action";
import { Badge } from "../../parts/display";
import { List } from "../../parts/List";
import { useSteady } from "../../parts/steady";
import { type Database, POLL_MS, pathOf, useAnswer } from "../../server";
import { may } from "../../session";

type Mode = "Strong" | "Eventual" | "Single";

interface Status {
  Consistency: Mode;
  Wanted: Mode;
  IsConverting: boolean;
  WaitsFor: string | null;
  Leader: string | null;
  Witness: string | null;
  Voters: string[] | null;
  Joining: string[] | null;
  HasMajority: boolean | null;
  Members: { NodeTag: string; State: string; Lag: number | null }[];
  /** Only a sharded database has them. The page of each shard lists its members. */
  Shards?: { Number: number; HasMajority: boolean | null }[];
}

const PATH = "admin/databases/consistency";
const MEANINGS: Record<Mode, string> = {
  Strong: "The copies act as one server while a majority is up, and refuse requests otherwise.",
  Eventual: "Every copy takes writes, even when it is cut off. Reads may be stale, and writes may conflict.",
  Single: "One copy needs no log. The database becomes strong before it gets a second one.",
};

function Convert({ database, status }: { database: string; status: Status }) {
  const mode = status.Wanted === "Eventual" ? "Strong" : "Eventual";
  const cancels = mode === status.Consistency;
  return (
    <Action<{ WasWanted: boolean }>
      label={cancels ? "Cancel the conversion" : `Convert to ${mode.toLowerCase()}`}
      needs="operator"
      title={`Give ${database} ${mode.toLowerCase()} consistency`}
      done={cancels ? "The conversion is cancelled." : "The conversion has begun."}
      call={{ method: "POST", path: pathOf(PATH, { name: database, mode }) }}
      check={({ WasWanted }) => WasWanted && `It is already ${mode.toLowerCase()}, or is being converted to that.`}
    >
      <p>{MEANINGS[mode]}</p>
      {!cancels && <p class="quiet">The database stays in use, but its writes wait during the last step.</p>}
    </Action>
  );
}

export function Voters({ status }: { status: Status }) {
  return (
    <List
      label="Members of the strong database"
      rows={status.Members}
      keyOf={(member) => member.NodeTag}
      columns={[
        { title: "Member", cell: ({ NodeTag }) => (NodeTag === status.Leader ? `${NodeTag} (leader)` : NodeTag) },
        {
          title: "State",
          cell: ({ State }) => (
            <Badge text={State.replace("Needs", "needs a ").toLowerCase()} isBad={State !== "Ready"} />
          ),
        },
        {
          title: "Lag",
          kind: "number",
          cell: ({ Lag }) => (Lag === null ? "not known" : Lag ? counted(Lag, "commit") : "none"),
        },
      ]}
    />
  );
}

/** Polls the status of a database, if one is given and the user may see it. */
export function useConsistency(database?: string): Status | undefined {
  const call = database && may("operator") ? { path: pathOf(PATH, { name: database }) } : undefined;
  return useSteady(useAnswer<Status>(call, POLL_MS).value);
}

/** Shows the mode and the leader in a few lines, so that they fit above the list of nodes. */
export function Consistency({ group, status }: { group: Database; status: Status }) {
  const stopped = status.Shards?.filter((shard) => shard.HasMajority === false).map((shard) => shard.Number);
  // Voters that run may still fail to agree on a leader, which the condition of the database does not tell.
  const isStated = Boolean(group.Condition) && group.State !== "degraded";
  return (
    <section class="box" aria-labelledby="consistency">
      <div class="bar">
        <h2 id="consistency">{status.Consistency === "Single" ? "One copy" : `${status.Consistency} consistency`}</h2>
        <span class="grow">{status.Leader && `Node ${status.Leader} leads.`}</span>
        {!status.Shards && !group.Name.includes("$") && <Convert database={group.Name} status={status} />}
      </div>
      <p class="quiet">
        {MEANINGS[status.Consistency]}
        {status.Witness && ` Node ${status.Witness} is the witness: it votes, but has no documents.`}
      </p>
      {!!status.Joining?.length && (
        <p class="note">
          Node {status.Joining.join(", ")} does not vote yet, so the database needs a majority of{" "}
          {status.Voters?.join(", ")}.
        </p>
      )}
      {status.HasMajority === false && !isStated && (
        <p class="error">
          {stopped ? `Shard ${stopped.join(", ")}` : "The database"} has no majority, and refuses requests.
        </p>
      )}
      {status.IsConverting && (
        <p class="note">
          It is being converted to {status.Wanted.toLowerCase()} consistency
          {status.WaitsFor ? `, and waits: ${status.WaitsFor}` : "."}
        </p>
      )}
    </section>
  );
}
