// The nodes of the cluster, the groups of its databases, the supervisor's decisions and the Raft log.

import { useState } from "preact/hooks";
import { count } from "../../format";
import { chosenTab, Empty, Heading, Moment, Tabs } from "../../parts/basics";
import { Dialog } from "../../parts/Dialog";
import { Badge, Facts, Loaded } from "../../parts/display";
import { Form } from "../../parts/Form";
import { List } from "../../parts/List";
import { useSteady } from "../../parts/steady";
import { link, route } from "../../route";
import { POLL_MS, pathOf, post, useAnswer } from "../../server";
import { may } from "../../session";
import { Decisions } from "./Decisions";
import { type GroupInfo, nodesOf } from "./groups";
import { AddNode, Nodes } from "./Nodes";
import { NodeChoice, type Topology, useTopology } from "./topology";

/** Shows a dialog with the copies of databases that balancing would move, and a button that starts it. */
function Balancing({ onClose }: { onClose: () => void }) {
  const answer = useAnswer<{ Moves: { Database: string; From?: string; To: string }[] }>(
    post("admin/cluster/spread?dry-run=true"),
  );
  return (
    <Dialog title="Balance the databases over the nodes" onClose={onClose}>
      <Loaded answer={answer}>
        {({ Moves: moves }) =>
          moves.length ? (
            <Form
              label="Start"
              call={post("admin/cluster/spread")}
              done="The databases are being moved."
              onDone={onClose}
            >
              <List
                label="Moves"
                rows={moves}
                columns={[
                  { title: "Database", cell: (move) => move.Database },
                  { title: "From", cell: (move) => move.From ?? "a missing copy" },
                  { title: "To", cell: (move) => move.To },
                ]}
              />
              <p class="quiet">
                The old copy is deleted when the new one has everything. If the groups change before you start, the
                moves are planned again.
              </p>
            </Form>
          ) : (
            <>
              <p>They are balanced, and none lacks a copy.</p>
              <div class="bar">
                <button type="button" onClick={onClose}>
                  Close
                </button>
              </div>
            </>
          )
        }
      </Loaded>
    </Dialog>
  );
}

/** Shows a table with a row for each database, a column for each node, and the node's role in each cell. */
function Groups({ cluster }: { cluster: Topology }) {
  const [isBalancing, setBalancing] = useState(false);
  const answer = useAnswer<{ Databases: GroupInfo[] }>({ path: "databases?shards=true" }, POLL_MS);
  const tags = Object.keys(cluster.Topology.AllNodes).toSorted();
  function cell(database: GroupInfo, tag: string) {
    const role = nodesOf(database).find((node) => node.NodeTag === tag)?.role;
    const isDown = cluster.Status[tag]?.Connected === false;
    return (
      role && (
        <Badge
          text={`${role.toLowerCase()}${isDown ? ", unreachable" : ""}`}
          isBad={role === "Rehab" || isDown}
          isPlain={role === "Promotable"}
        />
      )
    );
  }
  return (
    <Loaded answer={answer}>
      {({ Databases: rows }) => (
        <>
          <List
            label="Database groups"
            rows={rows}
            columns={[
              {
                title: "Database",
                cell: (group) => <a href={link("databases/group", { database: group.Name })}>{group.Name}</a>,
              },
              ...tags.map((tag) => ({ title: `Node ${tag}`, cell: (group: GroupInfo) => cell(group, tag) })),
            ]}
          >
            <Empty title="The cluster has no databases">
              <p>
                <a href={link("databases", {})}>Create one</a>.
              </p>
            </Empty>
          </List>
          {rows.length > 0 && tags.length > 1 && may("operator") && (
            <div class="bar">
              <button type="button" onClick={() => setBalancing(true)}>
                Balance
              </button>
            </div>
          )}
          {isBalancing && <Balancing onClose={() => setBalancing(false)} />}
        </>
      )}
    </Loaded>
  );
}

interface Raft {
  Role: string;
  Term: number;
  CommitIndex: number;
  AppliedIndex: number;
  Entries: { Index: number; Term: number; Command: string; IsCommitted: boolean }[];
  Events: { Time: string; Text: string }[];
}

/** Shows the Raft state of one node, with its latest log entries and its elections. */
function RaftLog() {
  const answer = useAnswer<Raft>({ path: pathOf("admin/monitoring/raft", { node: route.value.given.node }) }, POLL_MS);
  return (
    <>
      <div class="bar">
        <NodeChoice />
      </div>
      <Loaded answer={answer}>
        {(raft) => (
          <>
            <Facts
              facts={{
                Role: raft.Role,
                Term: raft.Term,
                Committed: count(raft.CommitIndex),
                Applied: count(raft.AppliedIndex),
              }}
            />
            <div class="columns">
              <List
                label="Latest entries"
                rows={raft.Entries.toReversed()}
                columns={[
                  { title: "Entry", kind: "number", cell: (entry) => entry.Index },
                  { title: "Term", kind: "number", cell: (entry) => entry.Term },
                  {
                    title: "Command",
                    cell: (entry) => (
                      <>
                        {entry.Command} {!entry.IsCommitted && <Badge text="not committed" isBad />}
                      </>
                    ),
                  },
                ]}
              />
              <List
                label="Elections"
                rows={raft.Events.toReversed()}
                columns={[
                  { title: "Time", cell: (event) => <Moment utc={event.Time} /> },
                  { title: "Event", kind: "wrap", cell: (event) => event.Text },
                ]}
              />
            </div>
          </>
        )}
      </Loaded>
    </>
  );
}

export function Cluster() {
  const answer = useSteady(useTopology(1_000));
  const names = ["Nodes", "Database groups", ...(may("operator") ? ["Supervisor", "Raft log"] : [])];
  const view = chosenTab(names);
  return (
    <>
      <Heading title="Cluster">
        <AddNode />
      </Heading>
      <Tabs names={names} />
      {view === "Supervisor" ? (
        <Decisions />
      ) : view === "Raft log" ? (
        <RaftLog />
      ) : (
        <Loaded answer={answer}>
          {(cluster) => (view === "Nodes" ? <Nodes cluster={cluster} /> : <Groups cluster={cluster} />)}
        </Loaded>
      )}
    </>
  );
}
