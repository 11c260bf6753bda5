// A query editor and its results. Running a query puts it into the address. That only reads: a patch shows its preview.
import { useContext, useLayoutEffect, useMemo, useState } from "preact/hooks";
import { queryOf } from "../../format";
import { isObject } from "../../json";
import type { Mark } from "../../jsonText";
import { Dialog } from "../../parts/actions";
import { Copy, Empty, Heading, KnownCollections, Moment, Pending, Problem } from "../../parts/basics";
import { Editor } from "../../parts/heavy";
import { List } from "../../parts/List";
import { go, linkWith, linkWithin, route } from "../../route";
import { asCurl, refresh, useAnswer } from "../../server";
import { recall, remember } from "../../session";
import { completion } from "./completion";
import { type Asked, type Found, Outcome, callOf } from "./Outcome";
import { markOf, patchOf } from "./rql";

const EXAMPLES_MAX = 3;
const HISTORY_MAX = 50;

interface Past {
  query: string;
  parameters: string;
  time: string;
}

const historyOf = (database: string) => recall<Past[]>(`queries/${database}`, []);

function problemWith(parameters: string): string | undefined {
  try {
    if (!isObject(JSON.parse(parameters))) return 'The parameters must be an object, such as {"least": 10}.';
  } catch (error) {
    return `The parameters are not JSON: ${(error as Error).message}`;
  }
}

function History({ database }: { database: string }) {
  const [isOpen, setOpen] = useState(false);
  const close = () => setOpen(false);
  const opener = ({ query, parameters }: Past) => <a href={linkWithin("databases/query", { query, parameters })} onClick={close}><code>{query}</code></a>;
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>History</button>
      {isOpen && (
        <Dialog title="Queries from this browser" isWide onClose={close}>
          <List
            label="History" rows={historyOf(database)}
            columns={[{ title: "Query", kind: "wrap", cell: opener }, { title: "Last run", cell: (each) => <Moment utc={each.time} /> }]}
          >
            <Empty title="No query has been run yet" />
          </List>
          <div><button type="button" onClick={() => (remember(`queries/${database}`, []), close())}>Clear the history</button></div>
        </Dialog>
      )}
    </>
  );
}

function Examples() {
  const largest = Object.entries(useContext(KnownCollections)?.Collections ?? {}).sort(([, one], [, other]) => other - one);
  const queries = [...largest.slice(0, EXAMPLES_MAX).map(([name]) => queryOf(name)), `${queryOf()} limit 10`];
  return (
    <Empty title="Write a query, or start with one of these">
      {queries.map((query) => <p><a href={linkWith({ query })}><code>{query}</code></a></p>)}
      <p>Ctrl+Space completes names. A query that ends with <code>{"update { this.Seen = true }"}</code> previews a patch.</p>
    </Empty>
  );
}

function QueryForm({ database, query, parameters, mark }: Asked & { mark?: Mark }) {
  const [draft, setDraft] = useState({ query, parameters });
  useLayoutEffect(() => setDraft({ query, parameters }), [query, parameters]);
  const collections = Object.keys(useContext(KnownCollections)?.Collections ?? {});
  const complete = useMemo(() => completion(database, collections), [JSON.stringify(collections)]);

  function run(event?: Event) {
    event?.preventDefault();
    const others = historyOf(database).filter((each) => each.query !== draft.query || each.parameters !== draft.parameters);
    if (draft.query.trim()) remember(`queries/${database}`, [{ ...draft, time: new Date().toISOString() }, ...others].slice(0, HISTORY_MAX));
    go(linkWith({ ...draft, start: "" }));
    refresh();
  }

  return (
    <form class="editor" onSubmit={run}>
      <Editor
        label="RQL" language="rql" placeholder="For example: from Products where Price > $least order by Name" complete={complete}
        value={draft.query} onChange={(text) => setDraft((last) => ({ ...last, query: text }))} onSubmit={run}
        mark={draft.query === query ? mark : undefined}
      />
      <div class="bar">
        <label for="parameters" class="quiet">Parameters</label>
        <input
          id="parameters" class="grow" placeholder='For example {"least": 10}' spellcheck={false} value={draft.parameters}
          onInput={(event) => setDraft({ ...draft, parameters: event.currentTarget.value })}
          onKeyDown={(key) => key.key === "Enter" && run(key)}
        />
        <button class="primary">{patchOf(draft.query) ? "Preview" : "Run"} <kbd aria-hidden>Ctrl+Enter</kbd></button>
      </div>
    </form>
  );
}

export function Query({ database }: { database: string }) {
  const { query = "", parameters = "" } = route.value.given;
  const asked = { database, query, parameters: parameters.trim() || "{}" };
  const error = problemWith(asked.parameters);
  const call = query.trim() && !error ? callOf(asked) : undefined;
  const answer = useAnswer<Found>(call);
  return (
    <>
      <Heading title="Query">{call && <Copy label="Copy as curl" text={asCurl(call)} />}<History database={database} /></Heading>
      <QueryForm database={database} query={query} parameters={parameters} mark={markOf(query, answer.error)} />
      {error ? <Problem error={error} /> : !call ? <Examples />
        : answer.value ? <Outcome key={`${query} ${parameters}`} asked={asked} found={answer.value} /> : <Pending answer={answer} />}
    </>
  );
}
