// The search box in the header. It finds pages, databases and collections by name, and documents by an id prefix.
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { type JsonObject, metadata } from "./json";
import { bestMatches } from "./names";
import { isOfDatabase, PAGES } from "./pages";
import { documentLink, KnownCollections } from "./parts/basics";
import { link } from "./route";
import { Suggesting, type Suggestion } from "./Suggesting";
import { databasePath, useAnswer } from "./server";
import { may } from "./session";

const NAMES_SHOWN = 6;
const IDS_SHOWN = 8;
// The server refuses a prefix of more than 512 bytes, and a character takes at most four.
const ID_LENGTH_MAX = 128;

/**
 * Returns the suggestions for what was typed: matching names first, then matching document ids, and last an offer to
 * open the text itself as an id.
 */
function useSuggestions(typed: string, database: string, databases: string[]): Suggestion[] {
  const known = useContext(KnownCollections);
  const path = databasePath(database, "docs", {
    startsWith: typed.slice(0, ID_LENGTH_MAX),
    metadataOnly: true,
    pageSize: IDS_SHOWN,
  });
  const found = useAnswer<{ Results: JsonObject[] }>(typed && known ? { path } : undefined).value?.Results ?? [];
  const wanted = typed.toLowerCase();
  const named: Suggestion[] = [
    ...PAGES.filter((page) => page.title && may(page.needs) && (database || !isOfDatabase(page))).map((page) => ({
      title: page.title!,
      note: "page",
      address: link(page.page, isOfDatabase(page) ? { database } : {}),
    })),
    ...Object.keys(known?.Collections ?? {}).map((collection) => ({
      title: collection,
      note: "collection",
      address: link("databases/documents", { database, collection }),
    })),
    ...databases.map((name) => ({
      title: name,
      note: "database",
      address: link("databases/documents", { database: name }),
    })),
  ];
  const ids = found.map((document) => metadata(document, "@id")).filter((id) => id.toLowerCase().startsWith(wanted));
  const isListed = ids.some((id) => id.toLowerCase() === wanted);
  return [
    ...bestMatches(named, typed, ({ title }) => title).slice(0, NAMES_SHOWN),
    ...ids.map((id) => ({ title: id, note: "document", address: documentLink(id) })),
    ...(database && !isListed ? [{ title: typed, note: "open this id", address: documentLink(typed) }] : []),
  ];
}

/** Shows the search box with its list of suggestions. Ctrl+K focuses it. */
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
  const [text, setText] = useState("");
  const suggestions = useSuggestions(text.trim(), database, databases);
  useEffect(() => {
    function focus(event: KeyboardEvent) {
      if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      input.current!.focus();
    }
    addEventListener("keydown", focus);
    return () => removeEventListener("keydown", focus);
  }, []);

  return (
    <div class="search" role="search">
      <Suggesting
        inputRef={input}
        label="Go to"
        placeholder={database ? "Go to id or page (Ctrl+K)" : "Go to (Ctrl+K)"}
        text={text}
        suggestions={text.trim() ? suggestions : []}
        onText={setText}
        onOpen={onFocus}
        onClose={() => setText("")}
      />
    </div>
  );
}
