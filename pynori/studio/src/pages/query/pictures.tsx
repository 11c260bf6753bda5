// Results as a chart and as a map.
import { fieldsOf } from "../../fields";
import { counted, dateOf } from "../../format";
import { type Json, type JsonObject, isNumber, isObject, member, metadata, spell, valueAt } from "../../json";
import { Field } from "../../parts/actions";
import { Empty, documentLink } from "../../parts/basics";
import { Chart } from "../../parts/heavy";
import { linkWith, replace, route } from "../../route";

const BARS_MAX = 200;
const MAP = { width: 1_010, height: 320, margin: 30 };
const GRID_STEPS = [0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 45];

const numberOf = (value: Json | undefined) => (isNumber(value) ? Number(`${value}`) : null);

export function Bars({ label, bars }: { label: string; bars: { name: string; value: number; text?: string }[] }) {
  const most = Math.max(Number.MIN_VALUE, ...bars.map((each) => Math.abs(each.value)));
  return (
    <section class="panel bars" tabIndex={0} aria-label={label}>
      {bars.map(({ name, value, text }) => (
        <>
          <bdi title={name}>{name}</bdi>
          <span><span class={value < 0 ? "negative" : ""} style={{ width: `${(100 * Math.abs(value)) / most}%` }} /></span>
          <span class="number">{text ?? value.toLocaleString("en")}</span>
        </>
      ))}
    </section>
  );
}

/** The rows of a facet or of a time series are within its result. */
function flattened(rows: JsonObject[]): JsonObject[] {
  const inner = rows.flatMap((row) => member(row, "Values") ?? member(row, "Results") ?? null);
  if (!inner.every(isObject)) return rows;
  const first = (value: Json) => (Array.isArray(value) ? value[0] ?? null : value);
  return inner.map((row) => Object.fromEntries(Object.entries(row).map(([name, value]) => [name, first(value)])));
}

export function ResultChart({ results }: { results: JsonObject[] }) {
  const rows = flattened(results);
  const fields = fieldsOf(rows).filter((each) => !each.path.includes("[]"));
  const having = (type: string) => fields.filter((each) => each.types.has(type)).map((each) => each.path);
  const [numbers, times] = [having("number"), having("timestamp")];
  if (!numbers.length) {
    return <Empty title="A chart needs a number"><p>For example: <code>from Orders group by Company select Company, count()</code></p></Empty>;
  }
  const labels = [...times, ...having("string"), ...numbers, "@id"];
  const { given } = route.value;
  const x = labels.find((each) => each === given.x) ?? (labels[0] === numbers[0] && numbers.length < 2 ? "@id" : labels[0]);
  const y = numbers.find((each) => each === given.y) ?? numbers.find((each) => each !== x) ?? x;
  const at = (row: JsonObject, path: string) => (path === "@id" ? metadata(row, path) : member(row, path) ?? valueAt(row, path));
  const points = rows.map((row) => ({ name: `${at(row, x) ?? null}`, value: numberOf(at(row, y)) }));
  const timed = points.map(({ name, value }) => ({ time: +dateOf(name), value })).filter((each) => !Number.isNaN(each.time)).sort((one, other) => one.time - other.time);
  return (
    <>
      <div class="bar">
        <Field label="Value" value={y} options={numbers} onChange={(to) => replace(linkWith({ y: to }))} />
        <Field label="By" value={x} options={[...new Set(labels)]} onChange={(to) => replace(linkWith({ x: to }))} />
        {!times.includes(x) && points.length > BARS_MAX && <span class="quiet">The first {BARS_MAX} rows</span>}
      </div>
      {times.includes(x) ? (
        <div class="box"><Chart label={`${y} by ${x}`} x={timed.map((each) => each.time)} series={[{ label: y, values: timed.map((each) => each.value) }]} height={260} /></div>
      ) : <Bars label={`${y} by ${x}`} bars={points.slice(0, BARS_MAX).map(({ name, value }) => ({ name, value: value ?? 0, text: value === null ? "none" : undefined }))} />}
    </>
  );
}

/** The first object within a value that has a latitude and a longitude. */
function locationOf(value: Json): [latitude: number, longitude: number] | undefined {
  if (!isObject(value)) return undefined;
  const named = (name: RegExp) => numberOf(Object.entries(value).find(([each]) => name.test(each))?.[1]);
  const [latitude, longitude] = [named(/^lat(itude)?$/i), named(/^(lon|lng|long|longitude)$/i)];
  if (latitude !== null && longitude !== null && Math.abs(latitude) <= 90 && Math.abs(longitude) <= 180) return [latitude, longitude];
  return Object.values(value).map(locationOf).find(Boolean);
}

/** Points on a grid of degrees. There is no background, because its tiles would come from another host. */
export function ResultMap({ results }: { results: JsonObject[] }) {
  const points = results.flatMap((row) => [locationOf(row)].flatMap((at) => (at ? [{ at, id: metadata(row, "@id"), row }] : [])));
  if (!points.length) return <Empty title="No result has a location"><p>The map shows objects with a Latitude and a Longitude.</p></Empty>;
  const [[south, north], [west, east]] = [0, 1].map((axis) => [Math.min, Math.max].map((pick) => pick(...points.map(({ at }) => at[axis]))));
  const narrowing = Math.max(0.2, Math.cos(((south + north) * Math.PI) / 360));
  const scale = Math.min((MAP.height - 2 * MAP.margin) / Math.max(north - south, 0.01), (MAP.width - 2 * MAP.margin) / narrowing / Math.max(east - west, 0.01));
  const xOf = (longitude: number) => MAP.width / 2 + (longitude - (west + east) / 2) * scale * narrowing;
  const yOf = (latitude: number) => MAP.height / 2 - (latitude - (south + north) / 2) * scale;
  const step = GRID_STEPS.find((each) => each * scale * narrowing > 60) ?? 90;
  const lines = (middle: number, limit: number) =>
    Array.from({ length: 21 }, (_, index) => Number(((Math.round(middle / step) + index - 10) * step).toFixed(3))).filter((each) => Math.abs(each) <= limit);
  return (
    <section class="panel map" tabIndex={0} aria-label={`Map of ${counted(points.length, "location")}`}>
      <svg viewBox={`0 0 ${MAP.width} ${MAP.height}`}>
        {lines((south + north) / 2, 90).map((each) => <><path d={`M0 ${yOf(each)}H${MAP.width}`} /><text x={4} y={yOf(each) - 4}>{Math.abs(each)}° {each < 0 ? "S" : "N"}</text></>)}
        {lines((west + east) / 2, 180).map((each) => <><path d={`M${xOf(each)} 0V${MAP.height}`} /><text x={xOf(each) + 4} y={MAP.height - 5}>{Math.abs(each)}° {each < 0 ? "W" : "E"}</text></>)}
        {points.map(({ at, id, row }) => {
          const dot = <circle cx={xOf(at[1])} cy={yOf(at[0])} r={5}><title>{`${id || spell(row).slice(0, 80)} (${at.join(", ")})`}</title></circle>;
          return id ? <a href={documentLink(id)} aria-label={id}>{dot}</a> : dot;
        })}
      </svg>
    </section>
  );
}
