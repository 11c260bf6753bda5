// All nodes at a glance, with the key figures of the last hour. Later requests fetch only what is new.
import { useEffect, useMemo, useState } from "preact/hooks";
import { count, dateOf, duration, size } from "../../format";
import { AlertCount } from "../../frame";
import { Heading, Pending } from "../../parts/basics";
import { Badge, seconds } from "../../parts/display";
import { Chart } from "../../parts/heavy";
import { List } from "../../parts/List";
import { link } from "../../route";
import { type Answer, ask, pathOf } from "../../server";

const [SAMPLE_MS, HOUR_MS] = [5_000, 3_600_000];

type Figure =
  | `${"Requests" | "Errors" | "Reads" | "Writes" | "Queries" | "Syncs" | "Indexed"}PerSecond`
  | `${"LatencyP50" | "LatencyP99" | "Sync"}Ms`
  | `${"Index" | "Replication"}LagSeconds`
  | `${"Memory" | "DiskFree"}Bytes`
  | "CpuPercent"
  | "StaleIndexes"
  | "Alerts";

type Sample = Partial<Record<Figure, number | null>> & { Time: string };

interface NodeHistory {
  Tag: string;
  Error?: string | null;
  Role?: string;
  Version?: string;
  UptimeSeconds?: number;
  Samples?: Sample[];
  /** The samples that other nodes have copied, if this one is down or has restarted. */
  KeptSamples?: Sample[];
  Latest?: Sample | null;
  Databases?: {
    Name: string;
    Documents: number;
    WritesPerSecond: number;
    StaleIndexes: number;
    ReplicationLagSeconds: number;
    Conflicts: number;
  }[];
}

/** The nodes with their samples, by tag and then by time. Times are rounded so that all nodes share one axis. */
type History = { nodes: NodeHistory[]; samples: Map<string, Map<number, Sample>> };

const rate = (value: number) => value.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 });
const percent = (value: number) => `${rate(value)} %`;

/** For each chart: its title, the field of a sample that it draws, and the format of its values. */
const CHARTS: [string, Figure, (value: number) => string][] = [
  ["Requests per second", "RequestsPerSecond", rate],
  ["Writes per second", "WritesPerSecond", rate],
  ["Latency, 99th percentile", "LatencyP99Ms", duration],
  ["CPU, of one core", "CpuPercent", percent],
  ["Memory", "MemoryBytes", size],
  ["Errors per second", "ErrorsPerSecond", rate],
  ["Queries per second", "QueriesPerSecond", rate],
  ["Indexed per second", "IndexedPerSecond", rate],
  ["Time of a disk sync", "SyncMs", duration],
  ["Index lag", "IndexLagSeconds", seconds],
  ["Replication lag", "ReplicationLagSeconds", seconds],
  ["Free disk space", "DiskFreeBytes", size],
];

/** Adds newly fetched samples to the earlier ones, and drops those more than an hour older than the newest of all. */
function merged(earlier: History | undefined, nodes: NodeHistory[]): History {
  const roundedTime = (sample: Sample) => Math.round(dateOf(sample.Time).getTime() / SAMPLE_MS) * SAMPLE_MS;
  const timedByTag = nodes.map(({ Tag: tag, Samples: own = [], KeptSamples: kept = [] }) => ({
    tag,
    timed: [
      ...(earlier?.samples.get(tag) ?? []),
      ...[...kept, ...own].map((sample) => [roundedTime(sample), sample] as const),
    ],
  }));
  const newest = Math.max(...timedByTag.map(({ timed }) => Math.max(...timed.map(([time]) => time))));
  const samples = new Map(
    timedByTag.map(({ tag, timed }) => [tag, new Map(timed.filter(([time]) => time > newest - HOUR_MS))]),
  );
  return { nodes, samples };
}

/** Tells when the last sample of a node that is down was taken. */
function Silence({ node, history }: { node: NodeHistory; history: History }) {
  const lastMs = Math.max(...history.samples.get(node.Tag)!.keys());
  return (
    <>
      <Badge text="down or unreachable" isBad />{" "}
      {lastMs > 0 ? `Its curves end at ${new Date(lastMs).toLocaleTimeString()}.` : "No other node has its curves."}
      <small>{node.Error}</small>
    </>
  );
}

/** Polls the samples of all nodes while the page is visible and not paused. */
function useHistory(isPaused: boolean): Answer<History> {
  const [answer, setAnswer] = useState<Answer<History>>({});
  useEffect(() => {
    if (isPaused) return;
    const controller = new AbortController();
    let [timer, askedAt] = [0, -Infinity];
    async function poll() {
      if (!document.hidden || askedAt < 0) {
        const began = performance.now();
        // Ask for the seconds since the last successful request, with two samples of overlap. At first that is an hour.
        const wanted = Math.ceil(Math.min(HOUR_MS, began - askedAt + 2 * SAMPLE_MS) / 1_000);
        const { value, error } = await ask<{ Nodes: NodeHistory[] }>(
          { path: pathOf("admin/monitoring/history", { seconds: wanted }) },
          controller.signal,
        );
        if (controller.signal.aborted) return;
        if (value) askedAt = began;
        setAnswer((last) => ({ error, value: value ? merged(last.value, value.Nodes) : last.value }));
      }
      timer = setTimeout(poll, SAMPLE_MS);
    }
    poll();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [isPaused]);
  return answer;
}

function Charts({ history }: { history: History }) {
  const charts = useMemo(() => {
    const nodes = [...history.samples].toSorted(([one], [other]) => one.localeCompare(other));
    const x = [...new Set(nodes.flatMap(([, samples]) => [...samples.keys()]))].toSorted((one, other) => one - other);
    // Rounding sometimes leaves a time without a sample. The previous sample fills it, so the line has no false gap.
    const isDown = (tag: string) => history.nodes.some((node) => node.Tag === tag && node.Error);
    function at(tag: string, samples: Map<number, Sample>, time: number) {
      const hasEnded = isDown(tag) && !samples.has(time + SAMPLE_MS);
      return samples.get(time) ?? (hasEnded ? undefined : samples.get(time - SAMPLE_MS));
    }
    return x.length < 2
      ? []
      : CHARTS.map(([label, name, format]) => ({
          label,
          x,
          format,
          series: nodes.map(([tag, samples]) => ({
            label: isDown(tag) ? `${tag} (down)` : tag,
            values: x.map((time) => at(tag, samples, time)?.[name] ?? null),
          })),
        }));
  }, [history]);
  if (!charts.length) return <p class="note">The charts appear when the server has run for ten seconds.</p>;
  return (
    <div class="columns">
      {charts.map((chart) => (
        <section key={chart.label} class="box">
          <h2>{chart.label}</h2>
          <Chart {...chart} height={130} />
        </section>
      ))}
    </div>
  );
}

export function Dashboard() {
  const [isPaused, setPaused] = useState(false);
  const answer = useHistory(isPaused);
  const nodes = answer.value?.nodes.toSorted((one, other) => one.Tag.localeCompare(other.Tag)) ?? [];
  const databases = nodes
    .flatMap(({ Tag, Databases: own = [] }) => own.map((database) => ({ Tag, ...database })))
    .toSorted((one, other) => one.Name.localeCompare(other.Name));
  /** Defines a column that shows one figure of each node's latest sample. */
  const latest = (title: string, name: Figure, format: (value: number) => string) => ({
    title,
    kind: "number" as const,
    cell: ({ Latest: sample }: NodeHistory) => (sample?.[name] == null ? "–" : format(sample[name])),
  });
  return (
    <>
      <Heading title="Dashboard" note="The last hour of every node">
        <AlertCount address={link("server", {})} />
        <button type="button" onClick={() => setPaused(!isPaused)}>
          {isPaused ? "Resume" : "Pause"}
        </button>
      </Heading>
      {!answer.value && <Pending answer={answer} />}
      {answer.value && (
        <>
          <List
            label="Nodes"
            rows={nodes}
            columns={[
              { title: "Node", cell: (node) => <strong>{node.Tag}</strong> },
              {
                title: "State",
                kind: "wrap",
                cell: (node) =>
                  node.Error ? (
                    <Silence node={node} history={answer.value!} />
                  ) : (
                    `${node.Role}, up for ${seconds(node.UptimeSeconds!)}, version ${node.Version}`
                  ),
              },
              latest("Requests/s", "RequestsPerSecond", rate),
              latest("Writes/s", "WritesPerSecond", rate),
              latest("CPU", "CpuPercent", percent),
              latest("Memory", "MemoryBytes", size),
              latest("Free disk", "DiskFreeBytes", size),
            ]}
          />
          <Charts history={answer.value} />
          {databases.length > 0 && (
            <List
              label="Loaded databases"
              rows={databases}
              columns={[
                {
                  title: "Database",
                  sort: (database) => database.Name,
                  cell: (database) => (
                    <a href={link("databases/group", { database: database.Name })}>{database.Name}</a>
                  ),
                },
                { title: "Node", sort: (database) => database.Tag, cell: (database) => database.Tag },
                ...(
                  [
                    ["Documents", "Documents", count],
                    ["Writes/s", "WritesPerSecond", rate],
                    ["Stale indexes", "StaleIndexes", count],
                    ["Replication lag", "ReplicationLagSeconds", seconds],
                    ["Conflicts", "Conflicts", count],
                  ] as const
                ).map(([title, name, format]) => ({
                  title,
                  kind: "number" as const,
                  sort: (database: (typeof databases)[0]) => database[name],
                  cell: (database: (typeof databases)[0]) => format(database[name] ?? 0),
                })),
              ]}
            />
          )}
        </>
      )}
    </>
  );
}
