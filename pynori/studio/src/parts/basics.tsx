// Small parts that all pages share.
import { type ComponentChildren, createContext } from "preact";
import { useContext, useEffect, useState } from "preact/hooks";
import { linkWithin, route } from "../route";
import type { Answer, Collections } from "../server";

export const KnownCollections = createContext<Collections | undefined>(undefined);

export function Heading({ title, note, children }: { title: string; note?: string; children?: ComponentChildren }) {
  const { database } = route.value.given;
  useEffect(() => {
    document.title = [title, database, "Pynori"].filter(Boolean).join(" · ");
  }, [title, database]);
  return (
    <div class="bar">
      <h1>{title}</h1>
      <span class="quiet grow">{note}</span>
      <div class="bar">{children}</div>
    </div>
  );
}

/** What stands in the place of an answer that has no value. */
export function Pending({ answer }: { answer: Answer<unknown> }) {
  if (answer.error) return <pre class="error" role="alert">{answer.error}</pre>;
  return <p class="quiet waiting" role="status">Loading …</p>;
}

export function Empty({ title, children }: { title: string; children: ComponentChildren }) {
  return <div class="empty"><h2>{title}</h2>{children}</div>;
}

export function Copy({ label, text }: { label: string; text: string }) {
  const [isCopied, setCopied] = useState(false);
  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      setCopied(true);
      setTimeout(() => setCopied(false), 1_500);
    } catch {
      prompt(label, text); // a page without TLS has a clipboard only on localhost
    }
  }
  return <button type="button" onClick={copy}>{isCopied ? "Copied" : label}</button>;
}

export function Moment({ utc }: { utc: string }) {
  const shown = new Date(utc).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });
  return <time dateTime={utc} title={utc}>{shown}</time>;
}

export const documentLink = (id: string) => linkWithin("databases/edit", { id });

/** Tells whether a text looks like the id of a document: the name of a collection, a slash, and one word. */
export function useIsId(): (text: string) => boolean {
  const names = new Set(Object.keys(useContext(KnownCollections)?.Collections ?? {}).map((each) => each.toLowerCase()));
  return (text) => names.has(/^([^/]+)\/\S{1,500}$/.exec(text)?.[1].toLowerCase() ?? "");
}
