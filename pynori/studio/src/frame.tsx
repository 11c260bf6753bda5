// The frame around every page: the header and the footer.

import { effect } from "@preact/signals";
import { useContext, useState } from "preact/hooks";
import { ActiveAlerts, alertCount } from "./alerts";
import { isConnected } from "./connection";
import { DatabaseChoice } from "./DatabaseChoice";
import { counted } from "./format";
import { guideOf } from "./guides";
import { isOfDatabase, PAGES, type PageEntry } from "./pages";
import { Action } from "./parts/Action";
import { Icon } from "./parts/Icon";
import { History } from "./parts/performing";
import { link, route } from "./route";
import { Search } from "./Search";
import { SignOut } from "./SignIn";
import { databasePath, refresh, urlOf, useAnswer } from "./server";
import { caller, hasToken, health, isEmbedded, may, nodeTag, remember, theme } from "./session";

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

/** Shows the links to the server's pages that the user may open. */
function Menu({ entry }: { entry?: PageEntry }) {
  const entries = PAGES.filter((page) => page.title && !isOfDatabase(page) && may(page.needs));
  return (
    <nav class="tabs grow" aria-label="Server">
      {entries.map(({ page, title }) => (
        <a href={link(page, {})} aria-current={page === (entry?.under ?? entry?.page)}>
          {title}
        </a>
      ))}
    </nav>
  );
}

/** Shows the header with the server's menu, the choice of database, the search box, the guide and the Refresh button. */
export function Head({ entry, database }: { entry?: PageEntry; database: string }) {
  // This counts how often a search was begun. The names of the databases are fetched again each time.
  const [searches, setSearches] = useState(0);
  const countSearch = () => setSearches(searches + 1);
  const call = (database || searches) && !isEmbedded.value ? { path: "databases?namesOnly=true" } : undefined;
  const names = useAnswer<{ Databases: string[] }>(call, undefined, searches).value?.Databases ?? [];
  return (
    <header class="bar">
      <button type="button" class="skip" onClick={() => document.querySelector("main")!.focus()}>
        Skip to the content
      </button>
      <a class="brand" href="#databases">
        <img src="icon.svg" alt="" width="26" height="26" />
        Pynori
      </a>
      <Menu entry={entry} />
      {database && <DatabaseChoice entry={entry} database={database} names={names} onOpen={countSearch} />}
      <Search database={database} databases={names} onFocus={countSearch} />
      {entry?.page !== "manual" && (
        <a
          class="button guide"
          href={link("manual", { file: guideOf(entry, route.value.given) })}
          target="_blank"
          rel="noopener"
          title="Open the guide to this page in a new tab"
        >
          <Icon name="book" />
          Guide
        </a>
      )}
      <button type="button" onClick={refresh}>
        Refresh
      </button>
    </header>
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

/** Shows the number of alerts as a link to a page that lists them. */
export function AlertCount({ address }: { address: string }) {
  const alerts = alertCount(useContext(ActiveAlerts));
  return alerts ? (
    <a class="badge warning" href={address}>
      {counted(alerts, "alert")}
    </a>
  ) : null;
}

/** Shows the footer with the node's health, the recent actions, the certificate, the theme and the version. */
export function Foot({ version }: { version?: string }) {
  const node = health.value;
  const links = { Health: "health", ...(may("operator") ? { Metrics: "metrics" } : {}), Routes: "debug/routes" };
  return (
    <footer class="bar quiet">
      {!isConnected.value ? (
        <span class="badge warning">Not connected</span>
      ) : (
        node && (
          <span class={node.problems.length ? "badge warning" : "badge"}>
            Node {node.node_tag} is {node.status}
          </span>
        )
      )}
      <AlertCount address="#databases" />
      <ContinueTest />
      <span class="problems">
        {node?.problems.length ? (
          <a href="#server" title={node.problems.join("\n")}>
            {node.problems.join(" · ").replace(/`(pynori [^`]+)`/g, "$1")}
          </a>
        ) : null}
      </span>
      <History />
      {node && Object.entries(links).map(([title, path]) => <a href={urlOf(path)}>{title}</a>)}
      {caller.value && (
        <span>
          {hasToken() ? "Token" : "Certificate"} <bdi>{caller.value.Name}</bdi>
          {caller.value.NotAfter && `, valid until ${caller.value.NotAfter.slice(0, 10)}`}
        </span>
      )}
      {hasToken() && <SignOut />}
      <select aria-label="Theme" value={theme.value} onChange={(event) => (theme.value = event.currentTarget.value)}>
        <option value="system">System theme</option>
        <option value="light">Light</option>
        <option value="dark">Dark</option>
      </select>
      <span>
        Pynori {version}
        {!may("server") && " · read-only"}
      </span>
    </footer>
  );
}
