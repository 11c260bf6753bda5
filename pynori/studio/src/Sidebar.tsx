// The menu of a database: its pages in groups that can be folded, and its collections.
import { signal } from "@preact/signals";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { count } from "./format";
import { hasText, orderCollections } from "./names";
import { isOfDatabase, MENU_GROUPS, type MenuGroup, PAGES, type PageEntry } from "./pages";
import { Icon } from "./parts/Icon";
import { go, linkWithin, route } from "./route";
import type { Collections } from "./server";
import { may, recall, remember } from "./session";

/** From so many collections on, they can be filtered and pinned. */
const MANY_COLLECTIONS = 15;

const narrowScreen = matchMedia("(max-width: 760px)"); // as in studio.css
const isNarrow = signal(narrowScreen.matches);
narrowScreen.addEventListener("change", () => {
  isNarrow.value = narrowScreen.matches;
});

/** Returns a list of names that the browser keeps, and a function that adds a name to it or takes it out. */
function useRememberedNames(storedAs: string): [string[], (name: string) => void] {
  const [names, setNames] = useState(() => recall<string[]>(storedAs, []));
  function toggle(name: string) {
    // The list is read again, because another tab may have changed it.
    const others = recall(storedAs, names).filter((other) => other !== name);
    const changed = names.includes(name) ? others : [...others, name];
    remember(storedAs, changed);
    setNames(changed);
  }
  return [names, toggle];
}

/** Shows the groups of pages. A narrow screen has room for only one open group, which closes when a page is chosen. */
function Pages({ entry, conflicts }: { entry?: PageEntry; conflicts?: number }) {
  const [folded, toggleFolded] = useRememberedNames("folded menus");
  const [openOnNarrow, setOpenOnNarrow] = useState<MenuGroup>();
  const current = entry?.under ?? entry?.page;
  const allowed = PAGES.filter((page) => page.title && isOfDatabase(page) && may(page.needs));
  const badgeAmong = (pages: PageEntry[]) =>
    Boolean(conflicts) &&
    pages.some(({ page }) => page === "databases/conflicts") && (
      <>
        {" "}
        <span class="badge warning">{count(conflicts!)}</span>
      </>
    );

  function toggle(group: MenuGroup) {
    if (isNarrow.value) setOpenOnNarrow(openOnNarrow === group ? undefined : group);
    else toggleFolded(group);
  }

  function drawGroup(group: MenuGroup) {
    const pages = allowed.filter((page) => (page.group ?? "Data") === group);
    if (!pages.length) return null;
    const isOpen = isNarrow.value ? openOnNarrow === group : !folded.includes(group);
    const hasCurrent = pages.some(({ page }) => page === current);
    return (
      <>
        <button type="button" class={hasCurrent ? "current" : ""} aria-expanded={isOpen} onClick={() => toggle(group)}>
          {group}
          {!isOpen && badgeAmong(pages)}
        </button>
        {isOpen && (
          <div role="group" aria-label={group}>
            {pages.map((page) => (
              <a
                href={linkWithin(page.page)}
                aria-current={page.page === current}
                onClick={() => setOpenOnNarrow(undefined)}
              >
                {page.icon && <Icon name={page.icon} />}
                {page.title}
                {badgeAmong([page])}
              </a>
            ))}
          </div>
        )}
      </>
    );
  }

  return <div class="pages">{MENU_GROUPS.map(drawGroup)}</div>;
}

/** Scrolls a list so that its current link is in the middle, unless it is in view. The page itself does not move. */
function revealCurrent(list: HTMLElement): void {
  const link = list.querySelector("[aria-current=true]")?.getBoundingClientRect();
  if (!link) return;
  const view = list.getBoundingClientRect();
  if (link.top < view.top || link.bottom > view.bottom) list.scrollTop += link.top - view.top - view.height / 2;
  if (link.left < view.left || link.right > view.right) list.scrollLeft += link.left - view.left;
}

function CollectionLinks({ database, known }: { database: string; known?: Collections }) {
  const { page, given } = route.value;
  const [filter, setFilter] = useState("");
  const [pinned, togglePinned] = useRememberedNames(`pinned collections/${database}`);
  const list = useRef<HTMLDivElement>(null);
  const counts = known?.Collections ?? {};
  const names = orderCollections(Object.keys(counts), pinned);
  const areMany = names.length >= MANY_COLLECTIONS;
  const shown = names.filter((name) => hasText(name, filter));
  const isCurrent = (name?: string) =>
    page === "databases/documents" && given.collection?.toLowerCase() === name?.toLowerCase();
  useLayoutEffect(
    () => revealCurrent(list.current!),
    [page, given.collection, Boolean(known), filter, pinned, isNarrow.value],
  );

  function onKeyDown(event: KeyboardEvent) {
    if (event.key === "Escape") setFilter("");
    if (event.key !== "Enter" || event.isComposing || !shown.length) return;
    const equal = shown.find((name) => name.toLowerCase() === filter.trim().toLowerCase());
    go(linkWithin("databases/documents", { collection: equal ?? shown[0] }));
  }

  const drawLink = (title: string, documents?: number, collection?: string) => (
    <a href={linkWithin("databases/documents", { collection })} title={title} aria-current={isCurrent(collection)}>
      <bdi>{title}</bdi> <span class="quiet">{documents !== undefined && count(documents)}</span>
    </a>
  );

  function drawCollection(name: string) {
    const isPinned = pinned.includes(name);
    return (
      <div key={name}>
        {drawLink(name, counts[name], name)}
        {(isPinned || (areMany && isCurrent(name))) && (
          <button
            type="button"
            aria-label={`Pin ${name}`}
            title={isPinned ? "Unpin" : "Pin to the top"}
            aria-pressed={isPinned}
            onClick={() => togglePinned(name)}
          >
            {isPinned ? "★" : "☆"}
          </button>
        )}
      </div>
    );
  }

  return (
    <div class="shelf">
      {(areMany || filter) && (
        <input
          type="search"
          aria-label="Filter the collections"
          placeholder={isNarrow.value ? "Filter" : `Filter ${count(names.length)} collections`}
          spellcheck={false}
          value={filter}
          onInput={(event) => setFilter(event.currentTarget.value)}
          onKeyDown={onKeyDown}
        />
      )}
      <div class="collections" ref={list}>
        {!filter && <div>{drawLink("All documents", known?.CountOfDocuments)}</div>}
        {shown.map(drawCollection)}
        {filter && !shown.length && <p class="quiet">No collection matches.</p>}
      </div>
    </div>
  );
}

export function Sidebar({ entry, database, known }: { entry?: PageEntry; database: string; known?: Collections }) {
  return (
    <nav class="sidebar" aria-label="Database">
      <Pages entry={entry} conflicts={known?.CountOfConflicts} />
      <CollectionLinks key={database} database={database} known={known} />
    </nav>
  );
}
