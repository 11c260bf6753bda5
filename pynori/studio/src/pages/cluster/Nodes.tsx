// Lists the nodes of the cluster with their roles and reachability, and has the actions that change the membership.
import { counted, duration, size } from "../../format";
import { Action } from "../../parts/Action";
import { Empty } from "../../parts/basics";
import { Badge, Facts, seconds } from "../../parts/display";
import { List } from "../../parts/List";
import { link } from "../../route";
import { type Database, POLL_MS, pathOf, post, useAnswer } from "../../server";
import { may } from "../../session";
import { Condition } from "../start/state";
import { type GroupInfo, nodesOf } from "./groups";
import { Ring } from "./Ring";
import { addressOf, NodeLink, type Topology } from "./topology";

const NAMES_SHOWN = 8;

interface Node {
  tag: string;
  url: string;
  role: string;
  isDown: boolean;
  isDrained: boolean;
  databases: GroupInfo[];
}

/** A node that does not respond has only its tag. */
type Machine = { Tag: string } & (
  | { Version: string; UptimeSeconds: number; Processors: number; MemoryMaxBytes: number }
  | { Version?: undefined; UptimeSeconds?: undefined }
);

const URL_FIELD = {
  name: "url",
  label: "URL",
  required: true,
  placeholder: "http://10.0.0.2:8080",
  hint: "Of a running node that has no databases.",
};

const namesOf = (databases: GroupInfo[]) =>
  databases
    .slice(0, NAMES_SHOWN)
    .map((database) => database.Name)
    .join(", ") + (databases.length > NAMES_SHOWN ? ` and ${databases.length - NAMES_SHOWN} more` : "");

export const AddNode = () => (
  <Action
    label="Add node"
    kind="primary"
    needs="clusterAdmin"
    done="The node was added."
    fields={[
      URL_FIELD,
      { name: "tag", label: "Tag", placeholder: "the next free letter" },
      {
        name: "watcher",
        label: "As a watcher",
        type: "checkbox",
        hint: "A watcher holds databases and runs tasks, but does not vote.",
      },
    ]}
    call={({ url, tag, watcher }) => ({
      method: "PUT",
      path: pathOf("admin/cluster/node", {
        url: addressOf(url),
        tag: tag.trim().toUpperCase() || undefined,
        watcher: watcher || undefined,
      }),
    })}
  />
);

/** Shows the actions for one node: step down, replace, drain, promote or demote, and remove. */
function Buttons({ node: { tag, url, role, isDown, isDrained, databases } }: { node: Node }) {
  const change = (what: string, more = {}) => post(pathOf(`admin/cluster/${what}`, { nodeTag: tag, ...more }));
  // These databases have no copy on another node.
  const alone = databases.filter((database) => nodesOf(database).length === 1);
  return (
    <>
      {role === "leader" && (
        <Action
          label="Step down"
          needs="operator"
          call={change("reelect")}
          done={`Node ${tag} hands the leadership to another member.`}
        />
      )}
      {isDown && (
        <Action
          label="Replace"
          needs="clusterAdmin"
          title={`Replace node ${tag}, which is lost for good?`}
          fields={[URL_FIELD]}
          call={(values) => change("node/replace", { url: addressOf(values.url) })}
          done={`Node ${tag} is being replaced.`}
        >
          <p>The new node gets copies of its databases and shards, and node {tag} leaves the cluster.</p>
        </Action>
      )}
      {isDrained ? (
        <Action
          key="end"
          label="End drain"
          needs="operator"
          call={change("drain", { value: false })}
          done={`Node ${tag} serves clients again.`}
        />
      ) : (
        !isDown && (
          <Action
            key="drain"
            label="Drain"
            done={`Clients and tasks are moving off node ${tag}.`}
            needs="operator"
            title={`Drain node ${tag} for maintenance?`}
            call={change("drain")}
          >
            <p>
              Its clients, tasks and leadership move to other nodes. It keeps its data.
              {alone.length > 0 && ` It goes on serving ${namesOf(alone)}, which no other node has.`}
            </p>
          </Action>
        )
      )}
      {role === "watcher" ? (
        <Action
          key="promote"
          label="Promote"
          needs="clusterAdmin"
          call={change("promote")}
          done={`Node ${tag} becomes a member.`}
        />
      ) : (
        <Action
          key="demote"
          label="Demote"
          needs="clusterAdmin"
          title={`Make node ${tag} a watcher?`}
          done={`Node ${tag} becomes a watcher.`}
          call={change("demote")}
        >
          <p>It keeps its databases and tasks, but no longer votes and cannot lead.</p>
        </Action>
      )}
      <Action
        label="Remove"
        kind="danger"
        needs="clusterAdmin"
        title={`Remove node ${tag} from the cluster?`}
        done={`Node ${tag} leaves the cluster.`}
        fields={[
          {
            name: "force",
            type: "checkbox",
            label: "Give up what only this node has, and do not wait until its key-value shards have moved",
          },
        ]}
        typeToConfirm={alone.length ? tag : undefined}
        call={({ force }) => ({ ...change("node", { force: force || undefined }), method: "DELETE" })}
      >
        <p>
          The node at {url} keeps its files, but{" "}
          {databases.length ? `no longer serves ${namesOf(databases)}` : "no longer belongs to the cluster"}.
        </p>
        {alone.length > 0 && (
          <p class="error">
            No other node has {namesOf(alone)}. To keep that data available, first add another node to its group.
          </p>
        )}
      </Action>
    </>
  );
}

/** Shows whether the node that serves the Studio reaches another node and, if not, which nodes do. */
function Reach({ cluster, node: { tag } }: { cluster: Topology; node: Node }) {
  const seen = cluster.Status[tag];
  if (!seen) return <Badge text="this node" isPlain />;
  const { RoundTripMs: trip, ReachedBy: others = [] } = seen.Gossip ?? {};
  if (seen.Connected) {
    return (
      <>
        <Badge text="reachable" />
        <small>
          {seen.EntriesBehind
            ? `${counted(seen.EntriesBehind, "cluster change")} behind`
            : trip != null && `round trip ${duration(trip)}`}
        </small>
      </>
    );
  }
  return (
    <>
      <Badge text="unreachable" isBad />
      <small>
        from {cluster.NodeTag}
        {seen.SilentForMs ? ` for ${duration(seen.SilentForMs)}` : ""}
        {others.length > 0 && `; reached by ${others.join(", ")}`}
      </small>
    </>
  );
}

/** Warns if the cluster has no leader, or if one more failure would cost it its majority. */
function Verdict({ cluster: { Leader: leader, Quorum: quorum }, members }: { cluster: Topology; members: Node[] }) {
  const lost = members.filter((member) => member.isDown).map((member) => member.tag);
  const reached = members.length - lost.length;
  if (!leader && reached >= quorum)
    return (
      <p class="note" role="status">
        The cluster has no leader at the moment. A majority is reachable, and is electing one.
      </p>
    );
  if (!leader) {
    return (
      <p class="error" role="alert">
        The cluster has no leader: a majority is {quorum} of its {members.length} members, and this node reaches only{" "}
        {reached}. Changes of nodes, databases, indexes and tasks are refused. Start node {lost.join(" or ")}, or repair
        the network. If they are lost for good, see <code>pynori cluster reform --help</code>.
      </p>
    );
  }
  if (members.length === 2 && !lost.length)
    return <p class="note">With two members, one failure stops decisions. Add a third member.</p>;
  return lost.length && reached === quorum ? (
    <p class="note">One more failure stops decisions. Start node {lost.join(" or ")}.</p>
  ) : null;
}

/** Lists the databases that refuse requests, in the server's words. */
function Outages() {
  const databases = useAnswer<{ Databases: Database[] }>({ path: "databases" }, POLL_MS).value?.Databases ?? [];
  const refusing = databases.filter(({ State, Condition: text }) => text && State !== "degraded");
  return (
    <>
      {refusing.slice(0, NAMES_SHOWN).map((database) => (
        <Condition database={database} />
      ))}
      {refusing.length > NAMES_SHOWN && (
        <p class="error">
          <a href={link("databases", {})}>{counted(refusing.length - NAMES_SHOWN, "more database")}</a> cannot serve all
          requests.
        </p>
      )}
    </>
  );
}

/** Shows the state of the cluster, and its nodes as a table and as a graph. */
export function Nodes({ cluster }: { cluster: Topology }) {
  const { Topology: topology, Status: status, Leader: leader } = cluster;
  const groups =
    useAnswer<{ Databases: GroupInfo[] }>({ path: "databases?shards=true" }, 2 * POLL_MS).value?.Databases ?? [];
  const machines = useAnswer<{ Nodes: Machine[] }>(
    may("operator") ? { path: "admin/monitoring/history?seconds=0" } : undefined,
    2 * POLL_MS,
  ).value?.Nodes;
  const roleOf = (tag: string) =>
    tag === leader
      ? "leader"
      : tag in topology.Members
        ? "member"
        : tag in topology.Watchers
          ? "watcher"
          : "promotable";
  const nodes = Object.entries(topology.AllNodes)
    .toSorted(([one], [other]) => one.localeCompare(other))
    .map(
      ([tag, url]): Node => ({
        tag,
        url,
        role: roleOf(tag),
        isDown: status[tag]?.Connected === false,
        isDrained: cluster.Drained.includes(tag),
        databases: groups.filter((group) => tag in group.NodesTopology.Status),
      }),
    );
  const members = nodes.filter((node) => node.tag in topology.Members);
  function address({ tag, url }: Node) {
    const found = machines?.find((machine) => machine.Tag === tag);
    const told =
      found?.Version !== undefined &&
      `Version ${found.Version}, ${counted(found.Processors, "core")}, ${size(found.MemoryMaxBytes)}, up for ${seconds(found.UptimeSeconds)}`;
    return (
      <>
        <NodeLink tag={tag} url={url} hash={link("cluster", {})}>
          {url}
        </NodeLink>
        <small>{told}</small>
      </>
    );
  }
  if (cluster.CurrentState === "Passive") {
    return (
      <Empty title="This node belongs to no cluster yet">
        <p>Create a database or add a node to start a cluster here, or add this node from the Studio of another one.</p>
      </Empty>
    );
  }
  return (
    <>
      <Verdict cluster={cluster} members={members} />
      <Outages />
      <Facts
        facts={{
          Leader: leader ?? "none",
          Quorum: `${cluster.Quorum} of ${counted(members.length, "member")}`,
          Watchers: Object.keys(topology.Watchers).length,
          Term: cluster.CurrentTerm,
        }}
      />
      <List
        label="Nodes"
        rows={nodes}
        keyOf={(node) => node.tag}
        columns={[
          { title: "Node", cell: (node) => <strong>{node.tag}</strong> },
          {
            title: "Role",
            cell: (node) => (
              <>
                <Badge text={node.role} isPlain={node.role !== "leader"} />{" "}
                {node.isDrained && <Badge text="drained" isBad />}
              </>
            ),
          },
          { title: "Connection", cell: (node) => <Reach cluster={cluster} node={node} /> },
          { title: "Address", cell: address },
          {
            title: "Databases",
            kind: "number",
            cell: (node) => <span title={namesOf(node.databases)}>{node.databases.length}</span>,
          },
          ...(nodes.length > 1 && may("operator")
            ? [{ title: "Actions", kind: "actions" as const, cell: (node: Node) => <Buttons node={node} /> }]
            : []),
        ]}
      />
      {nodes.length > 1 && (
        <Ring
          label={`Cluster: ${nodes.map((node) => `${node.tag} ${node.role}`).join(", ")}`}
          spots={nodes.map(({ tag, role, isDown }) => ({
            key: tag,
            tag,
            kind: isDown ? "down" : role,
            captions: [isDown ? `${role}, unreachable` : role],
          }))}
          edges={nodes.flatMap(({ tag, isDown }) =>
            leader && tag !== leader ? { from: leader, to: tag, isDown } : [],
          )}
        />
      )}
    </>
  );
}
