// The row of query tabs, and the hook that keeps the tabs in step with the URL and with other windows.
import { useLayoutEffect, useMemo, useReducer, useRef } from "preact/hooks";
import { linkWith, linkWithin, replace, route } from "../../route";
import { useUnsaved } from "../../unsaved";
import { hasUnrunText, QueryTabs, type Tab } from "./tabs";
import "./query.css";

const TITLE_LENGTH_MAX = 80;
/** All arguments of the page but `database`. The tabs outlast a change of these. */
const PAGE_ARGUMENTS = ["tab", "query", "parameters", "view", "start", "size", "x", "y"];

/** Returns the tabs of a database, with that of the URL selected, and a function to call after changing them. */
export function useQueryTabs(database: string): [QueryTabs, () => void] {
  const { tab: id, query = "", parameters = "" } = route.value.given;
  const tabs = useMemo(() => new QueryTabs(database, () => localStorage), [database]);
  const [, redraw] = useReducer<number, void>((count) => count + 1, 0);
  // This happens while drawing, so that the results of one tab never appear below the text of another.
  useMemo(() => tabs.open({ query, parameters }, id), [tabs, id, query, parameters]);
  useLayoutEffect(() => {
    if (route.value.given.tab !== tabs.selected.id) replace(linkWith({ tab: tabs.selected.id }));
  });
  useLayoutEffect(() => {
    function follow({ key }: StorageEvent) {
      tabs.follow(key ?? "");
      redraw();
    }
    addEventListener("storage", follow);
    return () => removeEventListener("storage", follow);
  }, [tabs]);
  useUnsaved(tabs.hasUnstoredText, PAGE_ARGUMENTS);
  return [tabs, redraw];
}

function titleOf({ query }: Tab): string {
  const line = query.replace(/\s+/g, " ").trim();
  return line.slice(0, TITLE_LENGTH_MAX) || "Empty query";
}

/** Shows a button for each tab. On one of them, the arrow keys, Home and End switch tabs, and Delete closes it. */
export function TabBar({ tabs, onChange }: { tabs: QueryTabs; onChange: () => void }) {
  const bar = useRef<HTMLElement>(null);
  const wantsFocus = useRef(false);
  useLayoutEffect(() => {
    const button = bar.current!.querySelector<HTMLElement>("[aria-current=true]")!;
    button.parentElement!.scrollIntoView({ block: "nearest", inline: "nearest" });
    if (wantsFocus.current) button.focus();
    wantsFocus.current = false;
  }, [tabs.selected.id, tabs.all.length]);

  /** Puts what the selected tab has run into the URL, which runs a query again and previews a patch. */
  function showSelected() {
    replace(linkWithin("databases/query", { ...tabs.selected.ran, tab: tabs.selected.id }));
    onChange();
  }

  function select(tab: Tab) {
    if (tab === tabs.selected) return;
    wantsFocus.current = true;
    tabs.select(tab);
    showSelected();
  }

  function add(event: Event) {
    (event.currentTarget as HTMLElement).blur(); // lets the new editor take the focus
    tabs.add();
    showSelected();
  }

  function close(tab: Tab) {
    if (hasUnrunText(tab) && !confirm("Close this tab? Its text has not been run, so it is not in History.")) return;
    const wasSelected = tab === tabs.selected;
    wantsFocus.current = true;
    tabs.close(tab);
    if (wasSelected) showSelected();
    else onChange();
  }

  function onKeyDown(event: KeyboardEvent, position: number) {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const targets: Record<string, number> = { ArrowLeft: position - 1, ArrowRight: position + 1, Home: 0, End: -1 };
    if (event.key === "Delete") close(tabs.all[position]);
    else if (event.key in targets) select(tabs.all.at(targets[event.key]) ?? tabs.all[0]);
    else return;
    event.preventDefault();
  }

  return (
    <nav ref={bar} class="query-tabs" aria-label="Query tabs">
      <ul>
        {tabs.all.map((tab, position) => {
          const isSelected = tab === tabs.selected;
          return (
            <li key={tab.id} class={isSelected ? "selected" : ""}>
              <button
                type="button"
                title={titleOf(tab)}
                aria-current={isSelected}
                onClick={() => select(tab)}
                onKeyDown={(event) => onKeyDown(event, position)}
              >
                {hasUnrunText(tab) && <span class="unrun" role="img" aria-label="Not run:" />}
                {titleOf(tab)}
              </button>
              <button
                type="button"
                aria-label={`Close tab ${position + 1}`}
                tabIndex={isSelected ? 0 : -1}
                onClick={() => close(tab)}
              >
                ×
              </button>
            </li>
          );
        })}
      </ul>
      <button type="button" aria-label="New tab" title="New tab" onClick={add}>
        +
      </button>
    </nav>
  );
}
