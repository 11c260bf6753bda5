// The results of a query in their views, its plan, and the ways to export or delete what it finds.
import { useContext, useMemo, useState } from "preact/hooks";
import { count, counted } from "../../format";
import { type Json, type JsonObject, metadata, stringify } from "../../json";
import { Action } from "../../parts/actions";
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
const STALE_WAIT = "00:00:15";

const ResultMap = lazy(async () => (await import("./map")).ResultMap);

export interface Asked {
  database: string;
  query: string;
  /** As they were typed, so that their numbers keep all digits. */
  parameters: string;
}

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

const bodyOf = ({ query, parameters }: Asked, rest = "") =>
  `{"Query": ${JSON.stringify(query)}, "QueryParameters": ${parameters}${rest}}`;

/** The results that the server skips. Start would not count from a query's own `limit`; then a page asks for all up to its end. */
const skippedOf = (query: string) => (isNarrowed(query) ? 0 : paging().start);

/** The call that reads. For a patch, it finds the documents that would be patched. */
export function callOf(asked: Asked): Call {
  const { start, size } = paging();
  const skipped = skippedOf(asked.query);
  const page = `${skipped ? `, "Start": ${skipped}` : ""}, "PageSize": ${start - skipped + size + 1}`; // one more tells of a next page
  const body = bodyOf({ ...asked, query: patchOf(asked.query)?.finder ?? asked.query }, page);
  return { path: databasePath(asked.database, "queries"), body, as: "exact" };
}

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
    ...Object.entries(span.Timings ?? {}).flatMap(([inner, each]) =>
      bars(prefix + inner, each, `${prefix}${inner} › `),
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

function NoMatch({ query }: { query: string }) {
  const { name = "", isIndex } = sourceOf(query);
  const known = useContext(KnownCollections);
  const isMissing =
    known &&
    !isIndex &&
    name !== "@all_docs" &&
    !Object.keys(known.Collections).some((each) => each.toLowerCase() === name.toLowerCase());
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
    ...(Debug?.Actions.PutDocument.map((each) => `It would store ${each.Id}.`) ?? []),
    ...(Debug?.Actions.DeleteDocument.map((each) => `It would delete ${each}.`) ?? []),
  ];
  return (
    <>
      <label class="bar">
        Tried on{" "}
        <select value={id} onChange={(event) => setChosen(event.currentTarget.value)}>
          {ids.map((each) => (
            <option value={each}>{each}</option>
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

export function Outcome({ asked, found }: { asked: Asked; found: Found }) {
  const [started, setStarted] = useState<Started & { label: string }>();
  const { database, query, parameters } = asked;
  const { start, size } = paging();
  const patch = patchOf(query);
  const first = start - skippedOf(query);
  const rows = useMemo(() => found.Results.slice(first, first + size), [found, first, size]);
  const flat = useMemo(() => flattened(rows), [rows]);
  const hasMore = found.Results.length > first + size;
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
