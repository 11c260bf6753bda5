// A query box and its results. Running a query puts it into the address, so the browser's history is that of queries.
import { useContext, useLayoutEffect, useState } from "preact/hooks";
import { count, counted, queryOf } from "../format";
import { type Json, type JsonObject, isObject, spell } from "../json";
import { Copy, Empty, Heading, KnownCollections, Pending } from "../parts/basics";
import { Results } from "../parts/Results";
import { go, linkWith, paging, route } from "../route";
import { type Call, asCurl, databasePath, refresh, useAnswer } from "../server";

const EXTRAS = ["Includes", "Highlightings", "Explanations", "Timings"] as const;
const EXAMPLES_MAX = 3;

interface QueryAnswer extends Record<(typeof EXTRAS)[number], Json> {
  Results: JsonObject[];
  TotalResults: number;
  IndexName: string;
  IsStale: boolean;
  DurationInMs: Json;
}

function problemWith(parameters: string): string | undefined {
  try {
    if (!isObject(JSON.parse(parameters))) return 'The parameters must be an object, such as {"least": 10}.';
  } catch (error) {
    return `The parameters are not JSON: ${(error as Error).message}`;
  }
}

/** The parameters go as they were typed, so that their numbers keep all digits. */
function callOf(database: string, query: string, parameters: string): Call {
  const { start, size } = paging();
  // Start would not count from a query's own `limit`, so each page asks for all up to its end, and one more.
  const body = `{"Query": ${JSON.stringify(query)}, "QueryParameters": ${parameters}, "PageSize": ${start + size + 1}}`;
  return { path: databasePath(database, "queries"), body, as: "exact" };
}

function Outcome({ call }: { call: Call }) {
  const answer = useAnswer<QueryAnswer>(call);
  const { value } = answer;
  if (!value) return <Pending answer={answer} />;
  const { start, size } = paging();
  const hasMore = value.Results.length > start + size;
  const extras = EXTRAS.filter((name) => Object.keys(value[name] ?? {}).length).map((name) => [name, value[name]]);
  return (
    <>
      <p class="quiet" role="status">
        <strong>{hasMore ? `${count(value.TotalResults)} found` : counted(value.Results.length, "result")}</strong>
        {` in ${spell(value.DurationInMs)} ms from `}<code>{value.IndexName}</code>{" "}
        {value.IsStale && <span class="badge warning">The index is still catching up</span>}
      </p>
      <Results rows={value.Results.slice(start, start + size)} hasMore={hasMore} extras={Object.fromEntries(extras)}>
        <Empty title="Nothing matches"><p>Check the field names: they are case-sensitive.</p></Empty>
      </Results>
    </>
  );
}

function Examples() {
  const largest = Object.entries(useContext(KnownCollections)?.Collections ?? {}).sort(([, one], [, other]) => other - one);
  const queries = [...largest.slice(0, EXAMPLES_MAX).map(([name]) => queryOf(name)), `${queryOf()} limit 10`];
  return (
    <Empty title="Write a query, or start with one of these">
      {queries.map((query) => <p><a href={linkWith({ query })}><code>{query}</code></a></p>)}
    </Empty>
  );
}

function Editor({ query, parameters }: { query: string; parameters: string }) {
  const [draft, setDraft] = useState({ query, parameters });
  useLayoutEffect(() => setDraft({ query, parameters }), [query, parameters]);

  function run(event: Event) {
    event.preventDefault();
    go(linkWith({ ...draft, start: "" }));
    refresh();
  }

  return (
    <form class="editor" onSubmit={run} onKeyDown={(key) => key.key === "Enter" && (key.ctrlKey || key.metaKey) && run(key)}>
      <textarea
        aria-label="RQL" placeholder="For example: from Products where Price > $least order by Name" spellcheck={false}
        autocapitalize="off" rows={Math.min(12, Math.max(3, draft.query.split("\n").length))} value={draft.query}
        onInput={(event) => setDraft({ ...draft, query: event.currentTarget.value })}
      />
      <div class="bar">
        <label for="parameters" class="quiet">Parameters</label>
        <input
          id="parameters" class="grow" placeholder='For example {"least": 10}' spellcheck={false} value={draft.parameters}
          onInput={(event) => setDraft({ ...draft, parameters: event.currentTarget.value })}
        />
        <button class="primary">Run <kbd>Ctrl+Enter</kbd></button>
      </div>
    </form>
  );
}

export function Query({ database }: { database: string }) {
  const { query = "", parameters = "" } = route.value.given;
  const values = parameters.trim() || "{}";
  const error = problemWith(values);
  const call = query.trim() && !error ? callOf(database, query, values) : undefined;
  return (
    <>
      <Heading title="Query">{call && <Copy label="Copy as curl" text={asCurl(call)} />}</Heading>
      <Editor query={query} parameters={parameters} />
      {call ? <Outcome call={call} /> : error ? <Pending answer={{ error }} /> : <Examples />}
    </>
  );
}
