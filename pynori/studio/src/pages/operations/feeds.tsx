// The live lists of slow queries, requests and log lines.
import { count, duration } from "../../format";
import { type Json, stringify } from "../../json";
import { Action, Field } from "../../parts/actions";
import { Moment } from "../../parts/basics";
import { link, linkWith, replace, route } from "../../route";
import { databasePath, pathOf } from "../../server";
import { nodeTag } from "../../session";
import { Feed, type Page } from "./Feed";
import { Argument, Badge, Clock, checkbox, post } from "./shared";

const LEVELS = ["trace", "debug", "info", "warn", "error"];
/** What an open Studio asks for again and again. */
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
    Results: number;
  };
  const path = pathOfFeed("slow-queries", database);
  const stages = (each: Slow) =>
    Object.entries(each.Stages)
      .map(([name, ms]) => `${name.toLowerCase()} ${duration(ms)}`)
      .join(", ");
  const parameters = (each: Slow) => (each.Parameters && each.Parameters !== "{}" ? each.Parameters : undefined);
  return (
    <Feed<Slow>
      label="Slow queries"
      path={path}
      timeOf={(each) => each.Time}
      empty={(page) => `A query appears here when it takes ${duration(page.ThresholdMs!)} or more.`}
      columns={[
        { title: "Time", cell: (each) => <Moment utc={each.Time} /> },
        {
          title: "Query",
          kind: "wrap",
          cell: (each) => (
            <>
              <a
                href={link("databases/query", {
                  database: each.Database,
                  query: each.Query,
                  parameters: parameters(each),
                })}
              >
                <code>{each.Query}</code>
              </a>
              <small>{[each.Database, each.Index, parameters(each)].filter(Boolean).join(" · ")}</small>
            </>
          ),
        },
        {
          title: "Duration",
          kind: "number",
          sort: (each) => each.DurationMs,
          cell: (each) => (
            <>
              {duration(each.DurationMs)}
              <small>{stages(each)}</small>
            </>
          ),
        },
        { title: "Results", kind: "number", sort: (each) => each.Results, cell: (each) => count(each.Results) },
      ]}
    />
  );
}

export function Requests({ database }: { database?: string }) {
  type Request = {
    Time: string;
    Method: string;
    Url: string;
    Status: number;
    DurationMs: number;
    Caller?: string;
    Query?: string;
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
            mean {duration(times.reduce((sum, each) => sum + each) / times.length)}, longest{" "}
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
      timeOf={(each) => each.Time}
      controls={controls}
      empty={() => "Requests are recorded while this page is open."}
      hides={(each) => (polls ? /\/admin\/(monitoring\/)?requests\b/ : POLLS).test(each.Url)}
      columns={[
        { title: "Time", cell: (each) => <Clock utc={each.Time} /> },
        {
          title: "Request",
          kind: "wrap",
          cell: (each) => (
            <>
              <code>
                {each.Method} {each.Url}
              </code>
              {each.Query && <small>{each.Query}</small>}
            </>
          ),
        },
        {
          title: "Status",
          sort: (each) => each.Status,
          cell: (each) => <Badge text={String(each.Status)} isBad={each.Status >= 400} isPlain />,
        },
        {
          title: "Duration",
          kind: "number",
          sort: (each) => each.DurationMs,
          cell: (each) => duration(each.DurationMs),
        },
        { title: "Caller", cell: (each) => each.Caller },
      ]}
    />
  );
}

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
      timeOf={(each) => each.ts}
      controls={controls}
      empty={(page) => `The node writes lines from the level ${page.Level}.`}
      columns={[
        { title: "Time", cell: (each) => <Clock utc={each.ts} /> },
        {
          title: "Level",
          cell: (each) => <Badge text={each.level} isBad={!LEVELS.slice(0, 3).includes(each.level)} isPlain />,
        },
        { title: "Source", cell: (each) => each.src },
        { title: "Message", kind: "wrap", cell: message },
      ]}
    />
  );
}
