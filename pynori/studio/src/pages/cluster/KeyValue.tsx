// The key-value service: a map of its shards with their leaders, its keys and its snapshots.

import { useState } from "preact/hooks";
import { count } from "../../format";
import { checkbox } from "../../formValues";
import { Action } from "../../parts/Action";
import { chosenTab, Empty, Heading, Tabs } from "../../parts/basics";
import { Badge, Facts, Loaded } from "../../parts/display";
import type { Values } from "../../parts/Field";
import { List } from "../../parts/List";
import { Operation, type Started } from "../../parts/Operation";
import { useSteady } from "../../parts/steady";
import { linkWith, route } from "../../route";
import { POLL_MS, pathOf, post, useAnswer } from "../../server";
import { may } from "../../session";
import { Keys } from "./Keys";
import { Snapshots } from "./Snapshots";

/** The colours that tell the nodes apart, as hues in degrees. */
const HUES = [150, 215, 35, 290, 345, 185, 70];

interface Shard {
  Id: number;
  Replicas: string[];
  Leader?: string | null;
  MovingTo?: string[] | null;
}

interface Placement {
  TotalShards: number;
  ReplicationFactor: number;
  ShardsToMove: number;
  Nodes: {
    Name: string;
    Tag: string;
    Address: string;
    Zone?: string | null;
    State: string;
    IsLeaving: boolean;
    Replicas: number;
    Leads: number;
  }[];
  Shards: Shard[];
}

/** Shows the leader and replicas of a shard, and lets the user move it to any of the nodes in `names`. */
function ShardDetails({ shard, names }: { shard: Shard; names: string[] }) {
  const chosen = (values: Values) => names.filter((name) => values[`on ${name}`]);
  const [started, setStarted] = useState<Started>();
  return (
    <section class="box chosen-shard" aria-label={`Shard ${shard.Id}`}>
      <div class="bar">
        <h2>Shard {shard.Id}</h2>
        <span class="grow">
          Leader: {shard.Leader ?? "none"}. Replicas: {shard.Replicas.join(", ")}.
          {shard.MovingTo?.length ? ` Moving to ${shard.MovingTo.join(", ")}.` : ""}
        </span>
        <Action<Started>
          label="Move"
          title={`Move shard ${shard.Id}`}
          done="The transfer has started."
          onResult={setStarted}
          fields={[
            ...names.map((name) => ({
              name: `on ${name}`,
              label: `A replica on ${name}`,
              ...checkbox(shard.Replicas.includes(name)),
            })),
            { name: "leader", label: "Leader", value: "", options: [["", "Any of them"], ...names] },
          ]}
          call={(values) =>
            post("admin/shards/transfer", { Shard: shard.Id, Replicas: chosen(values), Leader: values.leader || null })
          }
        />
      </div>
      {started && <Operation id={started.OperationId} label="The transfer" />}
    </section>
  );
}

/** Shows the nodes of the service, and a tile for each shard in the colour of its leader. */
function ShardMap({ placement: { Nodes: nodes, Shards: shards, ...totals } }: { placement: Placement }) {
  const chosen = shards.find((shard) => String(shard.Id) === route.value.given.shard);
  const indexOf = (name?: string | null) => nodes.findIndex((node) => node.Name === name);
  const colour = (name?: string | null) => ({
    background: indexOf(name) < 0 ? "var(--warning-ground)" : `hsl(${HUES[indexOf(name) % HUES.length]} 60% 50% / .25)`,
  });
  return (
    <>
      <Facts
        facts={{
          Shards: count(totals.TotalShards),
          "In use": count(shards.length),
          "Replication factor": totals.ReplicationFactor,
          "To be moved": count(totals.ShardsToMove),
        }}
      />
      <List
        label="Nodes of the key-value service"
        rows={nodes}
        columns={[
          {
            title: "Node",
            cell: (node) => (
              <span class="badge" style={{ ...colour(node.Name), color: "var(--text)" }}>
                {node.Tag}
              </span>
            ),
          },
          { title: "Name", cell: (node) => node.Name },
          { title: "Address", cell: (node) => node.Address },
          { title: "Zone", cell: (node) => node.Zone },
          {
            title: "State",
            cell: (node) => (
              <Badge
                text={node.IsLeaving ? `${node.State}, leaving` : node.State}
                isBad={node.IsLeaving || node.State.toLowerCase() !== "alive"}
              />
            ),
          },
          { title: "Replicas", kind: "number", cell: (node) => count(node.Replicas) },
          { title: "Leads", kind: "number", cell: (node) => count(node.Leads) },
          {
            title: "Actions",
            kind: "actions",
            cell: (node) =>
              node.IsLeaving && (
                <Action
                  label="Keep"
                  done={`Node ${node.Tag} stays in the cluster.`}
                  needs="clusterAdmin"
                  call={post(pathOf("admin/cluster/node/keep", { nodeTag: node.Tag }))}
                />
              ),
          },
        ]}
      />
      {chosen && <ShardDetails key={chosen.Id} shard={chosen} names={nodes.map((node) => node.Name)} />}
      {shards.length ? (
        <nav class="shards" aria-label="Shards and their leaders">
          {shards.map((shard) => (
            <a
              key={shard.Id}
              href={linkWith({ shard: String(shard.Id) })}
              style={colour(shard.Leader)}
              aria-current={shard === chosen}
              title={`Replicas: ${shard.Replicas.join(", ")}`}
            >
              <span>{shard.Id}</span>{" "}
              <strong>
                {nodes[indexOf(shard.Leader)]?.Tag ?? "no leader"}
                {shard.MovingTo?.length ? " →" : ""}
              </strong>
            </a>
          ))}
        </nav>
      ) : (
        <Empty title="No shard is in use">
          <p>
            A shard starts with its first key. <a href={linkWith({ view: "Keys" })}>Store one</a>.
          </p>
        </Empty>
      )}
    </>
  );
}

const Shards = () => (
  <Loaded answer={useSteady(useAnswer<Placement>({ path: "admin/shards" }, POLL_MS))}>
    {(placement) => <ShardMap placement={placement} />}
  </Loaded>
);

export function KeyValue() {
  const names = may("operator") ? ["Shards", "Keys", "Snapshots"] : ["Keys"];
  const View = { Shards, Keys, Snapshots }[chosenTab(names)]!;
  const node = useAnswer<{ HasKeyValueService: boolean }>({ path: "cluster/node-info" });
  return (
    <>
      <Heading title="Key-value service" />
      <Loaded answer={node}>
        {({ HasKeyValueService: isRunning }) =>
          isRunning ? (
            <>
              <Tabs names={names} />
              <View />
            </>
          ) : (
            <Empty title="This node does not run the key-value service">
              <p>
                Start it with <code>pynori serve --rpc-addr 127.0.0.1:6000</code>.
              </p>
            </Empty>
          )
        }
      </Loaded>
    </>
  );
}
