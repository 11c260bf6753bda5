// Small parts that all pages share.
import { type ComponentChildren, type ComponentType, createContext } from "preact";
import { useContext, useEffect, useLayoutEffect, useMemo, useState } from "preact/hooks";
import { isConnected } from "../connection";
import { dateOf } from "../format";
import { linkWith, linkWithin, paging, route } from "../route";
import type { Answer, Collections } from "../server";
import { nodeTag } from "../session";

/** The collections of the current database with their counts, or undefined until they are loaded. */
export const KnownCollections = createContext<Collections | undefined>(undefined);

/** Returns the collection that the example in a new definition reads. */
export const useFirstCollection = () =>
  Object.keys(useContext(KnownCollections)?.Collections ?? {}).find((name) => !name.startsWith("@")) ?? "Orders";

/** Shows the title of a page with its buttons, and sets the title of the browser's tab. */
export function Heading({ title, note, children }: { title: string; note?: string; children?: ComponentChildren }) {
  const { database } = route.value.given;
  const tag = nodeTag.value;
  useEffect(() => {
    document.title = (tag ? `[${tag}] ` : "") + [title, database, "Pynori"].filter(Boolean).join(" · ");
  }, [title, database, tag]);
  return (
    <div class="bar">
      <h1>{title}</h1>
      <span class="quiet grow">{note}</span>
      <div class="bar">{children}</div>
    </div>
  );
}

/** Stands in for a response that has no value, by showing its error or that it is still loading. */
export function Pending({ answer }: { answer: Answer<unknown> }) {
  if (answer.isUnreachable && !isConnected.value) return <p class="quiet">Waiting for the server …</p>;
  if (answer.error)
    return (
      <pre class="error" role="alert">
        {answer.error}
      </pre>
    );
  return (
    <p class="quiet waiting" aria-busy>
      Loading …
    </p>
  );
}

export function Empty({ title, children }: { title: string; children?: ComponentChildren }) {
  return (
    <div class="empty">
      <h2>{title}</h2>
      {children}
    </div>
  );
}

/** Copies a text, or throws an Error. A page without TLS has `navigator.clipboard` only on localhost. */
async function writeToClipboard(text: string): Promise<void> {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  function supply(event: ClipboardEvent) {
    event.clipboardData!.setData("text/plain", text);
    event.preventDefault();
  }
  document.addEventListener("copy", supply);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", supply);
  if (!isCopied) throw new Error("The browser refused to copy.");
}

interface CopyProps {
  label: string;
  /** The visible text of the button, if it is shorter than `label`. */
  caption?: string;
  /** A function is asked for the text at the time of the click. */
  text: string | (() => string | undefined);
}

/** Shows a button that copies a text to the clipboard. */
export function Copy({ label, caption, text: given }: CopyProps) {
  const [isCopied, setCopied] = useState(false);
  async function copy() {
    const text = typeof given === "string" ? given : given();
    if (text === undefined) return;
    try {
      await writeToClipboard(text);
      setCopied(true);
      setTimeout(() => setCopied(false), 1_500);
    } catch {
      prompt(label, text);
    }
  }
  return (
    <button type="button" aria-label={caption && !isCopied ? label : undefined} onClick={copy}>
      {isCopied ? "Copied" : (caption ?? label)}
    </button>
  );
}

let momentFormat: Intl.DateTimeFormat | undefined; // making one takes longer than drawing a row

/** Shows a timestamp in the user's time zone, with the original as a tooltip. */
export function Moment({ utc }: { utc: string }) {
  const date = dateOf(utc);
  momentFormat ??= new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
  return (
    <time dateTime={utc} title={utc}>
      {Number.isNaN(+date) ? utc : momentFormat.format(date)}
    </time>
  );
}

export const documentLink = (id: string) => linkWithin("databases/edit", { id });

/** Tells whether a text looks like the id of a document: the name of a collection, a slash, and one word. */
export function useIsId(): (text: string) => boolean {
  const names = Object.keys(useContext(KnownCollections)?.Collections ?? {});
  return useMemo(() => {
    const known = new Set(names.map((name) => name.toLowerCase()));
    return (text) => known.has(/^([^/]+)\/\S{1,500}$/.exec(text)?.[1].toLowerCase() ?? "");
  }, [names.join("/")]);
}

export const Problem = ({ error }: { error?: string | null }) =>
  error ? (
    <pre class="error" role="alert">
      {error}
    </pre>
  ) : null;

/** Returns the tab that the URL names in `argument`, or else the first one. */
export const chosenTab = (names: readonly string[], argument = "view") =>
  names.find((name) => name === route.value.given[argument]) ?? names[0];

interface TabsProps {
  names: readonly string[];
  argument?: string;
  label?: string;
  counts?: Record<string, number | undefined>;
  /** Keeps the position in the list when the tab changes, for tabs that show the same rows in different ways. */
  keepsPage?: boolean;
}

export function Tabs({ names, argument = "view", label = "View", counts = {}, keepsPage }: TabsProps) {
  const chosen = chosenTab(names, argument);
  return (
    <nav class="tabs" aria-label={label}>
      {names.map((name) => (
        <a
          href={linkWith({ [argument]: name, start: keepsPage ? route.value.given.start : "" })}
          aria-current={name === chosen}
        >
          {name}
          {counts[name] ? (
            <>
              {" "}
              <span class="badge plain">{counts[name]}</span>
            </>
          ) : null}
        </a>
      ))}
    </nav>
  );
}

/** Shows many tabs under the titles of their groups. */
export function GroupedTabs({ groups }: { groups: [title: string, names: string[]][] }) {
  const chosen = chosenTab(groups.flatMap(([, names]) => names));
  return (
    <nav class="tab-groups" aria-label="View">
      {groups.map(([title, names]) => (
        <div role="group" aria-label={title}>
          <small aria-hidden="true">{title}</small>
          <div class="tabs">
            {names.map((name) => (
              <a href={linkWith({ view: name, start: "" })} aria-current={name === chosen}>
                {name}
              </a>
            ))}
          </div>
        </div>
      ))}
    </nav>
  );
}

export const Reload = () => (
  <div>
    <button type="button" onClick={() => location.reload()}>
      Reload the page
    </button>
  </div>
);

/** A component whose code is fetched when it is first drawn, or by `preload`. */
export function lazy<Props extends object>(load: () => Promise<ComponentType<Props>>) {
  let Loaded: ComponentType<Props> | undefined;
  const preload = async () =>
    Boolean(Loaded) ||
    load().then(
      (component) => {
        Loaded = component;
        return true;
      },
      () => false,
    );
  function Lazy(props: Props) {
    const [hasLoaded, setLoaded] = useState<boolean>();
    useLayoutEffect(() => void (Loaded || preload().then(setLoaded)), []);
    if (Loaded) return <Loaded {...props} />;
    // A browser does not try a module again that it has failed to fetch.
    return hasLoaded === false ? (
      <>
        <p class="note">This part of the Studio could not be loaded.</p>
        <Reload />
      </>
    ) : (
      <Pending answer={{}} />
    );
  }
  return Object.assign(Lazy, { preload });
}

/** Offers a text or a blob as a file to save. */
export function download(name: string, content: BlobPart | BlobPart[]): void {
  const href = URL.createObjectURL(new Blob([content].flat(), { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** Shows a change vector as a badge for each entry, with the node's tag and the etag. */
export const Vector = ({ text }: { text: string }) => (
  <>
    {text.split(/, */).map((entry) => (
      <span class="badge" title={entry}>
        {entry.split("-")[0]}
      </span>
    ))}
  </>
);

/** Links to the rows before and after those from the address's `start`. */
export function Pager({ size, hasMore }: { size: number; hasMore: boolean }) {
  const { start } = paging();
  if (!start && !hasMore) return null;
  return (
    <div class="bar">
      {start > 0 && (
        <a class="button" href={linkWith({ start: `${Math.max(0, start - size)}` })}>
          Previous
        </a>
      )}
      {hasMore && (
        <a class="button" href={linkWith({ start: `${start + size}` })}>
          Next
        </a>
      )}
    </div>
  );
}
