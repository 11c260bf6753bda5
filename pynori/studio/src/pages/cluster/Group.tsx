// The page of a database group. It shows the nodes with their roles and replication lag, and lets users change them.

import { counted } from "../../format";
import { Action } from "../../parts/Action";
import { Heading } from "../../parts/basics";
import { Badge, Loaded, seconds } from "../../parts/display";
import { List } from "../../parts/List";
import { useSteady } from "../../parts/steady";
import { link } from "../../route";
import { databasePath, POLL_MS, pathOf, post, useAnswer } from "../../server";
import { may } from "../../session";
import { Condition, refusalToDelete } from "../start/state";
import type { Task } from "../tasks/kinds";
import { Consistency, useConsistency, Voters } from "./Consistency";
import { Decisions } from "./Decisions";
import { GroupGraph } from "./GroupGraph";
import { type GroupInfo, type GroupNode, nodesOf } from "./groups";
import { Divide, Shards } from "./Shards";
import { type Instance, NodeLink, useTopology } from "./topology";
import { plainReason } from "./wording";

/** Explains why a node is not yet a member of the group, for each status that the server reports. */
const WAITS: Record<string, string> = {
  WaitingForFirstPromotion: "it is being prepared",
  DatabaseNotLoaded: "the database is not open there",
  WaitingForMentor: "its mentor does not respond",
  WaitingForVote: "its node does not vote on the commits yet",
  ChangeVectorNotMerged: "it is catching up",
  IndexNotUpToDate: "its indexes are catching up",
};

/** Builds the request that changes the order of the members or fixes it. It is refused if either has changed since. */
function reorderCall(
  { Name: name, NodesTopology: topology }: GroupInfo,
  changed: { MembersOrder?: string[]; Fixed?: boolean },
) {
  const members = topology.Members.map((member) => member.NodeTag);
  const isFixed = Boolean(topology.PriorityOrder?.length);
  const body = { MembersOrder: members, Fixed: isFixed, ...changed, Was: members, WasFixed: isFixed };
  return post(pathOf("admin/databases/reorder", { name }), body);
}

/** Shows the buttons that move a node up in the order of members, promote it, or remove it from the group. */
function NodeButtons({ group, node: { NodeTag: tag, role } }: { group: GroupInfo; node: GroupNode }) {
  const { Name: name, NodesTopology: topology } = group;
  const members = topology.Members.map((member) => member.NodeTag);
  const place = members.indexOf(tag);
  const swapped = members.toSpliced(place, 1).toSpliced(place - 1, 0, tag);
  return (
    <>
      {place > 0 && (
        <Action
          label="Move up"
          needs="operator"
          call={reorderCall(group, { MembersOrder: swapped })}
          done={`The order of the members is now ${swapped.join(", ")}.`}
        />
      )}
      {role !== "Member" && (
        <Action
          label="Promote"
          needs="operator"
          title={`Make node ${tag} a member now?`}
          done={`Node ${tag} is a member.`}
          call={post(pathOf("admin/databases/promote", { name, node: tag }))}
        >
          <p>
            It has not caught up, so clients may read old data from it. The supervisor promotes it by itself once it
            has.
          </p>
        </Action>
      )}
      {nodesOf(group).length > 1 && (
        <Action
          label="Remove"
          kind="danger"
          needs="operator"
          title={`Remove ${name} from node ${tag}?`}
          done={`Node ${tag} is leaving the group.`}
          check={refusalToDelete}
          fields={[
            { name: "hard", type: "checkbox", label: `Delete its files on node ${tag}` },
            { name: "force", type: "checkbox", label: `Give up writes that only node ${tag} has` },
          ]}
          call={({ hard, force }) => ({
            method: "DELETE",
            path: "admin/databases",
            body: {
              DatabaseNames: [name],
              FromNodes: [tag],
              HardDelete: Boolean(hard),
              Force: Boolean(force),
              KeepDatabase: true,
            },
          })}
        >
          <p>
            The node leaves the group once another member has all its writes, and its tasks move to other members. The
            database then has one copy less.
          </p>
          {group.NodesTopology.Status[tag].LastStatus === "NotResponding" && (
            <p class="error">
              Node {tag} does not respond. Writes that it has not sent will be missing from the database.
            </p>
          )}
          {members.length === 1 && place === 0 && (
            <p class="error">Node {tag} is the only member. It stays until another node is a member.</p>
          )}
        </Action>
      )}
    </>
  );
}

/** Shows the group's switches: replacement of unreachable nodes, a fixed order of members, and paused replication. */
function Options({ group }: { group: GroupInfo }) {
  const { Name: name, NodesTopology: topology } = group;
  const isPaused = topology.PausedReplication.length > 0;
  const isFixed = Boolean(topology.PriorityOrder?.length);
  const isDynamic = topology.DynamicNodesDistribution;
  return (
    <section class="box" aria-label="Options of the group">
      <div class="bar">
        <span class="grow">
          {isDynamic
            ? "A node that stays unreachable is replaced by a copy on another one."
            : "A node that stays unreachable is not replaced."}
        </span>
        <Action
          label={isDynamic ? "Never replace" : "Replace automatically"}
          needs="operator"
          done={
            isDynamic ? "Unreachable nodes are no longer replaced." : "A node that stays unreachable will be replaced."
          }
          call={post(pathOf("admin/databases/dynamic-node-distribution", { name, enabled: !isDynamic }))}
        />
      </div>
      <div class="bar">
        <span class="grow">
          {isFixed
            ? `The order ${topology.PriorityOrder!.join(", ")} is restored after a failure.`
            : "A member that has failed comes back as the last one."}
        </span>
        <Action
          label={isFixed ? "Release the order" : "Keep this order"}
          needs="operator"
          done={isFixed ? "The order is no longer restored." : "This order will be restored after a failure."}
          call={reorderCall(group, { Fixed: !isFixed })}
        />
      </div>
      {group.Consistency !== "Strong" && (
        <div class="bar">
          <span class="grow">
            {isPaused ? (
              <>
                <Badge text="paused" isBad /> Replication is paused for{" "}
                {topology.PausedReplication.includes("*")
                  ? "all nodes"
                  : `node ${topology.PausedReplication.join(", ")}`}
                .
              </>
            ) : (
              "Replication is on."
            )}
          </span>
          {isPaused ? (
            <Action
              key="resume"
              label="Resume replication"
              done="Replication is on again."
              needs="operator"
              call={post(databasePath(name, "admin/replication/pause", { value: false }))}
            />
          ) : (
            <Action
              key="pause"
              label="Pause replication"
              done="Replication is paused."
              needs="operator"
              title={`Pause the replication of ${name}?`}
              fields={[
                {
                  name: "node",
                  label: "To and from",
                  options: [["", "All nodes"], ...Object.keys(topology.Status).toSorted()],
                },
              ]}
              call={({ node }) => post(databasePath(name, "admin/replication/pause", { node: node || undefined }))}
            >
              <p>Nodes still take writes, which may then be in conflict.</p>
            </Action>
          )}
        </div>
      )}
    </section>
  );
}

/** Shows the nodes of the group and its replication links, as tables and as a graph. */
function Topology({
  group,
  instances,
  isDown,
}: {
  group: GroupInfo;
  instances: Instance[];
  isDown: (tag: string) => boolean;
}) {
  const nodes = nodesOf(group);
  const instanceOf = (node: GroupNode) => instances.find((instance) => instance.Tag === node.NodeTag);
  const tasks =
    useAnswer<{ OngoingTasks: Task[] }>({ path: databasePath(group.Name, "tasks") }, POLL_MS).value?.OngoingTasks ?? [];
  const tasksOf = (tag: string) =>
    tasks
      .filter((task) => task.ResponsibleNode.NodeTag === tag && task.TaskState !== "Disabled")
      .map((task) => task.TaskName);
  // The progress of a node that is catching up is measured against the node with the most documents.
  const most = Math.max(...instances.map((instance) => instance.Documents ?? 0));
  const links = instances.flatMap(({ Tag: from, Links: own = [] }) => own.map((outgoing) => ({ from, ...outgoing })));
  function state(node: GroupNode) {
    const { LastStatus: clientStatus, Detail: detail, LastError: reason } = group.NodesTopology.Status[node.NodeTag];
    const status = detail ?? clientStatus;
    const { Documents: documents, Indexes: indexes = [] } = instanceOf(node) ?? {};
    const stale = indexes.filter((index) => index.IsStale).map((index) => index.Name);
    return (
      <>
        {isDown(node.NodeTag) && <Badge text="unreachable" isBad />} {reason ? plainReason(reason) : WAITS[status]}
        {node.role === "Rehab" && reason && !isDown(node.NodeTag) && WAITS[status] && (
          <small>Now: {WAITS[status]}</small>
        )}
        {documents != null && (
          <small>
            {node.role !== "Member" && most > 0 && (
              <progress aria-label={`Progress of node ${node.NodeTag}`} max={most} value={documents} />
            )}{" "}
            {counted(documents, "document")}
          </small>
        )}
        {node.role !== "Member" && node.ResponsibleNode && <small>Fed by node {node.ResponsibleNode}</small>}
        {stale.length > 0 && <small>Stale indexes: {stale.join(", ")}</small>}
        {tasksOf(node.NodeTag).length > 0 && <small>Tasks: {tasksOf(node.NodeTag).join(", ")}</small>}
      </>
    );
  }
  return (
    <>
      <List
        label="Nodes of the group"
        rows={nodes}
        keyOf={(node) => node.NodeTag}
        columns={[
          {
            title: "Node",
            cell: (node) => (
              <NodeLink tag={node.NodeTag} url={node.NodeUrl} hash={link("databases/group", { database: group.Name })}>
                Node {node.NodeTag}
              </NodeLink>
            ),
          },
          {
            title: "Role",
            cell: ({ role }) => (
              <Badge text={role.toLowerCase()} isBad={role === "Rehab"} isPlain={role === "Promotable"} />
            ),
          },
          { title: "State", kind: "wrap", cell: state },
          ...(nodes.length > 1 && may("operator")
            ? [
                {
                  title: "Actions",
                  kind: "actions" as const,
                  cell: (node: GroupNode) => <NodeButtons group={group} node={node} />,
                },
              ]
            : []),
        ]}
      />
      <div class="columns links">
        <GroupGraph nodes={nodes} instances={instances} isDown={isDown} tasksOf={tasksOf} />
        {links.length > 0 && (
          <List
            label="Replication links"
            rows={links.toSorted(
              (one, other) => Number(one.IsConnected) - Number(other.IsConnected) || one.from.localeCompare(other.from),
            )}
            columns={[
              {
                title: "Link",
                kind: "wrap",
                cell: (link) => (
                  <>
                    {link.from} → {link.To}
                    {link.Failure && <small>{link.Failure}</small>}
                  </>
                ),
              },
              {
                title: "State",
                cell: (link) => (
                  <Badge text={link.IsConnected ? "connected" : "disconnected"} isBad={!link.IsConnected} />
                ),
              },
              {
                title: "Lag",
                kind: "number",
                cell: (link) =>
                  link.LagEtags ? (
                    <>
                      up to {counted(link.LagEtags, "change")}
                      <small>{seconds(link.LagSeconds)}</small>
                    </>
                  ) : (
                    "none"
                  ),
              },
            ]}
          />
        )}
      </div>
      {nodes.length > 1 && <Options group={group} />}
    </>
  );
}

export function Group({ database }: { database: string }) {
  const answer = useSteady(useAnswer<GroupInfo>({ path: pathOf("databases", { name: database }) }, 1_000));
  const instances =
    useAnswer<{ Nodes: Instance[] }>({ path: databasePath(database, "instances") }, POLL_MS).value?.Nodes ?? [];
  const cluster = useSteady(useTopology(POLL_MS).value);
  const group = answer.value;
  const free = Object.keys(cluster?.Topology.AllNodes ?? {})
    .filter((tag) => group && !(tag in group.NodesTopology.Status))
    .toSorted();
  const isDown = (tag: string) => cluster?.Status[tag]?.Connected === false;
  const consistency = useConsistency(group && !group.IsSharded ? database : undefined);
  if (group?.IsSharded) return <Shards group={group} />;
  return (
    <>
      <Heading title="Group" note="The nodes that hold this database. Clients prefer the first member.">
        {group && !database.includes("$") && <Divide database={database} label="Shard the database" />}
        {free.length > 0 && (
          <Action
            label="Add node"
            kind="primary"
            needs="operator"
            title={`Add a node to ${database}`}
            done="The node was added to the group."
            fields={[
              {
                name: "node",
                label: "Node",
                options: free.map((tag) => [tag, isDown(tag) ? `${tag} (unreachable)` : tag] as const),
              },
            ]}
            call={({ node }) => ({ method: "PUT", path: pathOf("admin/databases/node", { name: database, node }) })}
          >
            <p class="quiet">
              It gets a copy of the database, and becomes a member when it has all documents and has indexed them.
            </p>
          </Action>
        )}
      </Heading>
      {group && <Condition database={group} />}
      {group && consistency && <Consistency group={group} status={consistency} />}
      {group && cluster && !free.length && nodesOf(group).length < 2 && may("clusterAdmin") && (
        <p class="note">
          The database has no replica. <a href={link("cluster", {})}>Add a node to the cluster</a>, then add it here.
        </p>
      )}
      {cluster && !cluster.Leader && cluster.CurrentState !== "Passive" && (
        <p class="error">
          The <a href={link("cluster", {})}>cluster</a> has no leader, so the roles below cannot change.
        </p>
      )}
      <Loaded answer={answer}>{(loaded) => <Topology group={loaded} instances={instances} isDown={isDown} />}</Loaded>
      {consistency?.Consistency === "Strong" && <Voters status={consistency} />}
      {may("operator") && <Decisions database={database} />}
    </>
  );
}
