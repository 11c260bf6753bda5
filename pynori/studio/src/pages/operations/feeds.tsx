// The live lists of slow queries, requests and log lines.
import { count, duration, shortIndexName } from "../../format";
import { checkbox } from "../../formValues";
import { type Json, stringify } from "../../json";
import { Action } from "../../parts/Action";
import { Moment } from "../../parts/basics";
import { Argument, Badge, Clock } from "../../parts/display";
import { Field } from "../../parts/Field";
import { link, linkWith, replace, route } from "../../route";
import { databasePath, pathOf, post } from "../../server";
import { nodeTag } from "../../session";
import { Feed, type Page } from "./Feed";

const LEVELS = ["trace", "debug", "info", "warn", "error"];
/** Matches the URLs that an open Studio polls. The list of requests hides them by default. */
const POLLS = /^\/(health|alerts|studio|admin\/monitoring|databases\/[^/]+\/(admin\/requests|collections\/stats))\b/;

const pathOfFeed = (name: string, database?: string) =>
  database ? databasePath(database, `admin/${name}`) : `admin/monitoring/${name}`;

export function SlowQueries({ database }: { database?: string }) {
  type Slow = {
    Time: string;
    Database: string;
    Index?: string;
    Query: string;
    Parameters?: string;
    DurationMs: number;
    Stages: Record<string, number>;
    /** It is unknown for a query that was cancelled, or whose results were counted elsewhere. */
    Results: number | null;
  };
  const path = pathOfFeed("slow-queries", database);
  const stages = (slow: Slow) =>
    Object.entries(slow.Stages)
      .map(([name, ms]) => `${name.toLowerCase()} ${duration(ms)}`)
      .join(", ");
  const parameters = (slow: Slow) => (slow.Parameters && slow.Parameters !== "{}" ? slow.Parameters : undefined);
  return (
    <Feed<Slow>
      label="Slow queries"
      path={path}
      timeOf={(query) => query.Time}
      empty={(page) => `A query appears here when it takes ${duration(page.ThresholdMs!)} or more.`}
      columns={[
        { title: "Time", cell: (query) => <Moment utc={query.Time} /> },
        {
          title: "Query",
          kind: "wrap",
          cell: (query) => (
            <>
              <a
                href={link("databases/query", {
                  database: query.Database,
                  query: query.Query,
                  parameters: parameters(query),
                })}
              >
                <code>{query.Query}</code>
              </a>
              <small>
                {[query.Database, query.Index && shortIndexName(query.Index), parameters(query)]
                  .filter(Boolean)
                  .join(" · ")}
              </small>
            </>
          ),
        },
        {
          title: "Duration",
          kind: "number",
          sort: (query) => query.DurationMs,
          cell: (query) => (
            <>
              {duration(query.DurationMs)}
              <small>{stages(query)}</small>
            </>
          ),
        },
        {
          title: "Results",
          kind: "number",
          sort: (query) => query.Results ?? -1,
          cell: ({ Results }) => (Results === null ? "not known" : count(Results)),
        },
      ]}
    />
  );
}

/** Lists requests as they arrive. The polls of this list itself are always hidden. */
export function Requests({ database }: { database?: string }) {
  type Request = {
    Time: string;
    Method: string;
    Url: string;
    Status: number;
    DurationMs: number;
    Caller?: string;
    Query?: string | null;
  };
  const path = pathOfFeed("requests", database);
  const { polls } = route.value.given;
  function controls(_: unknown, rows: Request[]) {
    const times = rows.map((row) => row.DurationMs);
    return (
      <>
        <Field
          label="Also health checks and monitoring"
          {...checkbox(polls)}
          onChange={(value) => replace(linkWith({ polls: value }))}
        />
        {times.length > 0 && (
          <span class="quiet">
            mean {duration(times.reduce((sum, elapsed) => sum + elapsed) / times.length)}, longest{" "}
            {duration(Math.max(...times))}
          </span>
        )}
      </>
    );
  }
  return (
    <Feed<Request>
      label="Requests"
      path={path}
      timeOf={(request) => request.Time}
      controls={controls}
      empty={() => "Requests are recorded while this page is open."}
      hides={(request) => (polls ? /\/admin\/(monitoring\/)?requests\b/ : POLLS).test(request.Url)}
      columns={[
        { title: "Time", cell: (request) => <Clock utc={request.Time} /> },
        {
          title: "Request",
          kind: "wrap",
          cell: (request) => (
            <>
              <code>
                {request.Method} {request.Url}
              </code>
              {request.Query && <small>{request.Query}</small>}
            </>
          ),
        },
        {
          title: "Status",
          sort: (request) => request.Status,
          cell: (request) => <Badge text={String(request.Status)} isBad={request.Status >= 400} isPlain />,
        },
        {
          title: "Duration",
          kind: "number",
          sort: (request) => request.DurationMs,
          cell: (request) => duration(request.DurationMs),
        },
        { title: "Caller", cell: (request) => request.Caller },
      ]}
    />
  );
}

/** Lists log lines as they are written, and lets the user change the log level of this node. */
export function Logs() {
  type Line = Record<string, Json> & { ts: string; level: string; src: string; msg: string };
  const { node, level } = route.value.given;
  const path = pathOf("admin/monitoring/logs", { level });
  function message({ ts, level: _, src, node: __, msg, ...more }: Line) {
    return (
      <>
        {msg}
        {Object.entries(more).map(([name, value]) => (
          <small>
            <pre>
              {name}: {typeof value === "string" ? value : stringify(value)}
            </pre>
          </small>
        ))}
      </>
    );
  }
  const controls = (page: Page<Line>) => (
    <>
      <Argument name="level" label="Show from" options={LEVELS} otherwise={LEVELS[0]} />
      {(!node || node === nodeTag.value) && (
        <Action
          label={`Log level: ${page.Level}`}
          title={`Log level of node ${nodeTag.value}`}
          submit="Save"
          done="The log level was changed."
          call={({ MinLevel }) => post("admin/logs/configuration", { Logs: { MinLevel } })}
          fields={[
            {
              name: "MinLevel",
              label: "Write lines from",
              value: page.Level,
              options: LEVELS,
              hint: "Until the node restarts.",
            },
          ]}
        />
      )}
    </>
  );
  return (
    <Feed<Line>
      label="Log lines"
      path={path}
      timeOf={(line) => line.ts}
      controls={controls}
      empty={(page) => `The node writes lines from the level ${page.Level}.`}
      columns={[
        { title: "Time", cell: (line) => <Clock utc={line.ts} /> },
        {
          title: "Level",
          cell: (line) => <Badge text={line.level} isBad={!LEVELS.slice(0, 3).includes(line.level)} isPlain />,
        },
        { title: "Source", cell: (line) => line.src },
        { title: "Message", kind: "wrap", cell: message },
      ]}
    />
  );
}
