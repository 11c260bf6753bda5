// The Studio: chooses the page that the address names. Whatever comes from the server is drawn as text.
import { render } from "preact";
import { Foot, Head, type Health, Sidebar } from "./frame";
import { Backups } from "./pages/Backups";
import { Databases } from "./pages/Databases";
import { Document } from "./pages/Document";
import { Documents } from "./pages/Documents";
import { Query } from "./pages/Query";
import { KnownCollections } from "./parts/basics";
import { route } from "./route";
import { type Caller, type Collections, type Database, databasePath, useAnswer } from "./server";

const PAGES = new Map([
  ["databases/documents", Documents],
  ["databases/edit", Document],
  ["databases/query", Query],
  ["databases/backups", Backups],
]);

function Workspace({ database, isNode }: { database: string; isNode: boolean }) {
  const known = useAnswer<Collections>({ path: databasePath(database, "collections/stats") }).value;
  const Page = PAGES.get(route.value.page) ?? Documents;
  return (
    <KnownCollections.Provider value={known}>
      <div class="workspace">
        <Sidebar known={known} isNode={isNode} />
        <main><Page database={database} /></main>
      </div>
    </KnownCollections.Provider>
  );
}

function Studio() {
  const { database } = route.value.given;
  const listed = useAnswer<{ Databases: Database[] }>({ path: "databases" });
  const answered = useAnswer<Health>({ path: "health", alsoAnswers: 503 }).value;
  const health = answered?.problems && answered; // a server that is stopping answers 503 with an error
  const caller = useAnswer<Caller>({ path: "certificates/whoami" }).value;
  return (
    <>
      <Head databases={listed.value?.Databases ?? []} />
      {database ? <Workspace database={database} isNode={Boolean(health)} /> : (
        <Databases answer={listed} isNode={Boolean(health)} caller={caller} />
      )}
      <Foot health={health} caller={caller} />
    </>
  );
}

render(<Studio />, document.getElementById("studio")!);
