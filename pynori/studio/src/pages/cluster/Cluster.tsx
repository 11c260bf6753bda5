// The nodes of the cluster, the groups of its databases, the supervisor's decisions and the Raft log.
import { count, counted, duration } from "../../format";
import { Action } from "../../parts/actions";
import { Empty, Heading, Moment, Tabs, chosenTab } from "../../parts/basics";
import { List } from "../../parts/List";
import { link, route } from "../../route";
import { pathOf, useAnswer } from "../../server";
import { may } from "../../session";
import { Badge, Facts, Loaded, NodeChoice, POLL_MS, type Topology, post, studioOf, useTopology } from "../operations/shared";
import { Decisions } from "./Decisions";
import { type GroupInfo, nodesOf } from "./groups";

interface Props {
  cluster: Topology;
}

interface Node {
  tag: string;
  url: string;
  role: string;
}

function NodeButtons({ cluster, node: { tag, url, role } }: Props & { node: Node }) {
  const given = { nodeTag: tag };
  if (Object.keys(cluster.Topology.AllNodes).length < 2) return null;
  return (
    <>
      {tag === cluster.Leader && tag === cluster.NodeTag && <Action label="Step down" needs="operator" call={post("admin/cluster/reelect")} />}
      {tag === cluster.Leader && tag !== cluster.NodeTag && may("operator") && <a class="button" href={studioOf(url, link("cluster", {}))}>Step down on {tag}</a>}
      {role === "watcher" ? <Action label="Promote" needs="clusterAdmin" call={post(pathOf("admin/cluster/promote", given))} done={`Node ${tag} becomes a member.`} /> : (
        <Action label="Demote" needs="clusterAdmin" title={`Demote node ${tag} to a watcher?`} call={post(pathOf("admin/cluster/demote", given))}>
          <p>It keeps its databases and tasks, but no longer votes and cannot lead.</p>
        </Action>
      )}
      <Action<{ ShardsLeft: number } | null> label="Remove" kind="danger" needs="clusterAdmin" title={`Remove node ${tag} from the cluster?`}
        fields={[{ name: "force", type: "checkbox", label: "Do not wait until its shards have moved" }]}
        call={({ force }) => ({ method: "DELETE", path: pathOf("admin/cluster/node", { ...given, force: force || undefined }) })}
        done={`Node ${tag} is removed, as soon as its shards have moved.`}>
        <p>The node at {url} leaves the group of every database. A database that exists only there becomes unavailable.</p>
      </Action>
    </>
  );
}

function Nodes({ cluster }: Props) {
  const { Topology: topology, Status: status, Leader: leader } = cluster;
  const members = Object.keys(topology.Members).length;
  const roleOf = (tag: string) => (tag === leader ? "leader" : tag in topology.Members ? "member" : tag in topology.Watchers ? "watcher" : "promotable");
  const nodes = Object.entries(topology.AllNodes).map(([tag, url]) => ({ tag, url, role: roleOf(tag) })).toSorted((one, other) => one.tag.localeCompare(other.tag));
  function reach({ tag }: Node) {
    const seen = status[tag];
    if (!seen) return <Badge text="this node" isPlain />;
    return seen.Connected ? <><Badge text="reachable" />{Boolean(seen.EntriesBehind) && <small>{count(seen.EntriesBehind!)} behind in the Raft log</small>}</>
      : <><Badge text="unreachable" isBad /> {seen.SilentForMs ? `for ${duration(seen.SilentForMs)}` : ""}</>;
  }
  if (cluster.CurrentState === "Passive") {
    return <Empty title="This node belongs to no cluster yet"><p>Create a database or add a node to start a cluster here, or add this node from the Studio of another one.</p></Empty>;
  }
  return (
    <>
      {!leader && (
        <p class="error" role="alert">
          The cluster has no leader. It needs {cluster.Quorum} of its {members} members. Documents can still be read and written,
          but changes of nodes, databases, indexes and tasks are refused. Start the members that are unreachable.
        </p>
      )}
      {leader && members === 2 && <p class="note">With two members, one failure stops decisions. Add a third member.</p>}
      <Facts facts={{ Leader: leader ?? "none", Quorum: `${cluster.Quorum} of ${counted(members, "member")}`, Watchers: Object.keys(topology.Watchers).length, Term: cluster.CurrentTerm }} />
      <List label="Nodes" rows={nodes} keyOf={(each) => each.tag} columns={[
        { title: "Node", cell: (each) => <strong>{each.tag}</strong> },
        { title: "Role", cell: (each) => <Badge text={each.role} isPlain={each.role !== "leader"} /> },
        { title: "Connection", cell: reach },
        { title: "Address", cell: (each) => <a href={studioOf(each.url, link("cluster", {}))} target="_blank" rel="noreferrer">{each.url}</a> },
        { title: "Actions", kind: "actions", cell: (each) => <NodeButtons cluster={cluster} node={each} /> },
      ]} />
    </>
  );
}

function Groups({ cluster }: Props) {
  const answer = useAnswer<{ Databases: GroupInfo[] }>({ path: "databases" }, POLL_MS);
  function cell(database: GroupInfo, tag: string) {
    const role = nodesOf(database).find((each) => each.NodeTag === tag)?.role;
    return role && <Badge text={role.toLowerCase()} isBad={role === "Rehab"} isPlain={role === "Promotable"} />;
  }
  return (
    <Loaded answer={answer}>{({ Databases: rows }) => (
      <List label="Database groups" rows={rows} columns={[
        { title: "Database", cell: (each) => <a href={link("databases/group", { database: each.Name })}>{each.Name}</a> },
        ...Object.keys(cluster.Topology.AllNodes).toSorted().map((tag) => ({ title: `Node ${tag}`, cell: (each: GroupInfo) => cell(each, tag) })),
      ]}><Empty title="The cluster has no databases"><p><a href={link("databases", {})}>Create one</a>.</p></Empty></List>
    )}</Loaded>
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

function RaftLog() {
  const answer = useAnswer<Raft>({ path: pathOf("admin/monitoring/raft", { node: route.value.given.node }) }, POLL_MS);
  return (
    <>
      <div class="bar"><NodeChoice /></div>
      <Loaded answer={answer}>{(raft) => (
        <>
          <Facts facts={{ Role: raft.Role, Term: raft.Term, Committed: count(raft.CommitIndex), Applied: count(raft.AppliedIndex) }} />
          <div class="columns">
            <List label="Latest entries" rows={raft.Entries.toReversed()} columns={[
              { title: "Entry", kind: "number", cell: (each) => each.Index }, { title: "Term", kind: "number", cell: (each) => each.Term },
              { title: "Command", cell: (each) => <>{each.Command} {!each.IsCommitted && <Badge text="not committed" isBad />}</> },
            ]} />
            <List label="Elections" rows={raft.Events.toReversed()} columns={[
              { title: "Time", cell: (each) => <Moment utc={each.Time} /> }, { title: "Event", kind: "wrap", cell: (each) => each.Text },
            ]} />
          </div>
        </>
      )}</Loaded>
    </>
  );
}

export function Cluster() {
  const answer = useTopology(1_000);
  const names = ["Nodes", "Database groups", ...(may("operator") ? ["Supervisor", "Raft log"] : [])];
  const view = chosenTab(names);
  return (
    <>
      <Heading title="Cluster">
        <Action label="Add node" kind="primary" needs="clusterAdmin" done="The node was added." fields={[
          { name: "url", label: "URL", required: true, placeholder: "http://10.0.0.2:8080", hint: "Of a running node that has no databases." },
          { name: "tag", label: "Tag", placeholder: "the next free letter" },
          { name: "watcher", label: "As a watcher", type: "checkbox", hint: "A watcher holds databases and runs tasks, but does not vote." },
        ]} call={({ url, tag, watcher }) => ({ method: "PUT", path: pathOf("admin/cluster/node", { url: url.trim(), tag: tag.trim() || undefined, watcher: watcher || undefined }) })} />
      </Heading>
      <Tabs names={names} />
      {view === "Supervisor" ? <Decisions /> : view === "Raft log" ? <RaftLog /> : (
        <Loaded answer={answer}>{(cluster) => (view === "Nodes" ? <Nodes cluster={cluster} /> : <Groups cluster={cluster} />)}</Loaded>
      )}
    </>
  );
}
