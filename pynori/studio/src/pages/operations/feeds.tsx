// Lists that grow while they are open: slow queries, live requests and log lines, of one node.
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { count, duration } from "../../format";
import { type Json, spell } from "../../json";
import { Action } from "../../parts/actions";
import { Empty, Moment, Pending, download } from "../../parts/basics";
import { List, type ListColumn } from "../../parts/List";
import { link, route } from "../../route";
import { type Answer, ask, databasePath, pathOf } from "../../server";
import { nodeTag } from "../../session";
import { Argument, Badge, Clock, NodeChoice, filtered, post } from "./shared";

const [POLL_MS, KEPT_MAX, SHOWN_MAX] = [1_000, 2_000, 200];
const LEVELS = ["trace", "debug", "info", "warn", "error"];

interface Page<Entry> {
  Cursor: number;
  Missed: number;
  Entries: Entry[];
  ThresholdMs?: number;
  Level?: string;
}

/** The last page, with the entries of all pages, the newest first. */
function useFeed<Entry>(path: string, isPaused: boolean): Answer<Page<Entry>> {
  const [answer, setAnswer] = useState<Answer<Page<Entry>>>({});
  const cursor = useRef<number>();
  useEffect(() => {
    if (isPaused) return;
    const controller = new AbortController();
    let timer = 0;
    async function poll() {
      const after = cursor.current === undefined ? "" : `${path.includes("?") ? "&" : "?"}after=${cursor.current}`;
      const { value, error } = await ask<Page<Entry>>({ path: path + after }, controller.signal);
      if (controller.signal.aborted) return;
      cursor.current = value?.Cursor ?? cursor.current;
      setAnswer(({ value: last }) => ({
        error,
        value: value ? { ...value, Missed: value.Missed + (last?.Missed ?? 0), Entries: [...value.Entries.toReversed(), ...(last?.Entries ?? [])].slice(0, KEPT_MAX) } : last,
      }));
      timer = setTimeout(poll, POLL_MS);
    }
    poll();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [isPaused]);
  return answer;
}

interface Props<Entry> {
  label: string;
  path: string;
  columns: ListColumn<Entry>[];
  /** Entries that are left out. */
  hides?: (entry: Entry) => boolean;
  controls?: (page: Page<Entry>) => ComponentChildren;
  empty: (page: Page<Entry>) => string;
}

/** It needs the path as its key. */
function Feed<Entry>({ label, path, columns, hides, controls, empty }: Props<Entry>) {
  const [isPaused, setPaused] = useState(false);
  const answer = useFeed<Entry>(path, isPaused);
  const page = answer.value;
  const lineOf = (entry: Entry) => spell(entry as Json);
  const kept = page?.Entries.filter((each) => !hides?.(each)) ?? [];
  const rows = route.value.given.filter ? filtered(kept, (each) => Object.values(each as object).join(" ")) : kept;
  return (
    <>
      <div class="bar filters">
        <NodeChoice />
        <Argument name="filter" label="Filter" />
        {page && controls?.(page)}
        <span class="grow" />
        <button type="button" onClick={() => setPaused(!isPaused)}>{isPaused ? "Resume" : "Pause"}</button>
        <button type="button" disabled={!rows.length} onClick={() => download(`${label.toLowerCase().replace(" ", "-")}.jsonl`, rows.toReversed().map((each) => `${lineOf(each)}\n`))}>Download</button>
      </div>
      {(!page || answer.error) && <Pending answer={answer} />}
      {page && <List label={label} rows={rows.slice(0, SHOWN_MAX)} columns={columns}><Empty title={kept.length ? "Nothing matches the filter" : `No ${label.toLowerCase()} yet`}><p>{empty(page)}</p></Empty></List>}
      {rows.length > SHOWN_MAX && <p class="quiet">The newest {SHOWN_MAX} of {count(rows.length)} are shown. Filter them, or download all.</p>}
      {Boolean(page?.Missed) && <p class="quiet">{count(page!.Missed)} entries were missed, because they came faster than they were fetched.</p>}
    </>
  );
}

function pathOfFeed(name: string, database?: string): string {
  const given = { node: route.value.given.node };
  return database ? databasePath(database, `admin/${name}`, given) : pathOf(`admin/monitoring/${name}`, given);
}

export function SlowQueries({ database }: { database?: string }) {
  type Slow = { Time: string; Database: string; Index?: string; Query: string; Parameters?: string; DurationMs: number; Stages: Record<string, number>; Results: number };
  const path = pathOfFeed("slow-queries", database);
  const stages = (each: Slow) => Object.entries(each.Stages).map(([name, ms]) => `${name.toLowerCase()} ${duration(ms)}`).join(", ");
  const parameters = (each: Slow) => (each.Parameters && each.Parameters !== "{}" ? each.Parameters : undefined);
  return (
    <Feed<Slow> key={path} label="Slow queries" path={path} empty={(page) => `A query appears here when it takes ${duration(page.ThresholdMs!)} or more.`} columns={[
      { title: "Time", cell: (each) => <Moment utc={each.Time} /> },
      { title: "Query", kind: "wrap", cell: (each) => (
        <>
          <a href={link("databases/query", { database: each.Database, query: each.Query, parameters: parameters(each) })}><code>{each.Query}</code></a>
          <small>{[each.Database, each.Index, parameters(each)].filter(Boolean).join(" · ")}</small>
        </>
      ) },
      { title: "Duration", kind: "number", sort: (each) => each.DurationMs, cell: (each) => <>{duration(each.DurationMs)}<small>{stages(each)}</small></> },
      { title: "Results", kind: "number", sort: (each) => each.Results, cell: (each) => count(each.Results) },
    ]} />
  );
}

export function Requests({ database }: { database?: string }) {
  type Request = { Time: string; Method: string; Url: string; Status: number; DurationMs: number; Caller?: string; Query?: string };
  const path = pathOfFeed("requests", database);
  return (
    <Feed<Request> key={path} label="Requests" path={path} hides={(each) => /\/admin\/(monitoring\/)?requests\b/.test(each.Url)} empty={() => "Requests are recorded while this page is open."} columns={[
      { title: "Time", cell: (each) => <Clock utc={each.Time} /> },
      { title: "Request", kind: "wrap", cell: (each) => <><code>{each.Method} {each.Url}</code>{each.Query && <small>{each.Query}</small>}</> },
      { title: "Status", sort: (each) => each.Status, cell: (each) => <Badge text={String(each.Status)} isBad={each.Status >= 400} isPlain /> },
      { title: "Duration", kind: "number", sort: (each) => each.DurationMs, cell: (each) => duration(each.DurationMs) },
      { title: "Caller", cell: (each) => each.Caller },
    ]} />
  );
}

export function Logs() {
  type Line = Record<string, Json> & { ts: string; level: string; src: string; msg: string };
  const { node, level } = route.value.given;
  const path = pathOf("admin/monitoring/logs", { node, level });
  function message({ ts, level: _, src, node: __, msg, ...more }: Line) {
    return <>{msg}{Object.entries(more).map(([name, value]) => <small><pre>{name}: {typeof value === "string" ? value : spell(value)}</pre></small>)}</>;
  }
  const controls = (page: Page<Line>) => (
    <>
      <Argument name="level" label="Show from" options={LEVELS} otherwise={LEVELS[0]} />
      {(node ?? nodeTag.value) === nodeTag.value && (
        <Action label={`Log level: ${page.Level}`} title="Log level of this node" submit="Save" done="The log level was changed." call={({ MinLevel }) => post("admin/logs/configuration", { Logs: { MinLevel } })}
          fields={[{ name: "MinLevel", label: "Write lines from", value: page.Level, options: LEVELS, hint: "Until the node restarts." }]} />
      )}
    </>
  );
  return (
    <Feed<Line> key={path} label="Log lines" path={path} controls={controls} empty={(page) => `The node writes lines from the level ${page.Level}.`} columns={[
      { title: "Time", cell: (each) => <Clock utc={each.ts} /> },
      { title: "Level", cell: (each) => <Badge text={each.level} isBad={!LEVELS.slice(0, 3).includes(each.level)} isPlain /> },
      { title: "Source", cell: (each) => each.src },
      { title: "Message", kind: "wrap", cell: message },
    ]} />
  );
}
