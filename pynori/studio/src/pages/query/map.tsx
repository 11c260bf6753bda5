// Results as points on a map. The countries come with the Studio (Natural Earth), so no tile is fetched from elsewhere.
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import world from "world-atlas/countries-110m.json";
import { count, counted } from "../../format";
import { isNumber, isObject, type Json, type JsonObject, metadata, stringify } from "../../json";
import { documentLink, Empty } from "../../parts/basics";

const POINTS_MAX = 10_000;
const MARGIN = 30; // pixels
const SCALE_MIN = 0.8; // pixels for a degree
const SCALE_MAX = 2_000_000;
const LAND_SCALE_MAX = 400; // closer than that, the outlines are too coarse
const GRID_STEPS = [0.0001, 0.0005, 0.002, 0.01, 0.05, 0.2, 1, 2, 5, 10, 30];
const POINT = /^\s*POINT\s*\(\s*(\S+)\s+([^\s)]+)/i;

type Location = [longitude: number, latitude: number];

/** Returns the locations within a value: each latitude beside a longitude, and each point in GeoJSON or WKT. */
function locationsOf(value: Json): Location[] {
  let pair: (Json | undefined)[] = typeof value === "string" ? (POINT.exec(value)?.slice(1) ?? []) : [];
  if (isObject(value)) {
    const named = (name: RegExp) => Object.entries(value).find(([key]) => name.test(key))?.[1];
    pair =
      value.type === "Point" && Array.isArray(value.coordinates)
        ? value.coordinates
        : [named(/^(lon|lng|long|longitude)$/i), named(/^lat(itude)?$/i)];
  }
  const [longitude, latitude] = [0, 1].map((index) =>
    isNumber(pair[index]) || (pair[index] && typeof pair[index] === "string") ? Number(`${pair[index]}`) : NaN,
  );
  const own: Location[] = Math.abs(latitude) <= 90 && Math.abs(longitude) <= 180 ? [[longitude, latitude]] : [];
  if (!isObject(value) && !Array.isArray(value)) return own;
  const inner = Object.entries(value).filter(([name]) => name !== "@metadata");
  return [...own, ...inner.flatMap(([, item]) => locationsOf(item))];
}

/**
 * The countries as one SVG path, in degrees. In TopoJSON, each point of an arc is an offset from the point before it.
 * A ring is a list of indexes of arcs, where a negative index means the arc `~index` in reverse.
 */
function land(): string {
  const { scale, translate } = world.transform;
  const arcs = world.arcs.map((arc) => {
    let x = 0;
    let y = 0;
    return arc.map(([stepX, stepY]) => {
      x += stepX;
      y += stepY;
      return [x * scale[0] + translate[0], y * scale[1] + translate[1]];
    });
  });
  const rings = world.objects.countries.geometries.flatMap(
    (country) => (country.type === "Polygon" ? country.arcs : country.arcs.flat()) as number[][],
  );
  return rings
    .map((ring) => {
      const points = ring.flatMap((index) => (index < 0 ? arcs[~index].toReversed() : arcs[index]));
      let [longitude] = points[0];
      const corners = points.map(([x, y]) => {
        // A ring that crosses 180° continues beyond it, instead of jumping to the other edge of the map.
        longitude = x + 360 * Math.round((longitude - x) / 360);
        return `${longitude.toFixed(2)} ${y.toFixed(2)}`;
      });
      return `M${corners.join(" ")}Z`;
    })
    .join("");
}

/** The longitude and latitude at the centre, and the pixels for a degree of latitude. */
interface View {
  x: number;
  y: number;
  scale: number;
}

/** Draws the points over the countries and a grid. The view fits all points until the user pans or zooms. */
function Points({ points }: { points: { at: Location; row: JsonObject }[] }) {
  const svg = useRef<SVGSVGElement>(null);
  const [[width, height], setSize] = useState([0, 0]);
  const [moved, setView] = useState<View>(); // undefined until the user pans or zooms
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([{ contentRect }]) => setSize([contentRect.width, contentRect.height]));
    observer.observe(svg.current!.parentElement!);
    return () => observer.disconnect();
  }, []);
  const countries = useMemo(land, []);
  // The bounding box of the points.
  const [[west, east], [south, north]] = [0, 1].map((axis) =>
    [Math.min, Math.max].map((pick) => pick(...points.map(({ at }) => at[axis]))),
  );
  // The length of a degree of longitude relative to one of latitude, at the middle latitude of the points.
  const narrowing = Math.max(0.3, Math.cos(((south + north) * Math.PI) / 360));
  const bounded = (scale: number) => Math.min(SCALE_MAX, Math.max(SCALE_MIN, scale));
  // If all points are at one location, the map shows 10 degrees around it.
  const extent = (degrees: number) => (north > south || east > west ? degrees : 10);
  const fit = Math.min(
    (height - 2 * MARGIN) / extent(north - south),
    (width - 2 * MARGIN) / narrowing / extent(east - west),
  );
  const view = moved ?? { x: (west + east) / 2, y: (south + north) / 2, scale: bounded(fit || 0) };
  const across = view.scale * narrowing; // pixels for a degree of longitude
  const xOf = (longitude: number) => width / 2 + (longitude - view.x) * across;
  const yOf = (latitude: number) => height / 2 - (latitude - view.y) * view.scale;
  const pan = (right: number, down: number) =>
    setView({ ...view, x: view.x - right / across, y: view.y + down / view.scale });
  /** Zooms around the point that is `right` and `down` pixels from the centre. That point stays where it is. */
  function zoom(factor: number, right = 0, down = 0) {
    // The centre moves towards the point by this fraction of the distance.
    const share = 1 - view.scale / bounded(view.scale * factor);
    setView({
      x: view.x + (right / across) * share,
      y: view.y - (down / view.scale) * share,
      scale: bounded(view.scale * factor),
    });
  }
  function onWheel(event: WheelEvent) {
    const { left, top } = svg.current!.getBoundingClientRect();
    event.preventDefault();
    zoom(event.deltaY < 0 ? 1.3 : 1 / 1.3, event.clientX - left - width / 2, event.clientY - top - height / 2);
  }
  function onKeyDown(event: KeyboardEvent) {
    const step = { ArrowLeft: [60, 0], ArrowRight: [-60, 0], ArrowUp: [0, 60], ArrowDown: [0, -60] }[event.key];
    if (step) {
      event.preventDefault();
      pan(step[0], step[1]);
    }
  }
  // Use the finest grid whose lines are more than 70 pixels apart.
  const step = GRID_STEPS.find((step) => step * across > 70) ?? 90;
  // The degrees of the grid lines: the one nearest to `middle` and 15 on each side, as far as they are within `limit`.
  const lines = (middle: number, limit: number) =>
    Array.from({ length: 31 }, (_, index) =>
      Number(((Math.round(middle / step) + index - 15) * step).toFixed(4)),
    ).filter((degrees) => Math.abs(degrees) <= limit);
  return (
    <section class="map" tabIndex={0} aria-label={`Map of ${counted(points.length, "location")}`} onKeyDown={onKeyDown}>
      {/* biome-ignore lint/a11y/noSvgWithoutTitle: the section has the label, and a title would show as a tooltip everywhere */}
      <svg
        ref={svg}
        onWheel={onWheel}
        onPointerMove={(event) => event.buttons === 1 && pan(event.movementX, event.movementY)}
      >
        {view.scale <= LAND_SCALE_MAX && (
          <path
            class="land"
            d={countries}
            transform={`translate(${xOf(0)} ${yOf(0)}) scale(${across} ${-view.scale})`}
          />
        )}
        {lines(view.y, 90).map((latitude) => (
          <>
            <path d={`M0 ${yOf(latitude)}H${width}`} />
            <text x={4} y={yOf(latitude) - 4}>
              {Math.abs(latitude)}° {latitude < 0 ? "S" : "N"}
            </text>
          </>
        ))}
        {lines(view.x, 180).map((longitude) => (
          <>
            <path d={`M${xOf(longitude)} 0V${height}`} />
            <text x={xOf(longitude) + 4} y={height - 5}>
              {Math.abs(longitude)}° {longitude < 0 ? "W" : "E"}
            </text>
          </>
        ))}
        {points.map(({ at: [x, y], row }) => {
          const id = metadata(row, "@id");
          const dot = (
            <circle cx={xOf(x)} cy={yOf(y)} r={5}>
              <title>{`${id || stringify(row).slice(0, 80)} (${y}, ${x})`}</title>
            </circle>
          );
          return id ? (
            <a href={documentLink(id)} aria-label={id}>
              {dot}
            </a>
          ) : (
            dot
          );
        })}
      </svg>
      <div class="bar">
        <button type="button" aria-label="Zoom in" onClick={() => zoom(2)}>
          +
        </button>
        <button type="button" aria-label="Zoom out" onClick={() => zoom(0.5)}>
          −
        </button>
        <button type="button" onClick={() => setView(undefined)}>
          Fit
        </button>
      </div>
    </section>
  );
}

/** Shows a map of those results that have a location. */
export function ResultMap({ results }: { results: JsonObject[] }) {
  const points = results.flatMap((row) => locationsOf(row).map((at) => ({ at, row })));
  const unlocatedCount = results.length - new Set(points.map(({ row }) => row)).size;
  return points.length ? (
    <>
      <p class="quiet">
        {counted(points.length, "location")} in the {counted(results.length, "result")} of this page.
        {unlocatedCount > 0 && ` Without a valid location: ${count(unlocatedCount)}.`}
        {points.length > POINTS_MAX && ` The first ${count(POINTS_MAX)} are drawn.`}
      </p>
      <Points points={points.slice(0, POINTS_MAX)} />
    </>
  ) : (
    <Empty title="No result has a location">
      <p>The map shows objects with a Latitude and a Longitude, and points in GeoJSON or WKT.</p>
    </Empty>
  );
}
