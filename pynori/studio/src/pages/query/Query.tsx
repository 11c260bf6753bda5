// The query page. Running a query puts it into the URL. Opening such a URL never writes: a patch shows only its preview.

import { useContext, useEffect, useMemo, useState } from "preact/hooks";
import { queryOf } from "../../format";
import { BulkOperation } from "../../parts/BulkChange";
import { Empty, Heading, KnownCollections, Pending, Problem } from "../../parts/basics";
import { CopyRequest } from "../../parts/CopyRequest";
import { Editor } from "../../parts/heavy";
import type { Started } from "../../parts/Operation";
import { go, linkWith, route } from "../../route";
import { type Answer, ask, urlOf, useAnswer } from "../../server";
import { may } from "../../session";
import { queryProgram } from "../../snippets/python";
import { completion } from "./completion";
import { addToHistory, History, historyOf, PastQueryLink } from "./History";
import { hasStopped, StoppedIndex, useIndex } from "./IndexState";
import { locateError } from "./locateError";
import { Outcome } from "./Outcome";
import { parametersForPython, problemWith } from "./parameters";
import { type Asked, type Checked, checkCall, type Found, isPatch, pageCall } from "./requests";
import { TabBar, useQueryTabs } from "./TabBar";
import { isSameText, type QueryText } from "./tabs";

const EXAMPLES_MAX = 3;
const PAST_SHOWN = 5;
const TYPING_PAUSE_MS = 300;

/** Suggests queries while there is none: earlier ones, and one for each of the largest collections. */
function Examples({ database }: { database: string }) {
  const largest = Object.entries(useContext(KnownCollections)?.Collections ?? {}).sort(
    ([, one], [, other]) => other - one,
  );
  const past = historyOf(database).slice(0, PAST_SHOWN);
  const queries = [...largest.slice(0, EXAMPLES_MAX).map(([name]) => queryOf(name)), `${queryOf()} limit 10`];
  return (
    <Empty title="Write a query, or start with one of these">
      {past.map((pastQuery) => (
        <p>
          <PastQueryLink past={pastQuery} />
        </p>
      ))}
      {queries
        .filter((query) => !past.some((pastQuery) => pastQuery.query === query))
        .map((query) => (
          <p>
            <a href={linkWith({ query })}>
              <code>{query}</code>
            </a>
          </p>
        ))}
      <p>
        Ctrl+Space completes names. A query that ends with <code>{"update { this.Seen = true }"}</code> previews a
        patch.
      </p>
    </Empty>
  );
}

/** Asks the server about the text in the editor once typing pauses. Returns the last response, and its text. */
function useTypingCheck(database: string, text: string): { text: string; checked: Checked } | undefined {
  const [last, setLast] = useState<{ text: string; checked: Checked }>();
  useEffect(() => {
    if (!text.trim()) return;
    const controller = new AbortController();
    const timer = setTimeout(async () => {
      const { value } = await ask<Checked>(checkCall(database, text), controller.signal);
      if (value) setLast({ text, checked: value });
    }, TYPING_PAUSE_MS);
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [text]);
  return text.trim() ? last : undefined;
}

interface FormProps {
  database: string;
  draft: QueryText;
  /** The error of the last run, if that was of this text. */
  refusal?: string;
  takesFocus: boolean;
  isRunning: boolean;
  onEdit: (changed: Partial<QueryText>) => void;
  onRun: () => void;
  onCancel: () => void;
}

/** Shows the editor of the query and its parameters. */
function QueryForm({ database, draft, refusal, takesFocus, isRunning, onEdit, onRun, onCancel }: FormProps) {
  const collections = Object.keys(useContext(KnownCollections)?.Collections ?? {});
  const complete = useMemo(() => completion(database, collections), [JSON.stringify(collections)]);
  const last = useTypingCheck(database, draft.query);
  const mark = last?.text === draft.query ? locateError(draft.query, last.checked.Error ?? undefined) : undefined;
  // An error at the very end is ignored, because the query is merely unfinished.
  const typo = mark && mark.from < draft.query.trimEnd().length ? mark : undefined;
  const isOfPatch = last?.checked.Error === null && last.checked.Kind === "Patch";

  function run(event?: Event) {
    event?.preventDefault();
    onRun();
  }

  return (
    <form class="editor" onSubmit={run}>
      <Editor
        label="RQL"
        language="rql"
        placeholder="For example: from Products where Price > $least order by Name"
        complete={complete}
        takesFocus={takesFocus}
        value={draft.query}
        onChange={(query) => onEdit({ query })}
        onSubmit={run}
        mark={locateError(draft.query, refusal) ?? typo}
      />
      <div class="bar">
        <label for="parameters" class="quiet">
          Parameters
        </label>
        <input
          id="parameters"
          class="grow"
          placeholder='For example {"least": 10}'
          spellcheck={false}
          value={draft.parameters}
          onInput={(event) => onEdit({ parameters: event.currentTarget.value })}
          onKeyDown={(key) => key.key === "Enter" && run(key)}
        />
        {isRunning && (
          <button type="button" class="waiting" onClick={onCancel}>
            Cancel the query
          </button>
        )}
        <button type="submit" class="primary" aria-busy={isRunning}>
          {isOfPatch ? "Preview" : "Run"} <kbd aria-hidden>Ctrl+Enter</kbd>
        </button>
      </div>
      {typo && !refusal && <p class="trouble">{typo.message}</p>}
    </form>
  );
}

/** Writes the query as a program for `pynori.open`. Of a patch, that is the query that finds its documents. */
function programOf({ database, outline, parameters }: Asked): string | undefined {
  const query = outline.Texts.WithoutUpdate;
  const used = parametersForPython(query, parameters);
  return used && queryProgram(urlOf(""), database, query, used);
}

interface ResultsProps {
  asked: Asked;
  answer: Answer<Found>;
  isOutdated: boolean;
}

/** Shows the response to a query, and the progress of the patch or the deletion that was started from it. */
function Results({ asked, answer, isOutdated }: ResultsProps) {
  const [started, setStarted] = useState<Started>();
  const { database, outline } = asked;
  const label = isPatch(asked) ? "The patch" : "The deletion";
  // The server refuses to query an index that has failed. A status of 404 means that there is no such index.
  const mayHaveFailed = outline.Source.IsIndex && answer.error && answer.status !== 404;
  const index = useIndex(database, mayHaveFailed ? outline.Source.Name : undefined, answer.error);
  return (
    <>
      {started && <BulkOperation id={started.OperationId} database={database} label={label} />}
      {index && hasStopped(index) && <StoppedIndex database={database} index={index} />}
      {answer.value ? (
        <Outcome asked={asked} found={answer.value} isOutdated={isOutdated} onStarted={setStarted} />
      ) : (
        <Pending answer={answer} />
      )}
    </>
  );
}

/** Shows the tabs, runs the query in the URL and shows its results. */
export function Query({ database }: { database: string }) {
  const [tabs, redraw] = useQueryTabs(database);
  const draft = tabs.selected;
  const { query = "", parameters = "" } = route.value.given;
  const hasQuery = Boolean(query.trim());
  const isOutdated = !isSameText(draft, { query, parameters });
  const parametersJson = parameters.trim() || "{}";
  /** `over` is the response that was shown when this run began. */
  const [run, setRun] = useState<{ over?: Answer<Found>; cancelled?: unknown }>({});
  const check = useAnswer<Checked>(hasQuery ? checkCall(database, query) : undefined, undefined, run);
  const outline = check.value?.Error === null ? check.value : undefined;
  const problem = problemWith(parametersJson) ?? check.value?.Error ?? undefined;
  const asked = outline && !problem ? { database, query, parameters: parametersJson, outline } : undefined;
  const call = asked && pageCall(asked);
  // `cancelled` is the body of the request that the user cancelled. Withdrawing the call aborts that request.
  const isCancelled = call && run.cancelled === call.body;
  const answer = useAnswer<Found>(isCancelled ? undefined : call, undefined, run);
  const isRunning = Boolean(call) && !isCancelled && (answer === run.over || !(answer.value || answer.error));

  function edit(changed: Partial<QueryText>) {
    tabs.edit(changed);
    redraw();
  }

  function runDraft() {
    const ran = tabs.run();
    if (ran.query.trim()) addToHistory(database, ran.query, ran.parameters);
    go(linkWith({ ...ran, start: "" }));
    setRun({ over: answer });
  }

  function content() {
    if (!hasQuery && draft.query.trim()) return <p class="quiet">Run the query to see its results.</p>;
    if (!hasQuery) return <Examples database={database} />;
    if (problem) return <Problem error={problem} />;
    if (!asked) return <Pending answer={check} />;
    if (!isCancelled)
      return <Results key={`${query} ${parameters}`} asked={asked} answer={answer} isOutdated={isOutdated} />;
    return (
      <p class="note" role="status">
        The query was cancelled.
      </p>
    );
  }

  return (
    <>
      <Heading title="Query">
        {asked && call && !isOutdated && may("server") && <CopyRequest call={call} program={() => programOf(asked)} />}
        <History database={database} />
      </Heading>
      <TabBar tabs={tabs} onChange={redraw} />
      <QueryForm
        key={draft.id}
        database={database}
        draft={{ query: draft.query, parameters: draft.parameters }}
        refusal={draft.query === query ? (check.value?.Error ?? answer.error) : undefined}
        takesFocus={!hasQuery}
        isRunning={isRunning}
        onEdit={edit}
        onRun={runDraft}
        onCancel={() => setRun({ cancelled: call!.body })}
      />
      {tabs.hasUnstoredText && (
        <p class="quiet">
          The browser's storage is full or switched off, so these tabs last only while this page is open.
        </p>
      )}
      {content()}
    </>
  );
}
