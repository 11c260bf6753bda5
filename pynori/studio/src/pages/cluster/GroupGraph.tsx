// The nodes of a database on a ring, with an arrow for each replication link. The lists beside it say the same in words.
import { count } from "../../format";
import type { Instance, Link } from "../operations/shared";
import type { GroupNode } from "./groups";

const [WIDTH, HEIGHT, NODE_RADIUS, NAME_LENGTH_MAX] = [440, 300, 23, 18];

type Point = { x: number; y: number };

function Arrow({ from, to, link }: { from: Point; to: Point; link: Link }) {
  const length = Math.hypot(to.x - from.x, to.y - from.y);
  const [alongX, alongY] = [(to.x - from.x) / length, (to.y - from.y) / length];
  // Each direction runs on its own side of the line between the centres.
  const at = (distance: number, aside: number) => ({ x: from.x + alongX * distance - alongY * aside, y: from.y + alongY * distance + alongX * aside });
  const [start, end, label] = [at(NODE_RADIUS + 3, 5), at(length - NODE_RADIUS - 5, 5), at(length * 0.42, 18 + 16 * Math.abs(alongY))];
  return (
    <>
      <line x1={start.x} y1={start.y} x2={end.x} y2={end.y} class={link.IsConnected ? "" : "down"} marker-end="url(#arrow)" />
      {link.LagEtags > 0 && <text x={label.x} y={label.y + 4}>{count(link.LagEtags)} behind</text>}
    </>
  );
}

export function GroupGraph({ nodes, instances, isDown }: { nodes: GroupNode[]; instances: Instance[]; isDown: (tag: string) => boolean }) {
  const links = instances.flatMap(({ Tag: from, Links: own = [] }) => own.map((link) => ({ from, link })));
  const keyOf = (link: Link) => (link.IsInternal ? link.To : `task ${link.To}`);
  const outside = [...new Set(links.filter((each) => !each.link.IsInternal).map((each) => each.link.To))];
  const ring = nodes.toSorted((one, other) => one.NodeTag.localeCompare(other.NodeTag));
  const keys = [...ring.map((each) => each.NodeTag), ...outside.map((each) => `task ${each}`)];
  const height = keys.length > 2 ? HEIGHT : 110;
  const places = new Map(keys.map((key, index) => {
    const angle = (2 * Math.PI * index) / keys.length + (keys.length > 2 ? -Math.PI / 2 : Math.PI);
    const reach = keys.length > 1 ? 1 : 0;
    return [key, { x: WIDTH / 2 + Math.cos(angle) * 150 * reach, y: height / 2 + Math.sin(angle) * 102 * reach }];
  }));
  const caption = ({ x, y }: Point, text: string) => <text x={x} y={y < height / 2 - 1 ? y - NODE_RADIUS - 7 : y + NODE_RADIUS + 16}>{text}</text>;
  return (
    <svg class="graph" viewBox={`0 0 ${WIDTH} ${height}`} role="img" aria-label={`Group: ${nodes.map((each) => `${each.NodeTag} ${each.role.toLowerCase()}`).join(", ")}`}>
      <marker id="arrow" viewBox="0 0 8 8" refX="6" refY="4" markerWidth="5" markerHeight="5" orient="auto"><path d="M0 0 8 4 0 8z" /></marker>
      {links.map(({ from, link }) => places.has(from) && places.has(keyOf(link)) && <Arrow from={places.get(from)!} to={places.get(keyOf(link))!} link={link} />)}
      {ring.map(({ NodeTag: tag, role }) => {
        const place = places.get(tag)!;
        return (
          <g class={isDown(tag) ? `${role} down` : role}>
            <circle cx={place.x} cy={place.y} r={NODE_RADIUS} />
            <text class="tag" x={place.x} y={place.y + 6}>{tag}</text>
            {caption(place, `${role.toLowerCase()}${isDown(tag) ? ", unreachable" : ""}`)}
          </g>
        );
      })}
      {outside.map((name) => {
        const place = places.get(`task ${name}`)!;
        const short = name.replace(/^External Replication to /, "");
        return <g><rect x={place.x - 17} y={place.y - 17} width="34" height="34" rx="5" />{caption(place, short.length > NAME_LENGTH_MAX ? `${short.slice(0, NAME_LENGTH_MAX)}…` : short)}</g>;
      })}
    </svg>
  );
}
