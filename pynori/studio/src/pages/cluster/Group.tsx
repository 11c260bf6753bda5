// The group of a database: its members, promotables and rehabs, their links with lag, and changes of all that.
import { counted } from "../../format";
import { Action } from "../../parts/actions";
import { Heading } from "../../parts/basics";
import { List } from "../../parts/List";
import { link } from "../../route";
import { databasePath, pathOf, useAnswer } from "../../server";
import { may } from "../../session";
import { Badge, type Instance, Loaded, POLL_MS, post, seconds, studioOf, useTopology } from "../operations/shared";
import { Decisions } from "./Decisions";
import { GroupGraph } from "./GroupGraph";
import { type GroupInfo, type GroupNode, nodesOf } from "./groups";

function NodeButtons({ group, node: { NodeTag: tag, role } }: { group: GroupInfo; node: GroupNode }) {
  const { Name: name, NodesTopology: topology } = group;
  const members = topology.Members.map((each) => each.NodeTag);
  const place = members.indexOf(tag);
  const order = { MembersOrder: members.toSpliced(place, 1).toSpliced(place - 1, 0, tag), Fixed: Boolean(topology.PriorityOrder?.length) };
  return (
    <>
      {place > 0 && <Action label="Move up" needs="operator" call={post(pathOf("admin/databases/reorder", { name }), order)} />}
      {role !== "Member" && (
        <Action label="Promote" needs="operator" title={`Make node ${tag} a member now?`} call={post(pathOf("admin/databases/promote", { name, node: tag }))}>
          <p>It has not caught up, so clients may read old data from it. The supervisor promotes it by itself once it has.</p>
        </Action>
      )}
      {nodesOf(group).length > 1 && (
        <Action label="Remove" kind="danger" needs="operator" title={`Remove ${name} from node ${tag}?`}
          fields={[{ name: "hard", type: "checkbox", label: `Delete its files on node ${tag}` }]}
          call={({ hard }) => ({ method: "DELETE", path: "admin/databases", body: { DatabaseNames: [name], FromNodes: [tag], HardDelete: Boolean(hard) } })}>
          <p>Changes that only node {tag} has will be missing from the database.</p>
        </Action>
      )}
    </>
  );
}

function Topology({ group, instances, isDown }: { group: GroupInfo; instances: Instance[]; isDown: (tag: string) => boolean }) {
  const nodes = nodesOf(group);
  const instanceOf = (node: GroupNode) => instances.find((each) => each.Tag === node.NodeTag);
  const most = Math.max(...instances.map((each) => each.Documents ?? 0));
  const links = instances.flatMap(({ Tag: from, Links: own = [] }) => own.map((each) => ({ from, ...each })));
  function state(node: GroupNode) {
    const { LastStatus: status, LastError: reason } = group.NodesTopology.Status[node.NodeTag];
    const { Documents: documents, Indexes: indexes = [] } = instanceOf(node) ?? {};
    const stale = indexes.filter((each) => each.IsStale).map((each) => each.Name);
    return (
      <>
        {isDown(node.NodeTag) && <Badge text="unreachable" isBad />} {reason ?? status.replace(/(?<=[a-z])[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`).replace(/^Ok$/, "")}
        {documents != null && <small>{node.role !== "Member" && most > 0 && <progress aria-label={`Progress of node ${node.NodeTag}`} max={most} value={documents} />} {counted(documents, "document")}</small>}
        {node.role !== "Member" && node.ResponsibleNode && <small>Fed by node {node.ResponsibleNode}</small>}
        {stale.length > 0 && <small>Stale indexes: {stale.join(", ")}</small>}
      </>
    );
  }
  return (
    <>
      <List label="Nodes of the group" rows={nodes} keyOf={(each) => each.NodeTag} columns={[
        { title: "Node", cell: (each) => <a href={studioOf(each.NodeUrl, link("databases/group", { database: group.Name }))} target="_blank" rel="noreferrer">Node {each.NodeTag}</a> },
        { title: "Role", cell: ({ role }) => <Badge text={role.toLowerCase()} isBad={role === "Rehab"} isPlain={role === "Promotable"} /> },
        { title: "State", kind: "wrap", cell: state },
        { title: "Actions", kind: "actions", cell: (each) => <NodeButtons group={group} node={each} /> },
      ]} />
      <div class="columns">
        <div class="box"><GroupGraph nodes={nodes} instances={instances} isDown={isDown} /></div>
        {links.length > 0 && (
          <List label="Replication links" rows={links} columns={[
            { title: "Link", kind: "wrap", cell: (each) => <>{each.from} → {each.To}{each.Failure && <small>{each.Failure}</small>}</> },
            { title: "State", cell: (each) => <Badge text={each.IsConnected ? "connected" : "disconnected"} isBad={!each.IsConnected} /> },
            { title: "Lag", kind: "number", cell: (each) => (each.LagEtags ? <>{counted(each.LagEtags, "etag")}<small>{seconds(each.LagSeconds)}</small></> : "none") },
          ]} />
        )}
      </div>
    </>
  );
}

export function Group({ database }: { database: string }) {
  const answer = useAnswer<GroupInfo>({ path: pathOf("databases", { name: database }) }, 1_000);
  const instances = useAnswer<{ Nodes: Instance[] }>({ path: databasePath(database, "instances") }, POLL_MS).value?.Nodes ?? [];
  const cluster = useTopology(POLL_MS).value;
  const group = answer.value;
  const free = Object.keys(cluster?.Topology.AllNodes ?? {}).filter((tag) => group && !(tag in group.NodesTopology.Status)).toSorted();
  const isDynamic = group?.NodesTopology.DynamicNodesDistribution;
  return (
    <>
      <Heading title="Group" note="The nodes that hold this database. Clients prefer the first member.">
        {group && (
          <Action label="Replacement" title="Replacement of lost nodes" submit="Save" needs="operator"
            fields={[{ name: "enabled", type: "checkbox", label: "Copy the database to another node when one stays unreachable", value: isDynamic ? "true" : "" }]}
            call={({ enabled }) => post(pathOf("admin/databases/dynamic-node-distribution", { name: database, enabled: Boolean(enabled) }))} />
        )}
        {free.length > 0 && (
          <Action label="Add node" kind="primary" needs="operator" title={`Add a node to ${database}`} fields={[{ name: "node", label: "Node", options: free }]}
            call={({ node }) => ({ method: "PUT", path: pathOf("admin/databases/node", { name: database, node }) })}>
            <p class="quiet">It is a promotable until it has all documents and has indexed them.</p>
          </Action>
        )}
      </Heading>
      {group && cluster && !free.length && nodesOf(group).length < 2 && may("clusterAdmin") && (
        <p class="note">The database has no replica. <a href={link("cluster", {})}>Add a node to the cluster</a>, then add it here.</p>
      )}
      <Loaded answer={answer}>{(loaded) => <Topology group={loaded} instances={instances} isDown={(tag) => cluster?.Status[tag]?.Connected === false} />}</Loaded>
      {may("operator") && <Decisions database={database} />}
    </>
  );
}
