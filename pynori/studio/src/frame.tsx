// What stands around every page: the head, the list of collections, the foot.
import { useEffect, useRef } from "preact/hooks";
import { count } from "./format";
import { documentLink } from "./parts/basics";
import { go, link, linkWithin, route } from "./route";
import { type Caller, type Collections, type Database, isConnected, isTenant, refresh, urlOf, useAnswer } from "./server";

export interface Health {
  status: string;
  node_tag: string;
  problems: string[];
}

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

export function Head({ databases }: { databases: Database[] }) {
  const { database } = route.value.given;
  const names = new Set([...databases.map((each) => each.Name), database]);
  return (
    <header class="bar">
      <a class="brand" href="#databases"><img src="icon.svg" alt="" width="26" height="26" />Pynori</a>
      {database && (
        <select
          aria-label="Database" value={database}
          onChange={(event) => go(link("databases/documents", { database: event.currentTarget.value }))}
        >
          {[...names].map((name) => <option key={name} value={name}>{name}</option>)}
        </select>
      )}
      <span class="grow" />
      {database && <GoToDocument />}
      <button type="button" onClick={refresh}>Refresh</button>
    </header>
  );
}

export function Sidebar({ known, isNode }: { known?: Collections; isNode: boolean }) {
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
    <nav class="sidebar" aria-label="Collections">
      <a href={linkWithin("databases/query")} aria-current={page === "databases/query"}>Query</a>
      {isNode && <a href={linkWithin("databases/backups")} aria-current={page === "databases/backups"}>Backups</a>}
      {item("All documents", known?.CountOfDocuments)}
      {collections.length > 0 && <p class="quiet">Collections</p>}
      {collections.map(([name, documents]) => item(name, documents, name))}
    </nav>
  );
}

export function Foot({ health, caller }: { health?: Health; caller?: Caller }) {
  const links = { Health: "health", ...(isTenant(caller) ? {} : { Metrics: "metrics" }), Routes: "debug/routes" };
  const version = useAnswer<{ PynoriVersion: string }>({ path: "build/version" }).value?.PynoriVersion;
  return (
    <footer class="bar quiet">
      {!isConnected.value ? <span class="badge warning">Not connected</span> : health && (
        <span class={health.problems.length ? "badge warning" : "badge"}>Node {health.node_tag} is {health.status}</span>
      )}
      <span class="grow">{health?.problems.join(" · ")}</span>
      {health && Object.entries(links).map(([title, path]) => <a href={urlOf(path)}>{title}</a>)}
      {caller && <span>Certificate <bdi>{caller.Name}</bdi>, valid until {caller.NotAfter.slice(0, 10)}</span>}
      <span>Pynori {version} · read-only</span>
    </footer>
  );
}
