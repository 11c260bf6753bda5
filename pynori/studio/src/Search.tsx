// The search box in the header. It finds pages, databases and collections by name, and documents by an id prefix.
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { type JsonObject, metadata } from "./json";
import { isOfDatabase, PAGES } from "./pages";
import { documentLink, KnownCollections } from "./parts/basics";
import { go, link } from "./route";
import { databasePath, useAnswer } from "./server";
import { may } from "./session";

const NAMES_SHOWN = 6;
const IDS_SHOWN = 8;
// The server refuses a prefix of more than 512 bytes, and a character takes at most four.
const ID_LENGTH_MAX = 128;

type Option = [title: string, kind: string, address: string];

/**
 * Returns the suggestions for what was typed: matching names first, then matching document ids, and last an offer to
 * open the text itself as an id.
 */
function useOptions(typed: string, database: string, databases: string[]): Option[] {
  const known = useContext(KnownCollections);
  const path = databasePath(database, "docs", {
    startsWith: typed.slice(0, ID_LENGTH_MAX),
    metadataOnly: true,
    pageSize: IDS_SHOWN,
  });
  const found = useAnswer<{ Results: JsonObject[] }>(typed && known ? { path } : undefined).value?.Results ?? [];
  const wanted = typed.toLowerCase();
  const named: Option[] = [
    ...PAGES.filter((page) => page.title && may(page.needs) && (database || !isOfDatabase(page))).map(
      (page): Option => [page.title!, "page", link(page.page, isOfDatabase(page) ? { database } : {})],
    ),
    ...Object.keys(known?.Collections ?? {}).map(
      (collection): Option => [collection, "collection", link("databases/documents", { database, collection })],
    ),
    ...databases.map((name): Option => [name, "database", link("databases/documents", { database: name })]),
  ];
  const place = ([title]: Option) => title.toLowerCase().indexOf(wanted);
  const ids = found.map((document) => metadata(document, "@id")).filter((id) => id.toLowerCase().startsWith(wanted));
  const isListed = ids.some((id) => id.toLowerCase() === wanted);
  return [
    ...named
      .filter((option) => place(option) >= 0)
      .sort((one, other) => place(one) - place(other))
      .slice(0, NAMES_SHOWN),
    ...ids.map((id): Option => [id, "document", documentLink(id)]),
    ...(database && !isListed ? [[typed, "open this id", documentLink(typed)] as Option] : []),
  ];
}

/** Shows the search box with its list of suggestions. Ctrl+K focuses it, and the arrow keys choose a suggestion. */
export function Search({
  database,
  databases,
  onFocus,
}: {
  database: string;
  databases: string[];
  onFocus: () => void;
}) {
  const input = useRef<HTMLInputElement>(null);
  const [{ text, active }, setState] = useState({ text: "", active: 0 });
  const found = useOptions(text.trim(), database, databases);
  const options = text.trim() ? found : [];
  const chosen = Math.min(active, options.length - 1);
  const clear = () => setState({ text: "", active: 0 });
  useEffect(() => {
    function focus(event: KeyboardEvent) {
      if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      input.current!.focus();
    }
    addEventListener("keydown", focus);
    return () => removeEventListener("keydown", focus);
  }, []);

  function open(address: string) {
    clear();
    go(address);
  }
  function onKeyDown(event: KeyboardEvent) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && options.length) setState({ text, active: (chosen + step + options.length) % options.length });
    else if (event.key === "Enter" && !event.isComposing && options[chosen]) open(options[chosen][2]);
    else if (event.key === "Escape") clear();
    else return;
    event.preventDefault();
  }

  return (
    <div class="search" role="search">
      <input
        ref={input}
        role="combobox"
        aria-label="Go to"
        placeholder={database ? "Go to id or page (Ctrl+K)" : "Go to (Ctrl+K)"}
        spellcheck={false}
        aria-expanded={options.length > 0}
        aria-controls="found"
        aria-activedescendant={options.length ? `found-${chosen}` : undefined}
        autocomplete="off"
        value={text}
        onInput={(event) => setState({ text: event.currentTarget.value, active: 0 })}
        onKeyDown={onKeyDown}
        onFocus={onFocus}
        onBlur={clear}
      />
      <div
        id="found"
        role="listbox"
        aria-label="Matches"
        hidden={!options.length}
        onMouseDown={(event) => event.preventDefault()}
      >
        {options.map(([title, kind, address], index) => (
          // biome-ignore lint/a11y/useKeyWithClickEvents: the input keeps the focus, and handles the keys for its options
          <div
            id={`found-${index}`}
            tabIndex={-1}
            role="option"
            aria-selected={index === chosen}
            onClick={() => open(address)}
          >
            <bdi>{title}</bdi> <small class="quiet">{kind}</small>
          </div>
        ))}
      </div>
    </div>
  );
}
