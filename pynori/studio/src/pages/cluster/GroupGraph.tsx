// The nodes of a database with their tasks, and an arrow for each replication link.
import { count, counted } from "../../format";
import type { GroupNode } from "./groups";
import { Ring } from "./Ring";
import type { Instance, Link } from "./topology";

const NAME_LENGTH_MAX = 18;

interface Props {
  nodes: GroupNode[];
  instances: Instance[];
  isDown: (tag: string) => boolean;
  tasksOf: (tag: string) => string[];
}

/** Draws the nodes of the group and the targets of external replication on a ring, with the links between them. */
export function GroupGraph({ nodes, instances, isDown, tasksOf }: Props) {
  const links = instances.flatMap(({ Tag: from, Links: own = [] }) => own.map((link) => ({ from, link })));
  const keyOf = (link: Link) => (link.IsInternal ? link.To : `task ${link.To}`);
  const inside = nodes
    .toSorted((one, other) => one.NodeTag.localeCompare(other.NodeTag))
    .map(({ NodeTag: tag, role }) => ({
      key: tag,
      tag,
      kind: isDown(tag) ? `${role} down` : role,
      captions: [
        `${role.toLowerCase()}${isDown(tag) ? ", unreachable" : ""}`,
        ...(tasksOf(tag).length ? [counted(tasksOf(tag).length, "task")] : []),
      ],
    }));
  const outside = [...new Set(links.filter((link) => !link.link.IsInternal).map((link) => link.link.To))].map(
    (name) => {
      const short = name.replace(/^External Replication to /, "");
      return {
        key: `task ${name}`,
        captions: [short.length > NAME_LENGTH_MAX ? `${short.slice(0, NAME_LENGTH_MAX)}…` : short],
      };
    },
  );
  return (
    <Ring
      label={`Group: ${nodes.map((node) => `${node.NodeTag} ${node.role.toLowerCase()}`).join(", ")}`}
      spots={[...inside, ...outside]}
      edges={links.map(({ from, link }) => ({
        from,
        to: keyOf(link),
        isDown: !link.IsConnected,
        text: link.LagEtags ? `${count(link.LagEtags)} behind` : "",
      }))}
    />
  );
}
