// The Studio: chooses the page that the address names. Whatever comes from the server is drawn as text.
import { render } from "preact";
import { useErrorBoundary, useLayoutEffect, useState } from "preact/hooks";
import { Foot, Head, Sidebar } from "./frame";
import { PAGES, type PageEntry, isOfDatabase } from "./pages";
import { Notices } from "./parts/actions";
import { Empty, Heading, KnownCollections, Problem, lazy } from "./parts/basics";
import { route } from "./route";
import { type Collections, databasePath, useAnswer } from "./server";
import { type Caller, type Health, caller, health, isEmbedded, may } from "./session";

const POLL_MS = 5_000;
const COMPONENTS = new Map(PAGES.map((each) => [each, lazy(each.load)]));

function Content({ entry, database }: { entry?: PageEntry; database: string }) {
  const [error] = useErrorBoundary((thrown) => console.error(thrown));
  if (error) return <><Heading title="This page failed" /><Problem error={`${error}\nReload the page to try again.`} /></>;
  if (entry && may(entry.needs) && (database || !isOfDatabase(entry))) {
    const Page = COMPONENTS.get(entry)!;
    return <Page database={database} />;
  }
  const reason = !entry || may(entry.needs) ? "There is no page at this address"
    : isEmbedded.value ? "This page needs a server" : "Your certificate does not allow this page";
  return <><Heading title="Not available" /><Empty title={reason}><p><a href="#databases">Show the databases</a></p></Empty></>;
}

function Workspace({ version }: { version?: string }) {
  const { page, given } = route.value;
  const entry = PAGES.find((each) => each.page === page);
  const database = (entry && isOfDatabase(entry) && given.database) || "";
  const known = useAnswer<Collections>(database ? { path: databasePath(database, "collections/stats") } : undefined, POLL_MS).value;
  return (
    <KnownCollections.Provider value={known}>
      <Head entry={entry} database={database} />
      <div class={database ? "workspace" : "workspace whole"}>
        {database && <Sidebar entry={entry} known={known} />}
        <main tabIndex={-1}><Content key={`${page} ${database}`} entry={entry} database={database} /></main>
      </div>
      <Foot version={version} />
      <Notices />
    </KnownCollections.Provider>
  );
}

function Studio() {
  const build = useAnswer<{ PynoriVersion: string; IsEmbedded?: boolean }>({ path: "build/version" });
  const who = useAnswer<Caller | null>({ path: "certificates/whoami" });
  const state = useAnswer<Health>(isEmbedded.value ? undefined : { path: "health", alsoAnswers: 503 }, POLL_MS).value;
  const [isKnown, setKnown] = useState(false); // no page is drawn before it is known what the caller may see
  useLayoutEffect(() => {
    if (build.value) isEmbedded.value = Boolean(build.value.IsEmbedded);
    if (who.value?.SecurityClearance) caller.value = who.value;
    if (state?.problems) health.value = state; // a server that is stopping responds with an error
    if ([build, who].every((each) => each.status || each.error)) setKnown(true);
  }, [build, who, state]);
  return isKnown ? <Workspace version={build.value?.PynoriVersion} /> : null;
}

render(<Studio />, document.getElementById("studio")!);
