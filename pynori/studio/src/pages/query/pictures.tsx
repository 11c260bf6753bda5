// Draws the results of a query as a bar chart or a line chart.
import { fieldsOf, isTimestamp } from "../../fields";
import { counted, dateOf } from "../../format";
import { isNumber, isObject, type Json, type JsonObject, metadata, valueAt } from "../../json";
import { Empty } from "../../parts/basics";
import { Field } from "../../parts/Field";
import { Chart } from "../../parts/heavy";
import { linkWith, replace, route } from "../../route";

const BARS_MAX = 200;

const numberOf = (value: Json | undefined) => (isNumber(value) ? Number(`${value}`) : null);

const barText = (value: number) =>
  value.toLocaleString("en", Math.abs(value) < 1 ? { maximumSignificantDigits: 3 } : undefined);

/** Draws a horizontal bar for each value, scaled to the largest one. */
export function Bars({ label, bars }: { label: string; bars: { name: string; value: number; text?: string }[] }) {
  const most = Math.max(Number.MIN_VALUE, ...bars.map((bar) => Math.abs(bar.value)));
  return (
    <section class="panel bars" tabIndex={0} aria-label={label}>
      {bars.map(({ name, value, text }) => (
        <>
          <bdi title={name}>{name}</bdi>
          <span>
            <span class={value < 0 ? "negative" : ""} style={{ width: `${(100 * Math.abs(value)) / most}%` }} />
          </span>
          <span class="number">{text ?? barText(value)}</span>
        </>
      ))}
    </section>
  );
}

/**
 * Unpacks the results of a facet or time series query, which hold their rows in an inner list, into one list of rows.
 * Other results are returned as they are.
 */
export function flattened(rows: JsonObject[]): JsonObject[] {
  const innerOf = (row: JsonObject) => {
    const [list, keys] = "Name" in row ? [row.Values, ["Range"]] : [row.Results, ["From", "Timestamp"]];
    const isInner = (item: Json) => isObject(item) && keys.some((key) => key in item);
    const isBare = Object.keys(row).every((name) =>
      [
        "Name",
        "Values",
        "Results",
        "Count",
        "RemainingHits",
        "RemainingTermsCount",
        "RemainingTerms",
        "@metadata",
      ].includes(name),
    );
    return isBare && Array.isArray(list) && list.every(isInner) ? (list as JsonObject[]) : undefined;
  };
  if (!rows.every(innerOf)) return rows;
  // Lists of one value become that value, unless others are longer: a field must have one form in all rows.
  const isWide = (value: Json) => Array.isArray(value) && value.length > 1;
  const hasWideLists = rows.some((row) => innerOf(row)!.some((inner) => Object.values(inner).some(isWide)));
  const single = (value: Json) => (Array.isArray(value) && !hasWideLists ? (value[0] ?? null) : value);
  return rows.flatMap((row) =>
    innerOf(row)!.map((inner) => ({
      ...Object.fromEntries(
        Object.entries(inner)
          .filter(([, value]) => value !== null)
          .map(([name, value]) => [name, single(value)]),
      ),
      ...("Name" in row ? { Facet: row.Name } : { "@metadata": { "@id": metadata(row, "@id") } }),
    })),
  );
}

/** Splits each short list of numbers into numbered fields, since a time series with several values has such lists. */
const spread = (row: JsonObject): JsonObject =>
  Object.fromEntries(
    Object.entries(row).flatMap(([name, value]) =>
      Array.isArray(value) && value.length < 10 && value.every(isNumber)
        ? value.map((figure, index) => [`${name} ${index + 1}`, figure])
        : [[name, value]],
    ),
  );

/** Returns the names of the fields that tell the groups of a query apart. A row may lack a field that has no value. */
function keysOf(results: JsonObject[], keyPositions: number[]): string[] {
  const namesOfRows = results.map((row) => Object.keys(row).filter((name) => name !== "@metadata"));
  const [names] = namesOfRows.toSorted((one, other) => other.length - one.length);
  return keyPositions.flatMap((position) => names[position] ?? []);
}

/**
 * Charts a numeric field (y) by another field (x): as a line if x is a timestamp, and otherwise as bars. The groups of a
 * query are charted by all their keys together, and a key is not their value.
 */
export function ResultChart({ results, keyPositions }: { results: JsonObject[]; keyPositions: number[] }) {
  const rows = flattened(results).map(spread);
  const fields = fieldsOf(rows).filter((field) => !field.path.includes("[]"));
  const having = (type: string) => fields.filter((field) => field.types.has(type)).map((field) => field.path);
  const [numbers, times] = [having("number"), having("timestamp")];
  if (!numbers.length) {
    return (
      <Empty title="A chart needs a number">
        <p>
          For example: <code>from Orders group by Company select Company, count()</code>
        </p>
      </Empty>
    );
  }
  // These are the choices for x. The first is the default, unless it is the only number, which y needs.
  const keys = keysOf(results, keyPositions).filter((key) => fields.some(({ path }) => path === key));
  const allKeys = keys.join(", ");
  const labels = [...(allKeys ? [allKeys] : []), ...times, ...having("string"), ...numbers, "@id"];
  const { given } = route.value;
  const x =
    labels.find((label) => label === given.x) ?? (labels[0] === numbers[0] && numbers.length < 2 ? "@id" : labels[0]);
  const y =
    numbers.find((number) => number === given.y) ??
    numbers.find((number) => number !== x && !keys.includes(number)) ??
    numbers.find((number) => number !== x) ??
    x;
  const at = (row: JsonObject, path: string) => (path === "@id" ? metadata(row, path) : valueAt(row, path));
  const nameOf = (row: JsonObject) => (x === allKeys ? keys : [x]).map((path) => `${at(row, path) ?? null}`).join(", ");
  const points = rows.map((row) => ({ name: nameOf(row), value: numberOf(at(row, y)) }));
  const seriesOf = (row: JsonObject) => JSON.stringify([metadata(row, "@id"), row.Key, row.Facet]);
  const joinsSeries = flattened(results) !== results && new Set(rows.map(seriesOf)).size > 1;
  const valuelessCount = points.filter((point) => point.value === null).length;
  const timed = points
    .map(({ name, value }) => ({ time: isTimestamp(name) ? +dateOf(name) : NaN, value }))
    .filter((point) => !Number.isNaN(point.time))
    .sort((one, other) => one.time - other.time);
  return (
    <>
      <div class="bar">
        <Field label="Value" value={y} options={numbers} onChange={(to) => replace(linkWith({ y: to }))} />
        <Field label="By" value={x} options={[...new Set(labels)]} onChange={(to) => replace(linkWith({ x: to }))} />
        <span class="quiet">
          From the {counted(results.length, "result")} of this page.
          {valuelessCount > 0 && ` Rows without a number in ${y}: ${valuelessCount}.`}
          {!times.includes(x) && points.length > BARS_MAX && ` The first ${BARS_MAX} rows are drawn.`}
          {times.includes(x) &&
            timed.length < points.length &&
            ` Rows without a timestamp: ${points.length - timed.length}.`}
        </span>
      </div>
      {times.includes(x) && joinsSeries && (
        <p class="note warning">
          One line joins several documents, groups or facets. Query only one to see its own line.
        </p>
      )}
      {times.includes(x) ? (
        <div class="box">
          <Chart
            label={`${y} by ${x}`}
            x={timed.map((point) => point.time)}
            series={[{ label: y, values: timed.map((point) => point.value) }]}
            height={260}
            isUtc
          />
        </div>
      ) : (
        <Bars
          label={`${y} by ${x}`}
          bars={points
            .slice(0, BARS_MAX)
            .map(({ name, value }) => ({ name, value: value ?? 0, text: value === null ? "none" : undefined }))}
        />
      )}
    </>
  );
}
