// The entry point: shows the page that the URL names. Data from the server is always rendered as text, never as HTML.

import { effect } from "@preact/signals";
import { render } from "preact";
import { useErrorBoundary, useLayoutEffect, useRef } from "preact/hooks";
import { ActiveAlerts, type Alert } from "./alerts";
import { isConnected, watchConnection } from "./connection";
import { Foot, Head } from "./frame";
import { isOfDatabase, needsInstance, PAGES, type PageEntry } from "./pages";
import { isServed, NotServed } from "./pages/start/state";
import { Empty, Heading, KnownCollections, lazy, Pending, Problem, Reload } from "./parts/basics";
import { Notices } from "./parts/performing";
import { route } from "./route";
import { Sidebar } from "./Sidebar";
import { SignInAgain, SignInPage } from "./SignIn";
import {
  type Answer,
  ask,
  askEarly,
  type Collections,
  type Database,
  databasePath,
  needsSignIn,
  pathOf,
  refreshes,
  useAnswer,
} from "./server";
import { type Caller, caller, credential, isEmbedded, may } from "./session";
import { hasUnsavedWork } from "./unsaved";

const POLL_MS = 3_000;
const ALERTS_POLL_MS = 10_000; // on pages that only count the alerts
const COMPONENTS = new Map(PAGES.map((page) => [page, lazy(page.load)]));

const entryNow = () => PAGES.find((page) => page.page === route.value.page);
const stateCall = (name: string) => ({ path: pathOf("databases", { name }) });

/**
 * Shows the page of `entry`, or says why it cannot: the page failed, does not exist or is not allowed, or this node
 * does not serve its database.
 */
function Content({ entry, database, state }: { entry?: PageEntry; database: string; state: Answer<Database> }) {
  const [error] = useErrorBoundary((thrown) => console.error(thrown));
  // A page that was shown once stays, so that an editor is not lost when its database is closed.
  const wasServed = useRef(false);
  if (error)
    return (
      <>
        <Heading title="This page failed" />
        <Problem error={`${error}`} />
        <Reload />
      </>
    );
  // Typed work also outlasts a sign-in with a token that lacks the page's permission.
  const isKept = wasServed.current && hasUnsavedWork();
  if (entry && (may(entry.needs) || isKept) && (database || !isOfDatabase(entry))) {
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
        : `Your ${credential()} does not allow this page`;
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

/** Draws the frame and the current page. It polls the alerts, and the current database with its collections. */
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
  const listsAlerts = page === "databases" || page === "server";
  const alerts = useAnswer<{ Alerts: Alert[] }>(
    may("server") ? { path: "alerts" } : undefined,
    listsAlerts ? POLL_MS : ALERTS_POLL_MS,
  ).value?.Alerts;
  const main = useRef<HTMLElement>(null);
  const isFirst = useRef(true);
  // After navigation, move the keyboard focus into the new page.
  useLayoutEffect(() => {
    if (!isFirst.current && !main.current!.contains(document.activeElement))
      main.current!.focus({ preventScroll: true });
    isFirst.current = false;
  }, [page, database, given.id, given.collection, given.file]);
  return (
    <KnownCollections.Provider value={known}>
      <ActiveAlerts.Provider value={alerts ?? []}>
        <Head entry={entry} database={database} />
        <div class={database ? "workspace" : "workspace whole"}>
          {database && <Sidebar entry={entry} database={database} known={known} />}
          <main ref={main} tabIndex={-1}>
            {!isConnected.value && (
              <p class="error gone" role="alert">
                The server does not respond. This page may be out of date, and is refreshed when the server is back.
              </p>
            )}
            {needsSignIn.value && <SignInAgain />}
            <Content key={`${page} ${database}`} entry={entry} database={database} state={state} />
          </main>
        </div>
        <Foot version={version} />
        <Notices />
      </ActiveAlerts.Provider>
    </KnownCollections.Provider>
  );
}

/** Asks the server which certificate or token the browser has presented, and stores it in `caller`. */
async function identify() {
  const { value } = await ask<Caller | Record<string, never> | null>({ path: "certificates/whoami" });
  if (value?.SecurityClearance) caller.value = value as Caller; // an embedded database sends {}
}

/**
 * Starts the Studio. No page is drawn before the user's permissions are known, but the page's code and its first data
 * are fetched in the meantime.
 */
async function start() {
  const { page, given } = route.value;
  for (const call of given.database
    ? [stateCall(given.database)]
    : page === "databases"
      ? [{ path: "databases" }, { path: "alerts" }]
      : [])
    askEarly(call);
  COMPONENTS.get(entryNow()!)?.preload();
  const root = document.getElementById("studio")!;
  const stopOffering = effect(() => {
    if (needsSignIn.value) render(<SignInPage />, root);
  });
  const [build] = await Promise.all([
    ask<{ PynoriVersion: string; IsEmbedded?: boolean }>({ path: "build/version" }),
    identify(),
  ]);
  stopOffering();
  isEmbedded.value = Boolean(build.value?.IsEmbedded);
  render(<Studio version={build.value?.PynoriVersion} />, root);
  // Permissions may change, so they are read again after every refresh. Calling `refreshes` subscribes to those.
  effect(() => {
    if (refreshes() && location.protocol === "https:") identify();
  });
  watchConnection();
}

start();
