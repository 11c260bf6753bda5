// The results of a query in their views, its plan, and the buttons that export or change what it finds.
import { useContext, useMemo } from "preact/hooks";
import { count, counted, shortIndexName } from "../../format";
import { metadata, stringify } from "../../json";
import type { Preview } from "../../parts/BulkChange";
import { chosenTab, Empty, KnownCollections, lazy, Pending, Problem, Tabs } from "../../parts/basics";
import { Download } from "../../parts/Download";
import { JsonView } from "../../parts/JsonView";
import type { Started } from "../../parts/Operation";
import { Table } from "../../parts/Table";
import { go, linkWith, PAGE_SIZES, paging } from "../../route";
import { type Answer, databasePath, useAnswer } from "../../server";
import { may } from "../../session";
import { ChangeButton } from "./Changes";
import { findsDocuments, hasStopped, IndexLink, StoppedIndex, useIndex } from "./IndexState";
import { Bars, flattened, ResultChart } from "./pictures";
import {
  type Asked,
  bodyOf,
  EXTRAS,
  exportCall,
  type Found,
  isNarrowed,
  isPatch,
  isReshaped,
  pageCall,
  previewCall,
  skippedOf,
} from "./requests";
import { Trial } from "./Trial";

const ResultMap = lazy(async () => (await import("./map")).ResultMap);

interface Span {
  DurationInMs: number;
  Timings: Record<string, Span> | null;
}

/** Shows which index the query uses and why, and runs the query again to show the time of each stage. */
function Plan({ asked }: { asked: Asked }) {
  const path = databasePath(asked.database, "queries", { debug: "explain" });
  const plan = useAnswer<{ Results: { Index: string; Reason: string }[] }>(
    may("server") ? { path, body: bodyOf(asked, { ScanFirst: true }) } : undefined,
  );
  const timed = useAnswer<{ Timings?: Span }>({
    ...pageCall(asked, asked.outline.Texts.WithTimings!),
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
          It reads <strong title={result.Index}>{shortIndexName(result.Index)}</strong>, because {result.Reason}.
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
    ...pageCall(asked),
    path: databasePath(asked.database, "queries", { debug: "entries" }),
  });
  return answer.value ? (
    <Table rows={answer.value.Results.slice(paging().start - skippedOf(asked)).slice(0, paging().size)} />
  ) : (
    <Pending answer={answer} />
  );
}

/** Says that nothing matches, with the likely reason. */
function NoMatch({ asked, isStale }: { asked: Asked; isStale: boolean }) {
  const { Name, IsIndex } = asked.outline.Source;
  const known = useContext(KnownCollections);
  const names = ["@all_docs", ...Object.keys(known?.Collections ?? {})];
  const isMissing = known && !IsIndex && !names.some((name) => name.toLowerCase() === Name.toLowerCase());
  let reason = "Check the field names: they are case-sensitive.";
  if (isMissing) reason = `There is no collection ${Name}.`;
  else if (isStale) reason = "The index is not up to date, so matching documents may exist.";
  return (
    <Empty title="Nothing matches">
      <p>{reason}</p>
    </Empty>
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

/** Says how many results there are, as far as one page of them tells. */
function resultCount(asked: Asked, found: Found): string {
  const { start, size } = paging();
  const skipped = skippedOf(asked);
  const hasMore = found.Results.length > start - skipped + size;
  if (hasMore && isNarrowed(asked)) return `More than ${counted(start + size, "result")}`;
  // If the response has all results from the first one on, they are counted. Otherwise the server's total is used.
  if (!hasMore && !skipped) return counted(found.Results.length, "result");
  const seen = found.Results.length && skipped + found.Results.length;
  return counted(Math.max(found.TotalResults, seen), "result");
}

function patchCount({ value, error }: Answer<Preview>): string {
  if (value) return `It would patch ${value.IsStale ? "so far " : ""}${counted(value.Total, "document")}`;
  return error ? "It cannot patch these results" : "Counting the documents";
}

interface Props {
  asked: Asked;
  found: Found;
  /** The editor has another query or other parameters than `asked`. */
  isOutdated: boolean;
  onStarted: (started: Started) => void;
}

/** Shows a page of results in the chosen view, with a summary and the buttons to export, patch or delete them. */
export function Outcome({ asked, found, isOutdated, onStarted }: Props) {
  const { database, outline } = asked;
  const { start, size } = paging();
  // This is the position in the response at which the page begins.
  const first = start - skippedOf(asked);
  const rows = useMemo(() => found.Results.slice(first, first + size), [found, first, size]);
  const flat = useMemo(() => flattened(rows), [rows]);
  const hasMore = found.Results.length > first + size;
  const isOfIndex = (outline.Source.IsIndex || !/^(collection\/|AllDocs$)/.test(found.IndexName)) && may("server");
  const index = useIndex(database, isOfIndex ? found.IndexName : undefined, found);
  // An index that is behind and has stopped never catches up, and the server refuses to change documents through it.
  const isStuck = found.IsStale && hasStopped(index);
  const canPatch = isPatch(asked) && may("write");
  const preview = useAnswer<Preview>(canPatch ? previewCall(asked) : undefined, undefined, found);
  const areDocuments = !isReshaped(asked) && rows.length > 0 && (!isOfIndex || Boolean(index && findsDocuments(index)));
  const canDelete = !isPatch(asked) && areDocuments && may("write");
  const canTry = canPatch && !preview.error && !isReshaped(asked) && rows.length > 0;
  const extras = EXTRAS.filter((name) => Object.keys(found[name] ?? {}).length);
  const entries = isOfIndex && !isReshaped(asked) ? ["Index entries"] : [];
  const patchViews = [...(canTry ? ["Trial"] : []), "Table", "JSON"];
  const views = isPatch(asked) ? patchViews : ["Table", "JSON", "Chart", "Map", "Plan", ...entries, ...extras];
  const view = chosenTab(views);

  function content() {
    if (view === "Plan") return <Plan asked={asked} />;
    if (!rows.length) return <NoMatch asked={asked} isStale={found.IsStale} />;
    if (view === "Index entries") return <Entries asked={asked} />;
    if (view === "Trial")
      return <Trial asked={asked} ids={rows.slice(0, PAGE_SIZES[0]).map((row) => metadata(row, "@id"))} />;
    if (view === "Table") return <Table rows={flat} isSortable={!start && !hasMore} />;
    if (view === "Chart") return <ResultChart results={rows} keyPositions={outline.KeyPositions} />;
    if (view === "Map") return <ResultMap results={rows} />;
    return <JsonView key={view} value={view === "JSON" ? rows : (found[view as (typeof EXTRAS)[number]] ?? null)} />;
  }

  return (
    <>
      {isOutdated && (
        <p class="note warning" aria-live="polite">
          These results are out of date: the query or its parameters have changed. Run it again to export or change what
          it finds.
        </p>
      )}
      <div class="bar">
        <p class="quiet grow" role="status">
          <strong>{canPatch ? patchCount(preview) : resultCount(asked, found)}</strong>
          {`${canPatch ? ", found" : ""} in ${stringify(found.DurationInMs)} ms from `}
          {isOfIndex ? <IndexLink name={found.IndexName} /> : <code>{found.IndexName}</code>}{" "}
          {found.IsStale && !isStuck && (index || !isOfIndex) && (
            <span class="badge warning">The index is still catching up, so results may be missing</span>
          )}
        </p>
        {!isPatch(asked) && rows.length > 0 && may("server") && (
          <>
            <Download label="Export CSV" name="results.csv" call={exportCall(asked, "csv")} disabled={isOutdated} />
            <Download
              label="Export JSON"
              name="results.jsonl"
              call={exportCall(asked, "jsonl")}
              disabled={isOutdated}
            />
          </>
        )}
        {canDelete && (
          <button
            type="button"
            disabled={isOutdated}
            onClick={() => go(linkWith({ query: outline.Texts.WithUpdate!, view: "", start: "" }))}
          >
            Write a patch
          </button>
        )}
        {(canDelete || Boolean(preview.value?.Total)) && (
          <ChangeButton asked={asked} disabled={isOutdated || isStuck} onStarted={onStarted} />
        )}
      </div>
      {index && hasStopped(index) && found.IsStale && <StoppedIndex database={database} index={index} />}
      {isPatch(asked) && !canPatch && <p class="note">These are the documents of the patch. You may only read them.</p>}
      <Problem error={preview.error} />
      <div class="bar">
        <Tabs names={views} keepsPage />
        <span class="grow" />
        {(start > 0 || hasMore || size > PAGE_SIZES[0]) && <Paging shown={rows.length} hasMore={hasMore} />}
      </div>
      {content()}
    </>
  );
}
