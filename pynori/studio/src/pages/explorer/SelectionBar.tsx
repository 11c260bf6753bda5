// The controls above the table: the search, the chips of the filters and of the order, the limit, and the RQL.
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { count } from "../../format";
import { metadata } from "../../json";
import { CopyRequest } from "../../parts/CopyRequest";
import { linkWithin } from "../../route";
import { databasePath, post, urlOf, useAnswer } from "../../server";
import { may } from "../../session";
import { queryProgram } from "../../snippets/python";
import { listing, PAGE_SIZE, type Page } from "../documents/pagesOf";
import { type Exploration, select } from "./exploration";
import { FilterText } from "./menus";
import { ignoredWordsOf, queryByIds, searchedPaths, wholeQuery } from "./queries";
import { EVERYTHING, needsQuery } from "./selection";
import { mixedTimesCaveat } from "./timestamps";
import { sentenceOf, speltNumberCaveat } from "./wording";

const LIMITS = [3, 10, 100];
const NAMED_IDS_MAX = 100;

function Chip({ label, onRemove, children }: { label: string; onRemove: () => void; children: ComponentChildren }) {
  return (
    <li class="chip">
      {children}
      <button type="button" class="remove" aria-label={`Remove: ${label}`} onClick={onRemove} />
    </li>
  );
}

function SearchBox({ exploration }: { exploration: Exploration }) {
  const { search } = exploration.selection;
  const [text, setText] = useState(search);
  useEffect(() => setText(search), [search]);
  function submit(event: Event) {
    event.preventDefault();
    select(exploration, { search: text.trim() });
  }
  return (
    <form class="joined text-search" onSubmit={submit}>
      <input
        type="search"
        aria-label="Search the text"
        placeholder="Search text and ids"
        value={text}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      <button type="submit">Find</button>
    </form>
  );
}

function Limits({ exploration }: { exploration: Exploration }) {
  const { limit } = exploration.selection;
  const offered = [...new Set([...LIMITS, limit ?? LIMITS[0]])].sort((one, other) => one - other);
  return (
    <div class="limits" role="group" aria-label="Limit">
      <span class="quiet">First</span>
      {offered.map((size) => (
        <button
          type="button"
          aria-label={`First ${count(size)}`}
          aria-pressed={size === limit}
          onClick={() => select(exploration, { limit: size })}
        >
          {count(size)}
        </button>
      ))}
      <button type="button" aria-pressed={!limit} onClick={() => select(exploration, { limit: undefined })}>
        All
      </button>
    </div>
  );
}

interface Props {
  exploration: Exploration;
  /** Opens the form for a new filter, or for the one at `position`. */
  onFilterForm: (anchor: HTMLElement, position?: number) => void;
  /** Further controls. */
  children: ComponentChildren;
}

function Chips({ exploration, onFilterForm }: Omit<Props, "children">) {
  const { filters, search, order } = exploration.selection;
  const direction = order?.isDescending ? "descending" : "ascending";
  return (
    <div class="bar">
      <ul class="chips" aria-label="Filters">
        {filters.map((filter, position) => (
          <Chip
            label={sentenceOf(filter)}
            onRemove={() => select(exploration, { filters: filters.toSpliced(position, 1) })}
          >
            <button
              type="button"
              title={sentenceOf(filter)}
              onClick={(event) => onFilterForm(event.currentTarget, position)}
            >
              <FilterText filter={filter} />
            </button>
          </Chip>
        ))}
        {search && (
          <Chip label={`search for ${search}`} onRemove={() => select(exploration, { search: "" })}>
            <span title={`In ${["@id", ...searchedPaths(exploration.subject)].join(", ")}`}>
              <span class="quiet">id or words begin with</span> <bdi class="value">{search}</bdi>
            </span>
          </Chip>
        )}
        {order && (
          <Chip label={`order by ${order.path}`} onRemove={() => select(exploration, { order: undefined })}>
            <span>
              <bdi>{order.path}</bdi> <span class="quiet">{direction}</span>
            </span>
          </Chip>
        )}
      </ul>
      <button type="button" class="plain" onClick={() => select(exploration, EVERYTHING)}>
        Clear all
      </button>
    </div>
  );
}

/** Returns the RQL of the documents on the screen. There is none for a listing that is cut after many rows. */
function useQuery({ database, subject, selection, documentCount }: Exploration): string | undefined {
  const listedCount = needsQuery(selection) ? undefined : selection.limit;
  const call = listedCount && listedCount <= NAMED_IDS_MAX && listing(database, subject.collection, 0, listedCount);
  const rows = useAnswer<Page>(call || undefined, undefined, documentCount).value?.Results;
  if (!listedCount) return wholeQuery(subject, selection);
  const ids = rows?.map((row) => metadata(row, "@id")) ?? [];
  return ids.length ? queryByIds(subject, ids) : undefined;
}

/** Shows the RQL of the documents on the screen, with the ways to take it elsewhere. */
function QueryLine({ exploration }: { exploration: Exploration }) {
  const { database, subject, selection } = exploration;
  const { collection: name } = subject;
  const query = useQuery(exploration);
  if (!query) return null;
  const pageSize = selection.limit ?? PAGE_SIZE;
  const call = needsQuery(selection)
    ? post(databasePath(database, "queries"), { Query: query, PageSize: pageSize })
    : { path: databasePath(database, name ? "collections/docs" : "docs", { name, pageSize }) };
  const hasProgram = needsQuery(selection) && may("server");
  return (
    <div class="rql">
      <code title={query}>{query}</code>
      <a href={linkWithin("databases/query", { query })}>Query these</a>
      <CopyRequest
        call={call}
        program={hasProgram ? () => queryProgram(urlOf(""), database, query, "{}") : undefined}
      />
    </div>
  );
}

export function SelectionBar({ exploration, onFilterForm, children }: Props) {
  const { subject, selection } = exploration;
  const caveats = new Set(
    selection.filters.flatMap((filter) => mixedTimesCaveat(subject, filter) ?? speltNumberCaveat(filter) ?? []),
  );
  const searched = selection.filters.filter(([, operator]) => operator === "words").map(([, , words]) => words);
  const ignored = ignoredWordsOf([selection.search, ...searched].join(" "));
  return (
    <>
      <div class="bar controls">
        <SearchBox exploration={exploration} />
        <button
          type="button"
          class="funnel"
          aria-haspopup="dialog"
          onClick={(event) => onFilterForm(event.currentTarget)}
        >
          Add a filter
        </button>
        <Limits exploration={exploration} />
        <span class="grow" />
        {children}
      </div>
      {needsQuery(selection) && <Chips exploration={exploration} onFilterForm={onFilterForm} />}
      <QueryLine exploration={exploration} />
      {[...caveats].map((caveat) => (
        <p class="note warning">{caveat}</p>
      ))}
      {ignored.length > 0 && <p class="note">A search cannot find very common English words: {ignored.join(", ")}.</p>}
    </>
  );
}
