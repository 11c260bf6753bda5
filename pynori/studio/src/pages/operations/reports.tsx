// What the nodes are busy with: running queries, the cost of indexes, threads, and the disk.
import { count, duration, shortIndexName, size } from "../../format";
import { Action } from "../../parts/Action";
import { Empty } from "../../parts/basics";
import { Badge, Loaded, numberColumn, seconds } from "../../parts/display";
import { List } from "../../parts/List";
import { link, route } from "../../route";
import { databasePath, POLL_MS, pathOf, post, useAnswer } from "../../server";
import { NodeChoice } from "../cluster/topology";

/** Requests a monitoring report of the node that the URL names, or of this node. */
export const useReport = <Value,>(name: string, everyMs?: number) =>
  useAnswer<Value>({ path: pathOf(`admin/monitoring/${name}`, { node: route.value.given.node }) }, everyMs);

/** Lists the queries that are running on all nodes, the longest first, and lets the user cancel them. */
export function RunningQueries({ database }: { database?: string }) {
  type Query = { Database: string; Id: number; Index: string; DurationMs: number; IsStreaming: boolean; Query: string };
  const answer = useAnswer<{ Nodes: { Tag: string; Error?: string | null; Queries?: Query[] }[] }>(
    { path: database ? databasePath(database, "admin/queries") : "admin/monitoring/queries" },
    1_000,
  );
  const cancel = (query: Query & { node: string }) =>
    post(
      databasePath(query.Database, "admin/queries/cancel", { node: query.node, indexName: query.Index, id: query.Id }),
    );
  return (
    <Loaded answer={answer}>
      {({ Nodes: nodes }) => (
        <>
          {nodes.map((node) => node.Error && <p class="error">{node.Error}</p>)}
          <List
            label="Running queries"
            keyOf={(query) => `${query.node} ${query.Database} ${query.Id}`}
            rows={nodes
              .flatMap(({ Tag: node, Queries: own = [] }) => own.map((query) => ({ node, ...query })))
              .toSorted((one, other) => other.DurationMs - one.DurationMs)}
            columns={[
              {
                title: "Query",
                kind: "wrap",
                cell: (query) => (
                  <>
                    <code>{query.Query}</code>
                    <small>
                      {query.Database} · {shortIndexName(query.Index)}
                      {query.IsStreaming && " · streaming"}
                    </small>
                  </>
                ),
              },
              { title: "Node", cell: (query) => query.node },
              numberColumn("Running for", "DurationMs", duration),
              {
                title: "Actions",
                kind: "actions",
                cell: (query) => (
                  <Action<{ WasRunning: boolean }>
                    label="Cancel"
                    kind="danger"
                    call={cancel(query)}
                    done="The query was cancelled."
                    check={(told) => !told.WasRunning && "The query had already ended."}
                  />
                ),
              },
            ]}
          >
            <Empty title="No query is running">
              <p>Those that took long are under Slow queries.</p>
            </Empty>
          </List>
        </>
      )}
    </Loaded>
  );
}

/** Shows what the recent batches of each index have cost on one node. */
export function Indexing() {
  type Index = Record<"Database" | "Name", string> &
    Record<"Errors" | "Documents" | "DurationMs" | "MsPerDocument" | "LongestBatchMs" | "LagSeconds", number> & {
      IsStale: boolean;
    };
  return (
    <>
      <div class="bar filters">
        <NodeChoice />
        <span class="quiet">The recent batches of each index, the most expensive first.</span>
      </div>
      <Loaded answer={useReport<{ Indexes: Index[] }>("indexes", POLL_MS)}>
        {({ Indexes: indexes }) => (
          <List
            label="Cost of indexes"
            rows={indexes}
            columns={[
              {
                title: "Index",
                kind: "wrap",
                cell: (index) => (
                  <>
                    <a href={link("databases/indexes", { database: index.Database, name: index.Name })}>{index.Name}</a>
                    <small>{index.Database}</small>
                  </>
                ),
              },
              {
                title: "State",
                cell: (index) =>
                  index.IsStale ? (
                    <Badge text={`${seconds(index.LagSeconds)} behind`} isBad />
                  ) : (
                    <Badge text="up to date" />
                  ),
              },
              numberColumn("Time", "DurationMs", duration),
              numberColumn("Documents", "Documents", count),
              numberColumn("Per document", "MsPerDocument", (ms) => `${count(Math.round(ms * 1_000))} µs`),
              numberColumn("Longest batch", "LongestBatchMs", duration),
              numberColumn("Errors", "Errors", count),
            ]}
          >
            <Empty title="No loaded database of this node has an index">
              <p>A query creates one when it needs it.</p>
            </Empty>
          </List>
        )}
      </Loaded>
    </>
  );
}

/** Lists the threads of one node with their CPU time and stacks. */
export function Threads() {
  type Thread = { Id: number; Name: string; State: string; CpuSeconds: number; Stack: string[] };
  return (
    <>
      <div class="bar filters">
        <NodeChoice />
        <span class="quiet">Threads of the engine have no stack.</span>
      </div>
      <Loaded answer={useReport<{ Threads: Thread[] }>("threads", POLL_MS)}>
        {({ Threads: threads }) => (
          <List
            label="Threads"
            rows={threads}
            keyOf={(thread) => thread.Id}
            columns={[
              {
                title: "Thread",
                sort: (thread) => thread.Name,
                cell: (thread) => (
                  <>
                    {thread.Name}
                    <small>{thread.Id}</small>
                  </>
                ),
              },
              { title: "State", cell: (thread) => thread.State },
              numberColumn("CPU time", "CpuSeconds", seconds),
              {
                title: "Stack",
                kind: "wrap",
                cell: ({ Stack: stack }) =>
                  stack.length > 0 && (
                    <details>
                      <summary>{stack.at(-1)!.replace(/.*\//, "")}</summary>
                      <pre>{stack.toReversed().join("\n")}</pre>
                    </details>
                  ),
              },
            ]}
          />
        )}
      </Loaded>
    </>
  );
}

/** Shows the latency of one node's disk operations, and the storage statistics of its loaded databases. */
export function Storage() {
  type Times = Record<"Count" | "MeanMs" | "P50Ms" | "P99Ms", number>;
  type Usage = { Name: string } & Record<
    "SizeBytes" | "Commits" | "Syncs" | "JournalBytes" | "Checkpoints" | "QueuedTransactions",
    number
  >;
  const titles: Record<string, string> = { LargeSync: "Sync of a large write" };
  const answer = useReport<{ Times: Record<string, Times>; Databases: Usage[] }>("storage", POLL_MS);
  return (
    <>
      <div class="bar">
        <NodeChoice />
      </div>
      <Loaded answer={answer}>
        {({ Times: times, Databases: databases }) => (
          <>
            <List
              label="Disk operations"
              rows={Object.entries(times).map(([name, latency]) => ({ name, ...latency }))}
              columns={[
                { title: "Disk operation", cell: (operation) => titles[operation.name] ?? operation.name },
                numberColumn("Count", "Count", count),
                numberColumn("Mean", "MeanMs", duration),
                numberColumn("Median", "P50Ms", duration),
                numberColumn("99th percentile", "P99Ms", duration),
              ]}
            />
            <List
              label="Storage of the loaded databases"
              rows={databases}
              columns={[
                {
                  title: "Database",
                  sort: (usage) => usage.Name,
                  cell: (usage) => (
                    <a href={link("databases/activity", { database: usage.Name, view: "Storage" })}>{usage.Name}</a>
                  ),
                },
                numberColumn("Size", "SizeBytes", size),
                numberColumn("Commits", "Commits", count),
                numberColumn("Syncs", "Syncs", count),
                numberColumn("Written to journals", "JournalBytes", size),
                numberColumn("Checkpoints", "Checkpoints", count),
                numberColumn("Queued", "QueuedTransactions", count),
              ]}
            >
              <Empty title="No database is loaded on this node" />
            </List>
          </>
        )}
      </Loaded>
    </>
  );
}
