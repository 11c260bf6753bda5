// Draws nodes on a ring with arrows between them. A list beside the drawing gives the same information as text.

const [WIDTH, HEIGHT, NODE_RADIUS, LINE_HEIGHT] = [460, 320, 23, 14];

/** One shape on the ring, with the lines of text beside it. */
export interface Spot {
  key: string;
  /** A spot without a tag is something outside the cluster, and is drawn as a square. */
  tag?: string;
  captions: string[];
  /** Classes of the style sheet. */
  kind?: string;
}

export interface Edge {
  from: string;
  to: string;
  isDown: boolean;
  text?: string;
}

type Point = { x: number; y: number };

/** Draws an arrow between the centres of two spots, shortened so that it touches neither of them. */
function Arrow({ from, to, edge }: { from: Point; to: Point; edge: Edge }) {
  const length = Math.hypot(to.x - from.x, to.y - from.y);
  const [alongX, alongY] = [(to.x - from.x) / length, (to.y - from.y) / length];
  // `at` gives the point `distance` pixels along the line between the centres and `aside` pixels to its right. Arrows
  // in opposite directions thus run on different sides of that line.
  const at = (distance: number, aside: number) => ({
    x: from.x + alongX * distance - alongY * aside,
    y: from.y + alongY * distance + alongX * aside,
  });
  // The label is a little before the middle, and further aside on a steep arrow, which wide text would cross.
  const [start, end, label] = [
    at(NODE_RADIUS + 3, 5),
    at(length - NODE_RADIUS - 5, 5),
    at(length * 0.42, 18 + 16 * Math.abs(alongY)),
  ];
  return (
    <>
      <line
        x1={start.x}
        y1={start.y}
        x2={end.x}
        y2={end.y}
        class={edge.isDown ? "down" : ""}
        marker-end="url(#arrow)"
      />
      {edge.text && (
        <text x={label.x} y={label.y + 4}>
          {edge.text}
        </text>
      )}
    </>
  );
}

/** Places the spots evenly on an ellipse, clockwise from the top. Two spots are side by side, and one is centred. */
export function Ring({ label, spots, edges }: { label: string; spots: Spot[]; edges: Edge[] }) {
  const isRound = spots.length > 2;
  const height = isRound ? HEIGHT : 124;
  const places = new Map(
    spots.map(({ key }, index) => {
      const angle = (2 * Math.PI * index) / spots.length + (isRound ? -Math.PI / 2 : Math.PI);
      const reach = spots.length > 1 ? 1 : 0;
      return [key, { x: WIDTH / 2 + Math.cos(angle) * 150 * reach, y: height / 2 + Math.sin(angle) * 102 * reach }];
    }),
  );
  function draw({ key, tag, captions, kind }: Spot) {
    const { x, y } = places.get(key)!;
    // Captions are above a spot in the upper half of the drawing, and below any other spot.
    const top = y < height / 2 - 1 ? y - NODE_RADIUS - 7 - (captions.length - 1) * LINE_HEIGHT : y + NODE_RADIUS + 16;
    return (
      <g class={kind}>
        {tag ? (
          <>
            <circle cx={x} cy={y} r={NODE_RADIUS} />
            <text class="tag" x={x} y={y + 6}>
              {tag}
            </text>
          </>
        ) : (
          <rect x={x - 17} y={y - 17} width="34" height="34" rx="5" />
        )}
        {captions.map((caption, line) => (
          <text x={x} y={top + line * LINE_HEIGHT}>
            {caption}
          </text>
        ))}
      </g>
    );
  }
  return (
    <div class="box">
      <svg
        class="graph"
        viewBox={`0 0 ${WIDTH} ${spots.length === 3 ? height - 44 : height}`}
        role="img"
        aria-label={label}
      >
        <marker id="arrow" viewBox="0 0 8 8" refX="6" refY="4" markerWidth="5" markerHeight="5" orient="auto">
          <path d="M0 0 8 4 0 8z" />
        </marker>
        {edges.map(
          (edge) =>
            places.has(edge.from) &&
            places.has(edge.to) && <Arrow from={places.get(edge.from)!} to={places.get(edge.to)!} edge={edge} />,
        )}
        {spots.map(draw)}
      </svg>
    </div>
  );
}
