// The results of a query in their views, its plan, and the ways to export or delete what it finds.
import { useContext, useMemo, useState } from "preact/hooks";
import { count, counted } from "../../format";
import { type Json, type JsonObject, metadata, stringify } from "../../json";
import { Action } from "../../parts/Action";
import { chosenTab, Empty, KnownCollections, lazy, Pending, Tabs } from "../../parts/basics";
import { Diff } from "../../parts/Diff";
import { JsonView } from "../../parts/JsonView";
import { Operation, type Started } from "../../parts/Operation";
import { Table } from "../../parts/Table";
import { go, linkWith, linkWithin, PAGE_SIZES, paging } from "../../route";
import { type Call, databasePath, urlOf, useAnswer } from "../../server";
import { may } from "../../session";
import { editable } from "../documents/stored";
import { Bars, flattened, ResultChart } from "./pictures";
import { isNarrowed, isReshaped, patchOf, sourceOf, withoutIncludes, withTimings, withUpdate } from "./rql";

const EXTRAS = ["Includes", "Highlightings", "Explanations"] as const;
/** How long a patch or deletion waits for a stale index. */
const STALE_WAIT = "00:00:15";

const ResultMap = lazy(async () => (await import("./map")).ResultMap);

/** A query as the user has submitted it. */
export interface Asked {
  database: string;
  query: string;
  /** The parameters as the JSON text that was typed, so that their numbers keep all digits. */
  parameters: string;
}

/** The server's response to a query. */
export interface Found extends Record<(typeof EXTRAS)[number], Json> {
  Results: JsonObject[];
  TotalResults: number;
  IndexName: string;
  IsStale: boolean;
  DurationInMs: Json;
}

interface Span {
  DurationInMs: number;
  Timings: Record<string, Span> | null;
}

/** Writes the JSON body of a query request. `rest` has further members, each after a comma. */
const bodyOf = ({ query, parameters }: Asked, rest = "") =>
  `{"Query": ${JSON.stringify(query)}, "QueryParameters": ${parameters}${rest}}`;

/**
 * Returns how many results the server is asked to skip. `Start` would not count from a query's own `limit`, so such a
 * query skips none: it fetches everything up to the end of the page, and the browser drops the rest.
 */
const skippedOf = (query: string) => (isNarrowed(query) ? 0 : paging().start);

/** Builds the request for the current page of results. For a patch, it only finds the documents to be patched. */
export function callOf(asked: Asked): Call {
  const { start, size } = paging();
  const skipped = skippedOf(asked.query);
  // One result more than the page holds tells whether there is a next page.
  const page = `${skipped ? `, "Start": ${skipped}` : ""}, "PageSize": ${start - skipped + size + 1}`;
  const body = bodyOf({ ...asked, query: patchOf(asked.query)?.finder ?? asked.query }, page);
  return { path: databasePath(asked.database, "queries"), body, as: "exact" };
}

/** Shows which index the query uses and why, and runs the query again to show the time of each stage. */
function Plan({ asked }: { asked: Asked }) {
  const path = databasePath(asked.database, "queries", { debug: "explain" });
  const plan = useAnswer<{ Results: { Index: string; Reason: string }[] }>(
    may("server") ? { path, body: bodyOf(asked) } : undefined,
  );
  const timed = useAnswer<{ Timings?: Span }>({
    ...callOf({ ...asked, query: withTimings(asked.query) }),
    as: undefined,
  });
  const bars = (name: string, span: Span, prefix = ""): Parameters<typeof Bars>[0]["bars"] => [
    { name, value: span.DurationInMs, text: `${span.DurationInMs.toFixed(2)} ms` },
    ...Object.entries(span.Timings ?? {}).flatMap(([inner, stage]) =>
      bars(prefix + inner, stage, `${prefix}${inner} › `),
    ),
  ];
  return (
    <>
      {plan.value?.Results.map((result) => (
        <p>
          It reads <strong>{result.Index}</strong>, because {result.Reason}.
        </p>
      ))}
      {!timed.value ? (
        <Pending answer={timed} />
      ) : (
        timed.value.Timings && <Bars label="Timings" bars={bars("Total", timed.value.Timings)} />
      )}
    </>
  );
}

/** What the index holds for the results. */
function Entries({ asked }: { asked: Asked }) {
  const answer = useAnswer<Found>({
    ...callOf(asked),
    path: databasePath(asked.database, "queries", { debug: "entries" }),
  });
  return answer.value ? (
    <Table rows={answer.value.Results.slice(paging().start - skippedOf(asked.query)).slice(0, paging().size)} />
  ) : (
    <Pending answer={answer} />
  );
}

/** Says that nothing matches, with the likely reason. */
function NoMatch({ query }: { query: string }) {
  const { name = "", isIndex } = sourceOf(query);
  const known = useContext(KnownCollections);
  const isMissing =
    known &&
    !isIndex &&
    name !== "@all_docs" &&
    !Object.keys(known.Collections).some((collection) => collection.toLowerCase() === name.toLowerCase());
  return (
    <Empty title="Nothing matches">
      <p>{isMissing ? `There is no collection ${name}.` : "Check the field names: they are case-sensitive."}</p>
    </Empty>
  );
}

/** What a patch would do to one of its documents. Nothing is stored. */
function Trial({ asked, script, ids }: { asked: Asked; script: string; ids: string[] }) {
  const [chosen, setChosen] = useState(ids[0]);
  const id = ids.includes(chosen) ? chosen : ids[0];
  const body = `{"Patch": {"Script": ${JSON.stringify(script)}, "Values": ${asked.parameters}}}`;
  const answer = useAnswer<{
    OriginalDocument: Json;
    ModifiedDocument: Json;
    Debug?: { Info: string[]; Actions: { PutDocument: { Id: string }[]; DeleteDocument: string[] } };
  }>({ method: "PATCH", path: databasePath(asked.database, "docs", { id, test: true }), body, as: "exact" });
  const { OriginalDocument, ModifiedDocument, Debug } = answer.value ?? {};
  const text = (document?: Json) => (document ? editable(stringify(document)) : "");
  const lines = [
    ...(Debug?.Info ?? []),
    ...(Debug?.Actions.PutDocument.map((stored) => `It would store ${stored.Id}.`) ?? []),
    ...(Debug?.Actions.DeleteDocument.map((deletedId) => `It would delete ${deletedId}.`) ?? []),
  ];
  return (
    <>
      <label class="bar">
        Tried on{" "}
        <select value={id} onChange={(event) => setChosen(event.currentTarget.value)}>
          {ids.map((optionId) => (
            <option value={optionId}>{optionId}</option>
          ))}
        </select>
      </label>
      {lines.length > 0 && <pre class="note">{lines.join("\n")}</pre>}
      {answer.value ? (
        <Diff before={text(OriginalDocument)} after={text(ModifiedDocument)} />
      ) : (
        <Pending answer={answer} />
      )}
    </>
  );
}

function Paging({ shown, hasMore }: { shown: number; hasMore: boolean }) {
  const { start, size } = paging();
  const turn = (label: string, to: number, pageExists: boolean) =>
    pageExists ? (
      <a class="button" href={linkWith({ start: `${to}` })}>
        {label}
      </a>
    ) : (
      <button type="button" disabled>
        {label}
      </button>
    );
  return (
    <>
      <span class="quiet">{shown ? `${count(start + 1)}–${count(start + shown)}` : "No more"}</span>
      <select
        aria-label="Page size"
        value={size}
        onChange={(event) => go(linkWith({ size: event.currentTarget.value }))}
      >
        {PAGE_SIZES.map((size) => (
          <option value={size}>{count(size)} a page</option>
        ))}
      </select>
      {turn("Previous", Math.max(0, start - size), start > 0)}
      {turn("Next", start + size, hasMore)}
    </>
  );
}

/**
 * Shows the button that runs a patch, or deletes what a query finds. `hit` says how many documents that affects, as in
 * "at most 5 documents".
 */
function Changes({
  asked,
  hit,
  onStarted,
}: {
  asked: Asked;
  hit: string;
  onStarted: (started: Started & { label: string }) => void;
}) {
  const isPatch = Boolean(patchOf(asked.query));
  const verb = isPatch ? "Patch" : "Delete";
  const path = databasePath(asked.database, "queries", { staleTimeout: STALE_WAIT });
  return (
    <Action<Started>
      label={`${verb} these`}
      kind={isPatch ? "primary" : "danger"}
      needs="write"
      submit={verb}
      done=""
      title={`${verb} ${hit.startsWith("so far") ? `all that match, ${hit},` : hit} of ${sourceOf(asked.query).name}?`}
      call={
        isPatch
          ? { method: "PATCH", path, body: `{"Query": ${bodyOf(asked)}}` }
          : { method: "DELETE", path, body: bodyOf(asked) }
      }
      onDone={(started) => onStarted({ ...started, label: isPatch ? "The patch" : "The deletion" })}
    >
      <pre class="note">{asked.query}</pre>
      <p>The query runs again, on the documents as they are then. Only revisions or a backup can undo this.</p>
    </Action>
  );
}

/** Shows a page of results in the chosen view, with a summary and the buttons to export, patch or delete them. */
export function Outcome({ asked, found }: { asked: Asked; found: Found }) {
  const [started, setStarted] = useState<Started & { label: string }>();
  const { database, query, parameters } = asked;
  const { start, size } = paging();
  const patch = patchOf(query);
  // This is the position in the response at which the page begins.
  const first = start - skippedOf(query);
  const rows = useMemo(() => found.Results.slice(first, first + size), [found, first, size]);
  const flat = useMemo(() => flattened(rows), [rows]);
  const hasMore = found.Results.length > first + size;
  // If the response has all results from the first one on, they are counted. Otherwise the server's total is used.
  const total = hasMore || first < start ? Math.max(found.TotalResults, start + rows.length) : found.Results.length;
  // An index that is catching up has not seen all documents, and a patch waits for it.
  const hit = `${hasMore && isNarrowed(query) ? "at most " : found.IsStale ? "so far " : ""}${counted(total, "document")}`;
  const isOfIndex = !/^(collection\/|AllDocs$)/.test(found.IndexName) && may("server");
  const areDocuments = !isReshaped(query) && rows.length > 0 && rows.every((row) => metadata(row, "@id"));
  const extras = EXTRAS.filter((name) => Object.keys(found[name] ?? {}).length);
  const views = patch
    ? [...(may("write") && rows.length ? ["Trial"] : []), "Table", "JSON"]
    : [
        "Table",
        "JSON",
        "Chart",
        "Map",
        "Plan",
        ...(isOfIndex && !isReshaped(query) ? ["Index entries"] : []),
        ...extras,
      ];
  const view = chosenTab(views);
  const exported = (format: string) =>
    urlOf(databasePath(database, "streams/queries", { query: withoutIncludes(query), parameters, format }));
  const index = <code>{found.IndexName}</code>;
  return (
    <>
      <div class="bar">
        <p class="quiet grow" role="status">
          <strong>
            {patch
              ? `It would patch ${hit}`
              : hasMore && isNarrowed(query)
                ? `${count(total)} found`
                : counted(total, "result")}
          </strong>
          {`${patch ? ", found" : ""} in ${stringify(found.DurationInMs)} ms from `}
          {!isOfIndex ? index : <a href={linkWithin("databases/indexes", { name: found.IndexName })}>{index}</a>}{" "}
          {found.IsStale && (
            <span class="badge warning">The index is still catching up, so results may be missing</span>
          )}
        </p>
        {!patch && total > 0 && may("server") && (
          <>
            <a class="button" href={exported("csv")} download="results.csv">
              Export CSV
            </a>
            <a class="button" href={exported("jsonl")} download="results.jsonl">
              Export JSON
            </a>
          </>
        )}
        {!patch && areDocuments && may("write") && (
          <a class="button" href={linkWith({ query: withUpdate(query), view: "", start: "" })}>
            Write a patch
          </a>
        )}
        {(patch ? total > 0 : areDocuments) && <Changes asked={asked} hit={hit} onStarted={setStarted} />}
      </div>
      {started && (
        <Operation<{ Total: number }> id={started.OperationId} database={database} label={started.label}>
          {({ Total }) => `${started.label} is complete: ${counted(Total, "document")}.`}
        </Operation>
      )}
      <div class="bar">
        <Tabs names={views} keepsPage />
        <span class="grow" />
        {(start > 0 || hasMore || size > PAGE_SIZES[0]) && <Paging shown={rows.length} hasMore={hasMore} />}
      </div>
      {view === "Plan" ? (
        <Plan asked={asked} />
      ) : !rows.length ? (
        <NoMatch query={query} />
      ) : view === "Index entries" ? (
        <Entries asked={asked} />
      ) : view === "Trial" ? (
        <Trial
          asked={asked}
          script={patch!.script}
          ids={rows.slice(0, PAGE_SIZES[0]).map((row) => metadata(row, "@id"))}
        />
      ) : view === "Table" ? (
        <Table rows={flat} isSortable={!start && !hasMore} />
      ) : view === "Chart" ? (
        <ResultChart results={rows} />
      ) : view === "Map" ? (
        <ResultMap results={rows} />
      ) : (
        <JsonView key={view} value={view === "JSON" ? rows : found[view as (typeof EXTRAS)[number]]} />
      )}
    </>
  );
}
