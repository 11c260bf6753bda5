// The entry point: shows the page that the URL names. Data from the server is always rendered as text, never as HTML.
import { effect } from "@preact/signals";
import { render } from "preact";
import { useErrorBoundary, useLayoutEffect, useRef } from "preact/hooks";
import { isConnected, watchConnection } from "./connection";
import { Foot, Head, Sidebar } from "./frame";
import { isOfDatabase, needsInstance, PAGES, type PageEntry } from "./pages";
import { isServed, NotServed } from "./pages/start/state";
import { Notices } from "./parts/actions";
import { Empty, Heading, KnownCollections, lazy, Pending, Problem, Reload } from "./parts/basics";
import { route } from "./route";
import {
  type Answer,
  ask,
  askEarly,
  type Collections,
  type Database,
  databasePath,
  pathOf,
  refreshes,
  useAnswer,
} from "./server";
import { type Caller, caller, isEmbedded, may } from "./session";

const POLL_MS = 3_000;
const COMPONENTS = new Map(PAGES.map((page) => [page, lazy(page.load)]));

const entryNow = () => PAGES.find((page) => page.page === route.value.page);
const stateCall = (name: string) => ({ path: pathOf("databases", { name }) });

function Content({ entry, database, state }: { entry?: PageEntry; database: string; state: Answer<Database> }) {
  const [error] = useErrorBoundary((thrown) => console.error(thrown));
  const wasServed = useRef(false); // an editor stays open when its database is closed under it
  if (error)
    return (
      <>
        <Heading title="This page failed" />
        <Problem error={`${error}`} />
        <Reload />
      </>
    );
  if (entry && may(entry.needs) && (database || !isOfDatabase(entry))) {
    const Page = COMPONENTS.get(entry)!;
    wasServed.current ||= !needsInstance(entry) || Boolean(state.value && isServed(state.value));
    return wasServed.current ? (
      <Page database={database} />
    ) : state.value || state.status === 404 ? (
      <NotServed name={database} database={state.value} />
    ) : (
      <Pending answer={state} />
    );
  }
  const reason =
    !entry || may(entry.needs)
      ? "There is no page at this address"
      : isEmbedded.value
        ? "This page needs a server"
        : "Your certificate does not allow this page";
  return (
    <>
      <Heading title="Not available" />
      <Empty title={reason}>
        <p>
          <a href="#databases">Show the databases</a>
        </p>
      </Empty>
    </>
  );
}

function Studio({ version }: { version?: string }) {
  const { page, given } = route.value;
  const entry = entryNow();
  const database = (entry && isOfDatabase(entry) && given.database) || "";
  const state = useAnswer<Database>(database ? stateCall(database) : undefined, POLL_MS);
  const isHere = state.value && isServed(state.value);
  const known = useAnswer<Collections>(
    isHere ? { path: databasePath(database, "collections/stats") } : undefined,
    POLL_MS,
  ).value;
  const main = useRef<HTMLElement>(null);
  const isFirst = useRef(true);
  // After a link, the keyboard goes on in the new page.
  useLayoutEffect(() => {
    if (!isFirst.current && !main.current!.contains(document.activeElement))
      main.current!.focus({ preventScroll: true });
    isFirst.current = false;
  }, [page, database, given.id, given.collection]);
  return (
    <KnownCollections.Provider value={known}>
      <Head entry={entry} database={database} />
      <div class={database ? "workspace" : "workspace whole"}>
        {database && <Sidebar entry={entry} known={known} />}
        <main ref={main} tabIndex={-1}>
          {!isConnected.value && (
            <p class="error gone" role="alert">
              The server does not respond. This page may be out of date, and is refreshed when the server is back.
            </p>
          )}
          <Content key={`${page} ${database}`} entry={entry} database={database} state={state} />
        </main>
      </div>
      <Foot version={version} />
      <Notices />
    </KnownCollections.Provider>
  );
}

async function identify() {
  const { value } = await ask<Caller | null>({ path: "certificates/whoami" });
  if (value?.SecurityClearance) caller.value = value;
}

/** No page is drawn before it is known what the caller may see. Its code and its first data are fetched meanwhile. */
async function start() {
  const { page, given } = route.value;
  for (const call of given.database
    ? [stateCall(given.database)]
    : page === "databases"
      ? [{ path: "databases" }, { path: "alerts" }]
      : [])
    askEarly(call);
  COMPONENTS.get(entryNow()!)?.preload();
  const [build] = await Promise.all([
    ask<{ PynoriVersion: string; IsEmbedded?: boolean }>({ path: "build/version" }),
    identify(),
  ]);
  isEmbedded.value = Boolean(build.value?.IsEmbedded);
  render(<Studio version={build.value?.PynoriVersion} />, document.getElementById("studio")!);
  effect(() => void (refreshes() && location.protocol === "https:" && identify())); // permissions may have changed
  watchConnection();
}

start();
