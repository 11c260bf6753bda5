// The query page. Running a query puts it into the URL. Opening such a URL never writes: a patch shows only its preview.
import { useContext, useEffect, useLayoutEffect, useMemo, useState } from "preact/hooks";
import { queryOf } from "../../format";
import { isObject } from "../../json";
import type { Mark } from "../../jsonText";
import { Empty, Heading, KnownCollections, Pending, Problem } from "../../parts/basics";
import { CopyRequest } from "../../parts/CopyRequest";
import { Editor } from "../../parts/heavy";
import { go, linkWith, route } from "../../route";
import { type Answer, ask, databasePath, useAnswer } from "../../server";
import { completion } from "./completion";
import { addToHistory, History, historyOf, PastQueryLink } from "./History";
import { callOf, type Found, Outcome } from "./Outcome";
import { locateError, patchOf } from "./rql";

const EXAMPLES_MAX = 3;
const PAST_SHOWN = 5;
const TYPING_PAUSE_MS = 500;

/** Returns an error message unless the parameters are a JSON object. */
function problemWith(parameters: string): string | undefined {
  try {
    if (!isObject(JSON.parse(parameters))) return 'The parameters must be an object, such as {"least": 10}.';
  } catch (error) {
    return `The parameters are not JSON: ${(error as Error).message}`;
  }
}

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

/**
 * Asks the server for the syntax error of a query once typing pauses. An error at the very end is ignored, because the
 * query is merely unfinished.
 */
function useSyntaxMark(database: string, text: string): Mark | undefined {
  const [found, setFound] = useState<{ text: string; mark?: Mark }>();
  useEffect(() => {
    if (!text.trim()) return;
    const controller = new AbortController();
    const timer = setTimeout(async () => {
      const { value } = await ask<{ Error: string | null }>(
        { path: databasePath(database, "queries/check"), body: { Query: text } },
        controller.signal,
      );
      const mark = locateError(text, value?.Error ?? undefined);
      if (value) setFound({ text, mark: mark && mark.from < text.trimEnd().length ? mark : undefined });
    }, TYPING_PAUSE_MS);
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [text]);
  return found?.text === text ? found.mark : undefined;
}

interface FormProps {
  database: string;
  query: string;
  parameters: string;
  /** The error of the last run. */
  error?: string;
  isRunning: boolean;
  onRun: () => void;
  onCancel: () => void;
}

/** Shows the editor of the query and its parameters. Running it puts both into the URL. */
function QueryForm({ database, query, parameters, error, isRunning, onRun, onCancel }: FormProps) {
  const [draft, setDraft] = useState({ query, parameters });
  useLayoutEffect(() => setDraft({ query, parameters }), [query, parameters]);
  const collections = Object.keys(useContext(KnownCollections)?.Collections ?? {});
  const complete = useMemo(() => completion(database, collections), [JSON.stringify(collections)]);
  const typo = useSyntaxMark(database, draft.query);
  const refusal = draft.query === query ? error : undefined;

  function run(event?: Event) {
    event?.preventDefault();
    if (draft.query.trim()) addToHistory(database, draft.query, draft.parameters);
    go(linkWith({ ...draft, start: "" }));
    onRun();
  }

  return (
    <form class="editor" onSubmit={run}>
      <Editor
        label="RQL"
        language="rql"
        placeholder="For example: from Products where Price > $least order by Name"
        complete={complete}
        takesFocus={!query}
        value={draft.query}
        onChange={(text) => setDraft((last) => ({ ...last, query: text }))}
        onSubmit={run}
        mark={locateError(query, refusal) ?? typo}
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
          onInput={(event) => setDraft({ ...draft, parameters: event.currentTarget.value })}
          onKeyDown={(key) => key.key === "Enter" && run(key)}
        />
        {isRunning && (
          <button type="button" class="waiting" onClick={onCancel}>
            Cancel the query
          </button>
        )}
        <button type="submit" class="primary" aria-busy={isRunning}>
          {patchOf(draft.query) ? "Preview" : "Run"} <kbd aria-hidden>Ctrl+Enter</kbd>
        </button>
      </div>
      {typo && !refusal && <p class="trouble">{typo.message}</p>}
    </form>
  );
}

/** Runs the query in the URL and shows its results. */
export function Query({ database }: { database: string }) {
  const { query = "", parameters = "" } = route.value.given;
  const asked = { database, query, parameters: parameters.trim() || "{}" };
  const error = problemWith(asked.parameters);
  const call = query.trim() && !error ? callOf(asked) : undefined;
  /** `over` is the response that was shown when this run began. */
  const [run, setRun] = useState<{ over?: Answer<Found>; cancelled?: unknown }>({});
  // `cancelled` is the body of the request that the user cancelled. Withdrawing the call aborts that request.
  const isCancelled = call && run.cancelled === call.body;
  const answer = useAnswer<Found>(isCancelled ? undefined : call, undefined, run);
  const isRunning = Boolean(call) && !isCancelled && (answer === run.over || !(answer.value || answer.error));
  return (
    <>
      <Heading title="Query">
        {call && <CopyRequest call={call} />}
        <History database={database} />
      </Heading>
      <QueryForm
        database={database}
        query={query}
        parameters={parameters}
        error={answer.error}
        isRunning={isRunning}
        onRun={() => setRun({ over: answer })}
        onCancel={() => setRun({ cancelled: call!.body })}
      />
      {error ? (
        <Problem error={error} />
      ) : !call ? (
        <Examples database={database} />
      ) : isCancelled ? (
        <p class="note" role="status">
          The query was cancelled.
        </p>
      ) : answer.value ? (
        <Outcome key={`${query} ${parameters}`} asked={asked} found={answer.value} />
      ) : (
        <Pending answer={answer} />
      )}
    </>
  );
}
