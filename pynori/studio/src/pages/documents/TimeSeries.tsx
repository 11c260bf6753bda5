// The time series of a document as charts. A long range is drawn from averages.
import { count, dateOf, duration, exactLocalTime, quoted, toLocalInput } from "../../format";
import { type JsonObject, member, metadata } from "../../json";
import { Action } from "../../parts/Action";
import { Empty, Pending } from "../../parts/basics";
import { Field, type Values } from "../../parts/Field";
import { Chart } from "../../parts/heavy";
import { List } from "../../parts/List";
import { go, linkWith, replace, route } from "../../route";
import { databasePath, useAnswer } from "../../server";
import type { TabProps } from "./Document";

const POINTS_MAX = 2_000;
const ENTRIES_SHOWN = 100;

interface Series {
  Name: string;
  NumberOfEntries: number;
  StartDate: string;
  EndDate: string;
}

interface Entry {
  Timestamp: string;
  Tag: string | null;
  /** Infinities come as strings. */
  Values: (number | string)[];
}

/** Converts the value of a datetime-local input to a timestamp in UTC, or to undefined if it is empty or invalid. */
const utcOf = (local?: string) =>
  local && !Number.isNaN(Date.parse(local)) ? new Date(local).toISOString() : undefined;

/** Shows a timestamp with its fraction of a second, since entries may be less than a second apart. */
const Timestamp = ({ utc }: { utc: string }) => (
  <time dateTime={utc} title={utc}>
    {exactLocalTime(utc)}
  </time>
);

/** A query of one time series of the document. `select` may use $from and $to. */
function queryCall({ database, id, stored }: TabProps, series: Series, select: string, [from, to]: string[]) {
  const Query = `from ${quoted(metadata(stored!.head, "@collection") || "@empty")} where id() = $id
    select timeseries(from ${quoted(series.Name)} between $from and $to ${select})`;
  return {
    path: databasePath(database, "queries", { addTimeSeriesNames: true }),
    body: { Query, QueryParameters: { id, from, to } },
  };
}

/**
 * Draws one series over the range in the URL, and lists the first entries. A range with more than POINTS_MAX entries is
 * drawn from averages over intervals of `seconds`.
 */
function Plot({ series, ...props }: TabProps & { series: Series }) {
  const { database, id } = props;
  // This query of the first entry serves only to get the names of the values, which come in its metadata.
  const named = useAnswer<{ Results: JsonObject[] }>(queryCall(props, series, "", [series.StartDate, series.StartDate]))
    .value?.Results[0];
  const names = (member(named?.["@metadata"], "@timeseries-named-values") ?? []) as string[];
  const { given } = route.value;
  const [from, to] = [utcOf(given.from) ?? series.StartDate, utcOf(given.to) ?? series.EndDate];
  const answer = useAnswer<{ Entries: Entry[] }>({
    path: databasePath(database, "timeseries", { docId: id, name: series.Name, from, to, pageSize: POINTS_MAX + 1 }),
  });
  const entries = answer.value?.Entries ?? [];
  const isLong = entries.length > POINTS_MAX;
  const seconds = Math.max(1, Math.ceil((+dateOf(to) - +dateOf(from)) / 1_000 / POINTS_MAX));
  const averages = useAnswer<{ Results: { Results: { From: string; Average: number[] }[] }[] }>(
    isLong ? queryCall(props, series, `group by '${seconds} seconds' select avg()`, [from, to]) : undefined,
  );
  const points = isLong
    ? averages.value?.Results[0]?.Results.map((result) => ({ Timestamp: result.From, Values: result.Average }))
    : answer.value?.Entries;
  const width = Math.max(0, ...(points ?? []).map((point) => point.Values.length));
  const lines = Array.from({ length: width }, (_, index) => ({
    label: names[index] ?? `Value ${index + 1}`,
    values: points!.map(({ Values }) => (Number.isFinite(Values[index]) ? Number(Values[index]) : null)),
  }));
  const bound = (name: string) => ({
    type: "datetime-local",
    value: given[name],
    onChange: (value: string) => replace(linkWith({ [name]: value })),
  });
  const deletion = ({ Timestamp: time }: Entry) => (
    <Action
      label="Delete"
      kind="danger"
      needs="write"
      title={`Delete the entry of ${series.Name} at ${time}?`}
      call={{
        path: databasePath(database, "timeseries", { docId: id }),
        body: { Name: series.Name, Deletes: [{ From: time, To: time }] },
      }}
      done="The entry is deleted."
    />
  );
  return (
    <>
      <div class="box">
        <div class="bar range">
          <h2 class="grow">
            {series.Name} {isLong && <span class="badge plain">averages of {duration(seconds * 1_000)}</span>}
          </h2>
          {(given.from || given.to) && (
            <a class="button" href={linkWith({ from: "", to: "" })}>
              Whole series
            </a>
          )}
          <Field label="From" {...bound("from")} />
          <Field label="To" {...bound("to")} />
        </div>
        {!points ? (
          <Pending answer={isLong ? averages : answer} />
        ) : !points.length ? (
          <p class="quiet">There are no entries in this range.</p>
        ) : (
          <Chart
            label={`Chart of ${series.Name}`}
            x={points.map((point) => +dateOf(point.Timestamp))}
            series={lines}
            height={240}
            fromZero={false}
            onZoom={(first, last) => go(linkWith({ from: toLocalInput(first), to: toLocalInput(last + 1_000) }))}
          />
        )}
      </div>
      {entries.length > ENTRIES_SHOWN && <p class="quiet">The first {ENTRIES_SHOWN} entries of the range:</p>}
      {entries.length > 0 && (
        <List
          label="Entries"
          rows={entries.slice(0, ENTRIES_SHOWN)}
          keyOf={(entry) => entry.Timestamp}
          columns={[
            { title: "Timestamp", cell: (entry) => <Timestamp utc={entry.Timestamp} /> },
            { title: names.join(", ") || "Values", cell: (entry) => entry.Values.join(", ") },
            { title: "Tag", cell: (entry) => entry.Tag },
            { title: "Action", kind: "actions", cell: deletion },
          ]}
        />
      )}
    </>
  );
}

export function TimeSeries(props: TabProps) {
  const { database, id } = props;
  const answer = useAnswer<{ TimeSeries: Series[] }>({
    path: databasePath(database, "timeseries/stats", { docId: id }),
  });
  const all = answer.value?.TimeSeries;
  if (!all) return <Pending answer={answer} />;
  const chosen: Series | undefined = all.find((series) => series.Name === route.value.given.name) ?? all[0];
  const path = databasePath(database, "timeseries", { docId: id });
  function append({ name, time, values, tag }: Values) {
    const Values = values.trim().split(/\s+/).map(Number);
    if (!values.trim() || !Values.every(Number.isFinite))
      throw new Error(`The values must be numbers with spaces between them, such as 21.5 60; got ${values}.`);
    const entries = [{ Timestamp: utcOf(time) ?? new Date().toISOString(), Values, Tag: tag || undefined }];
    return { path, body: { Name: name, [/^INC:/i.test(name) ? "Increments" : "Appends"]: entries } };
  }
  const deletion = ({ Name, NumberOfEntries }: Series) => (
    <Action
      label="Delete"
      kind="danger"
      needs="write"
      title={`Delete the time series ${Name} of ${id}?`}
      call={{ path, body: { Name, Deletes: [{ From: null, To: null }] } }}
      done={`The time series ${Name} is deleted.`}
    >
      <p>
        Entries that are deleted: {count(NumberOfEntries)}, and any that were added since this page was loaded. Its
        rollups are updated when their policy next runs, and keep the periods that have begun to expire.
      </p>
    </Action>
  );
  return (
    <>
      <List
        label="Time series"
        rows={all}
        keyOf={(series) => series.Name}
        columns={[
          {
            title: "Name",
            cell: ({ Name }) => (
              <a href={linkWith({ name: Name, from: "", to: "" })} aria-current={Name === chosen.Name}>
                {Name}
              </a>
            ),
          },
          { title: "Entries", kind: "number", cell: (series) => count(series.NumberOfEntries) },
          { title: "First", cell: (series) => <Timestamp utc={series.StartDate} /> },
          { title: "Last", cell: (series) => <Timestamp utc={series.EndDate} /> },
          { title: "Action", kind: "actions", cell: deletion },
        ]}
      >
        <Empty title="This document has no time series" />
      </List>
      <div>
        <Action
          label="Append an entry"
          needs="write"
          submit="Append"
          call={append}
          done="The entry is appended."
          fields={[
            { name: "name", label: "Series", value: chosen?.Name, required: true },
            { name: "values", label: "Values", required: true, hint: "Numbers with spaces between them." },
            {
              name: "time",
              label: "Timestamp",
              type: "datetime-local",
              hint: "In local time; the default is now. An entry with the same timestamp is replaced. In an incremental series (INC:), the values are added to it.",
            },
            { name: "tag", label: "Tag" },
          ]}
        />
      </div>
      {chosen && <Plot {...props} series={chosen} />}
    </>
  );
}
