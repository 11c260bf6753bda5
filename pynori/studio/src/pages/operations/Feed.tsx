// A live list of events from one node or all. Each node is polled separately, so a silent node delays no other.
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { count } from "../../format";
import { type Json, stringify } from "../../json";
import { download, Empty, Pending } from "../../parts/basics";
import { Argument, filtered } from "../../parts/display";
import { List, type ListColumn } from "../../parts/List";
import { route } from "../../route";
import { type Answer, ask } from "../../server";
import { nodeTag } from "../../session";
import { NodeChoice, useNodeTags } from "../cluster/topology";

const [POLL_MS, KEPT_MAX, SHOWN_MAX] = [1_000, 2_000, 200];

/**
 * The response to one poll. `Cursor` says where the next poll continues, and `Missed` counts the entries that the node
 * dropped before they were fetched.
 */
export interface Page<Entry> {
  Cursor: number;
  Missed: number;
  Entries: Entry[];
  ThresholdMs?: number;
  Level?: string;
}

/**
 * Polls each node and returns, by tag, its last response with the entries of all its responses, newest first. The tag
 * "" stands for this node.
 */
function usePages<Entry>(path: string, tags: string[], isPaused: boolean) {
  const [answers, setAnswers] = useState<Record<string, Answer<Page<Entry>>>>({});
  const cursors = useRef(new Map<string, number>());
  useEffect(() => {
    if (isPaused) return;
    const controller = new AbortController();
    async function poll(node: string) {
      const after = cursors.current.get(node);
      const query = new URLSearchParams({
        ...(node && { node }),
        ...(after !== undefined && { after: String(after) }),
      });
      const { value, error, status } = await ask<Page<Entry>>(
        { path: `${path}${path.includes("?") ? "&" : "?"}${query}` },
        controller.signal,
      );
      if (controller.signal.aborted) return;
      if (value) cursors.current.set(node, value.Cursor);
      const joined = (last?: Page<Entry>) =>
        value
          ? {
              ...value,
              Missed: value.Missed + (last?.Missed ?? 0),
              Entries: [...value.Entries.toReversed(), ...(last?.Entries ?? [])].slice(0, KEPT_MAX),
            }
          : last;
      setAnswers((last) => ({ ...last, [node]: { error, status, value: joined(last[node]?.value) } }));
      setTimeout(poll, error ? 5 * POLL_MS : POLL_MS, node);
    }
    for (const tag of tags) poll(tag);
    return () => controller.abort();
  }, [isPaused]);
  return answers;
}

interface Props<Entry> {
  label: string;
  path: string;
  columns: ListColumn<Entry>[];
  timeOf: (entry: Entry) => string;
  /** Tells whether an entry is left out. */
  hides?: (entry: Entry) => boolean;
  /** Draws further controls for the toolbar. */
  controls?: (page: Page<Entry>, rows: Entry[]) => ComponentChildren;
  /** Returns the text that is shown while there are no entries. */
  empty: (page: Page<Entry>) => string;
}

/** Merges the entries of the nodes by time, and shows them with a filter and buttons to pause and download. */
function Entries<Entry>({
  label,
  path,
  tags,
  columns,
  timeOf,
  hides,
  controls,
  empty,
}: Props<Entry> & { tags: string[] }) {
  const [isPaused, setPaused] = useState(false);
  const answers = usePages<Entry>(path, tags, isPaused);
  const pages = Object.entries(answers).flatMap(([tag, { value }]) => (value ? [{ tag, ...value }] : []));
  const page = pages.find((page) => page.tag === nodeTag.value) ?? pages[0];
  // This maps each entry that is not hidden to the tag of its node.
  const nodes = new Map(
    pages.flatMap(({ tag, Entries: entries }) =>
      entries.filter((entry) => !hides?.(entry)).map((entry) => [entry, tag] as const),
    ),
  );
  const kept = [...nodes.keys()].toSorted(
    (one, other) => Number(timeOf(one) < timeOf(other)) - Number(timeOf(one) > timeOf(other)),
  );
  const rows = route.value.given.filter ? filtered(kept, (entry) => Object.values(entry as object).join(" ")) : kept;
  const missed = pages.reduce((sum, nodePage) => sum + nodePage.Missed, 0);
  const lineOf = (entry: Entry) =>
    `${stringify({ ...(tags.length > 1 && { Node: nodes.get(entry) }), ...entry } as Json)}\n`;
  return (
    <>
      <div class="bar filters">
        <NodeChoice offersAll />
        <Argument name="filter" label="Filter" />
        {page && controls?.(page, rows)}
        <span class="grow" />
        <button type="button" onClick={() => setPaused(!isPaused)}>
          {isPaused ? "Resume" : "Pause"}
        </button>
        <button
          type="button"
          disabled={!rows.length}
          onClick={() => download(`${label.toLowerCase().replace(" ", "-")}.jsonl`, rows.toReversed().map(lineOf))}
        >
          Download
        </button>
      </div>
      {Object.values(answers).map((answer) => answer.error && answer.status && <Pending answer={answer} />)}
      {!Object.keys(answers).length && <Pending answer={{}} />}
      {page && (
        <List
          label={label}
          rows={rows.slice(0, SHOWN_MAX)}
          columns={
            tags.length > 1 ? columns.toSpliced(1, 0, { title: "Node", cell: (entry) => nodes.get(entry) }) : columns
          }
        >
          <Empty title={kept.length ? "Nothing matches the filter" : `No ${label.toLowerCase()} yet`}>
            <p>{empty(page)}</p>
          </Empty>
        </List>
      )}
      {rows.length > SHOWN_MAX && (
        <p class="quiet">
          The newest {SHOWN_MAX} of {count(rows.length)} are shown. Filter them, or download all.
        </p>
      )}
      {missed > 0 && (
        <p class="quiet">{count(missed)} entries were missed, because they came faster than they were fetched.</p>
      )}
    </>
  );
}

/** Shows the events of the node in the URL, or of all nodes. Another choice of nodes starts the list again. */
export function Feed<Entry>(props: Props<Entry>) {
  const all = useNodeTags();
  const { node } = route.value.given;
  if (!all) return <Pending answer={{}} />;
  const tags = node ? [node] : all.length > 1 ? all : [""];
  return <Entries key={`${props.path} ${tags}`} {...props} tags={tags} />;
}
