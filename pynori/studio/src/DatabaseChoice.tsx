// The box in the header that switches to another database, and the memory of the recently opened ones.
import { useEffect, useState } from "preact/hooks";
import { bestMatches, compareNames } from "./names";
import type { PageEntry } from "./pages";
import { link } from "./route";
import { Suggesting } from "./Suggesting";
import { recall, remember } from "./session";

const RECENT_MAX = 5;
const STORED_AS = "recent databases";

/** Returns those of `names` that were opened lately in this browser, the latest first. */
export const recentDatabases = (names: string[]) =>
  recall<string[]>(STORED_AS, []).filter((name) => names.includes(name));

interface Props {
  entry?: PageEntry;
  database: string;
  names: string[];
  onOpen: () => void;
}

/** Lists all databases, or those that match what is typed. A page without a menu entry leads to the one above it. */
export function DatabaseChoice({ entry, database, names, onOpen }: Props) {
  // This is undefined while the list is closed.
  const [typed, setTyped] = useState<string>();
  const exists = names.includes(database);
  useEffect(() => {
    if (exists) remember(STORED_AS, [...new Set([database, ...recentDatabases(names)])].slice(0, RECENT_MAX));
  }, [database, exists]);
  const page = entry?.title ? entry.page : (entry?.under ?? "databases/documents");
  const recent = recentDatabases(names);
  const ordered = [...new Set([database, ...recent, ...names.toSorted(compareNames)])];
  const matches = typed === undefined ? [] : bestMatches(ordered, typed, (name) => name);

  function noteOf(name: string): string {
    if (name === database) return "open";
    return recent.includes(name) ? "recent" : "";
  }

  function open() {
    setTyped(typed ?? "");
    onOpen();
  }

  return (
    <div class="search switch">
      <Suggesting
        label="Database"
        placeholder={database}
        text={typed ?? database}
        suggestions={matches.map((name) => ({
          title: name,
          note: noteOf(name),
          address: link(page, { database: name }),
        }))}
        onText={setTyped}
        onOpen={open}
        onClose={() => setTyped(undefined)}
      />
    </div>
  );
}
