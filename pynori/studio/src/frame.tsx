// What stands around every page: the head, the menu of a database, the foot.
import { effect } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { count } from "./format";
import { PAGES, type PageEntry, isOfDatabase } from "./pages";
import { Action, History } from "./parts/actions";
import { documentLink } from "./parts/basics";
import { go, link, linkWithin, route } from "./route";
import { type Collections, type Database, databasePath, isConnected, refresh, urlOf, useAnswer } from "./server";
import { caller, health, may, nodeTag, remember, theme } from "./session";

const ICON_COLOURS = ["#14532d", "#17539c", "#8d3f9e", "#9a3410", "#0e6470"];

effect(() => {
  document.documentElement.style.colorScheme = theme.value === "system" ? "" : theme.value;
  remember("theme", theme.value);
});

// The icon of the browser's tab shows the node's tag.
effect(() => {
  const tag = nodeTag.value;
  if (!tag || !/^\w{1,4}$/.test(tag)) return;
  const icon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 40 40">
    <rect width="40" height="40" rx="9" fill="${ICON_COLOURS[tag.charCodeAt(0) % ICON_COLOURS.length]}"/>
    <text x="20" y="20" dy=".35em" text-anchor="middle" fill="#fff" font-family="sans-serif" font-weight="700"
      font-size="${Math.min(30, 48 / tag.length)}">${tag}</text></svg>`;
  document.querySelector<HTMLLinkElement>("link[rel=icon]")!.href = `data:image/svg+xml,${encodeURIComponent(icon)}`;
});

function GoToDocument() {
  const input = useRef<HTMLInputElement>(null);
  useEffect(() => {
    function focus(event: KeyboardEvent) {
      if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      input.current?.select();
    }
    addEventListener("keydown", focus);
    return () => removeEventListener("keydown", focus);
  }, []);

  function open(event: Event) {
    event.preventDefault();
    const id = input.current?.value.trim();
    if (id) go(documentLink(id));
  }

  return (
    <form role="search" onSubmit={open}>
      <input ref={input} aria-label="Go to document" placeholder="Go to document id (Ctrl+K)" spellcheck={false} />
    </form>
  );
}

function Menu({ entry, database, conflicts }: { entry?: PageEntry; database?: string; conflicts?: number }) {
  const entries = PAGES.filter((each) => each.title && isOfDatabase(each) === Boolean(database) && may(each.needs));
  return (
    <>
      {entries.map(({ page, title }) => (
        <a href={link(page, { database })} aria-current={page === (entry?.under ?? entry?.page)}>
          {title}{page === "databases/conflicts" && conflicts ? <> <span class="badge warning">{count(conflicts)}</span></> : null}
        </a>
      ))}
    </>
  );
}

function DatabaseChoice({ entry, database }: { entry?: PageEntry; database: string }) {
  const listed = useAnswer<{ Databases: Database[] }>({ path: "databases" }).value?.Databases ?? [];
  const page = entry?.title ? entry.page : "databases/documents";
  return (
    <select aria-label="Database" value={database} onChange={(event) => go(link(page, { database: event.currentTarget.value }))}>
      {[...new Set([...listed.map((each) => each.Name), database])].map((name) => <option key={name} value={name}>{name}</option>)}
    </select>
  );
}

export function Head({ entry, database }: { entry?: PageEntry; database: string }) {
  return (
    <header class="bar">
      <button type="button" class="skip" onClick={() => document.querySelector("main")!.focus()}>Skip to the content</button>
      <a class="brand" href="#databases"><img src="icon.svg" alt="" width="26" height="26" />Pynori</a>
      <nav class="tabs grow" aria-label="Server"><Menu entry={entry} /></nav>
      {database && <><DatabaseChoice entry={entry} database={database} /><GoToDocument /></>}
      <button type="button" onClick={refresh}>Refresh</button>
    </header>
  );
}

export function Sidebar({ entry, known }: { entry?: PageEntry; known?: Collections }) {
  const { page, given } = route.value;
  const collections = Object.entries(known?.Collections ?? {}).sort(([one], [other]) => one.localeCompare(other));
  const item = (title: string, documents?: number, collection?: string) => (
    <a
      href={linkWithin("databases/documents", { collection })} title={title}
      aria-current={page === "databases/documents" && given.collection === collection}
    >
      <bdi>{title}</bdi> <span class="quiet">{documents !== undefined && count(documents)}</span>
    </a>
  );
  return (
    <nav class="sidebar" aria-label="Database">
      <div class="pages"><Menu entry={entry} database={given.database} conflicts={known?.CountOfConflicts} /></div>
      <div class="collections">
        {item("All documents", known?.CountOfDocuments)}
        {collections.map(([name, documents]) => item(name, documents, name))}
      </div>
    </nav>
  );
}

/** The test drivers of the official clients open a page with `withStop`, and wait for the document Debug/Done. */
let pausedDatabase: string | undefined;

function ContinueTest() {
  const { withStop, database } = route.value.given;
  if (withStop === "true") pausedDatabase = database;
  if (!database || database !== pausedDatabase || !may("write")) return null;
  const call = { method: "PUT", path: databasePath(database, "docs", { id: "Debug/Done" }), body: {} };
  return <Action label="Continue test" kind="primary" call={call} done="The test continues." />;
}

export function Foot({ version }: { version?: string }) {
  const node = health.value;
  const links = { Health: "health", ...(may("operator") ? { Metrics: "metrics" } : {}), Routes: "debug/routes" };
  return (
    <footer class="bar quiet">
      {!isConnected.value ? <span class="badge warning">Not connected</span> : node && (
        <span class={node.problems.length ? "badge warning" : "badge"}>Node {node.node_tag} is {node.status}</span>
      )}
      <ContinueTest />
      <span class="grow">{node?.problems.join(" · ")}</span>
      <History />
      {node && Object.entries(links).map(([title, path]) => <a href={urlOf(path)}>{title}</a>)}
      {caller.value && <span>Certificate <bdi>{caller.value.Name}</bdi>, valid until {caller.value.NotAfter.slice(0, 10)}</span>}
      <select aria-label="Theme" value={theme.value} onChange={(event) => (theme.value = event.currentTarget.value)}>
        <option value="system">System theme</option>
        <option value="light">Light</option>
        <option value="dark">Dark</option>
      </select>
      <span>Pynori {version}{!may("server") && " · read-only"}</span>
    </footer>
  );
}
