// The shards of a sharded database with their sizes, nodes and moves, and the actions that reshard it.
import { count, size } from "../../format";
import { Action } from "../../parts/Action";
import { Heading } from "../../parts/basics";
import { Badge, Loaded } from "../../parts/display";
import { List } from "../../parts/List";
import { useSteady } from "../../parts/steady";
import { link } from "../../route";
import { type Database, pathOf, post, useAnswer } from "../../server";
import { may } from "../../session";
import { Condition } from "../start/state";
import { Consistency, useConsistency } from "./Consistency";

interface Shard {
  /** It is -1 for the original of a database that is being converted. */
  Number: number;
  Name: string;
  State: "Filling" | "Serving" | "Fenced" | "Retired";
  /** Ranges, each from its start to before its end. */
  Buckets: [number, number][];
  Members: string[];
  Promotables: string[];
  Rehabs: string[];
  Unreachable: string[];
  /** The new node of each instance that is moving, by its old node. */
  Moves: Record<string, string>;
  DocumentCount: number | null;
  SizeInBytes: number | null;
  Error: string | null;
}

interface Status {
  Shards: Shard[];
  LostBuckets: [number, number][];
  Resharding: { Reason: string; Processed: number; Total: number; WaitingFor: string } | null;
}

const ranges = (buckets: [number, number][]) =>
  buckets.map(([start, end]) => `${count(start)} to ${count(end - 1)}`).join("; ") || "none";

const movesOf = (shard: Shard) => Object.entries(shard.Moves);

export const Divide = ({ database, label }: { database: string; label: string }) => (
  <Action
    label={label}
    needs="operator"
    title={`Divide ${database} among new shards?`}
    submit="Start"
    done="The resharding has begun."
    fields={[{ name: "shards", label: "Number of shards", required: true }]}
    call={({ shards }) => post(pathOf("admin/resharding/divide", { name: database, shards: shards.trim() }))}
  >
    <p>
      All documents are copied while the database stays in use, which needs as much disk space again. A sharded database
      cannot become an unsharded one again, and its batches are atomic but not isolated.
    </p>
  </Action>
);

function Change({ database, status }: { database: string; status: Status }) {
  const { Resharding: resharding } = status;
  if (!resharding && !status.Shards.some((shard) => movesOf(shard).length)) return null;
  return (
    <section class="box" aria-label="Resharding">
      <div class="bar">
        <span class="grow">
          {resharding ? (
            <>
              <progress aria-label="Progress of the copy" max={resharding.Total || 1} value={resharding.Processed} />{" "}
              Resharding, {resharding.Reason}: {resharding.WaitingFor}.
            </>
          ) : (
            "A shard is moving to another node."
          )}
        </span>
        <Action
          label="Cancel the change"
          needs="operator"
          done="The shards stay as they were."
          call={post(pathOf("admin/resharding/cancel", { name: database }))}
        />
      </div>
    </section>
  );
}

function Nodes({ shard }: { shard: Shard }) {
  const isReachable = (tag: string) => !shard.Unreachable.includes(tag);
  return (
    <>
      {shard.Members.filter(isReachable).join(", ")}
      {[...shard.Promotables, ...shard.Rehabs].filter(isReachable).map((tag) => (
        <small>Node {tag} is catching up</small>
      ))}
      {shard.Unreachable.map((tag) => (
        <small class="trouble">Node {tag} is unreachable</small>
      ))}
      {movesOf(shard).map(([source, target]) => (
        <small>
          Moving from node {source} to node {target}
        </small>
      ))}
    </>
  );
}

function ShardList({ database, status }: { database: string; status: Status }) {
  const split = (shard: Shard) => (
    <Action
      label="Split"
      needs="operator"
      title={`Split shard ${shard.Number} in two?`}
      done="The resharding has begun."
      call={post(pathOf("admin/resharding/split", { name: database, shard: shard.Number }))}
    >
      <p>Its documents are copied into two new shards while the database stays in use.</p>
    </Action>
  );
  return (
    <List
      label="Shards"
      rows={status.Shards}
      keyOf={(shard) => shard.Name}
      columns={[
        {
          title: "Shard",
          cell: (shard) =>
            shard.Number < 0 ? (
              "The original"
            ) : (
              <a href={link("databases/group", { database: shard.Name })}>Shard {shard.Number}</a>
            ),
        },
        {
          title: "State",
          kind: "wrap",
          cell: ({ State: state, Error: error }) => (
            <>
              <Badge text={error ? "unavailable" : state.toLowerCase()} isBad={!!error} isPlain={state !== "Serving"} />
              {error && <small>{error}</small>}
            </>
          ),
        },
        { title: "Buckets", kind: "wrap", cell: (shard) => ranges(shard.Buckets) },
        { title: "Documents", kind: "number", cell: ({ DocumentCount: n }) => n !== null && count(n) },
        { title: "Size", kind: "number", cell: ({ SizeInBytes: bytes }) => bytes !== null && size(bytes) },
        { title: "Nodes", kind: "wrap", cell: (shard) => <Nodes shard={shard} /> },
        ...(may("operator") && !status.Resharding
          ? [
              {
                title: "Actions",
                kind: "actions" as const,
                cell: (shard: Shard) => shard.State === "Serving" && split(shard),
              },
            ]
          : []),
      ]}
    />
  );
}

export function Shards({ group }: { group: Database }) {
  const { Name: database } = group;
  const consistency = useConsistency(database);
  const answer = useSteady(useAnswer<Status>({ path: pathOf("sharding/status", { name: database }) }, 1_000));
  return (
    <>
      <Heading title="Shards" note="Each shard holds a part of the documents, and has its own group of nodes.">
        {answer.value && !answer.value.Resharding && <Divide database={database} label="Reshard" />}
      </Heading>
      <Condition database={group} />
      {consistency && <Consistency group={group} status={consistency} />}
      <Loaded answer={answer}>
        {(status) => (
          <>
            {status.LostBuckets.length > 0 && (
              <p class="error">The buckets {ranges(status.LostBuckets)} were lost with the last node of their shard.</p>
            )}
            <Change database={database} status={status} />
            <ShardList database={database} status={status} />
          </>
        )}
      </Loaded>
    </>
  );
}
