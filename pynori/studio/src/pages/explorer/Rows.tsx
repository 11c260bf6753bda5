// Shows the selected documents as a table, as JSON or as a schema, with the controls, the menus and the side panel.

import type { ComponentChildren } from "preact";
import { useContext, useEffect, useMemo, useRef, useState } from "preact/hooks";
import { type JsonObject, metadata, valueAt } from "../../json";
import { chosenTab, Empty, KnownCollections, Problem, Tabs } from "../../parts/basics";
import { titlesOf } from "../../parts/columns";
import { JsonView } from "../../parts/JsonView";
import { type CellAction, type Exploring, type Sorting, Table } from "../../parts/Table";
import { linkWith, paging, replace, route } from "../../route";
import { may } from "../../session";
import { isShortened, PAGE_SIZE, usePages } from "../documents/pagesOf";
import { Schema } from "../documents/Schema";
import { Selected } from "../documents/Selected";
import { ColumnChoice, useColumns } from "./ColumnChoice";
import { type Exploration, pageCallOf, select, showDocument, type Target } from "./exploration";
import { FilterForm } from "./FilterForm";
import { IndexProgress } from "./IndexNotes";
import { ColumnMenu, ValueMenu } from "./menus";
import { canQuery, searchedPaths } from "./queries";
import { SelectionBar } from "./SelectionBar";
import { SidePanel } from "./SidePanel";
import { argumentsOf, needsQuery } from "./selection";
import type { Edit } from "./ValueEditor";
import { cellSteps } from "./values";
import { orderCaveats } from "./wording";

const VIEWS = ["Table", "JSON", "Schema"];
const SCROLL_PAUSE_MS = 200;

type Menu =
  | { kind: "column"; anchor: HTMLElement; title: string }
  | { kind: "filter"; anchor: HTMLElement; path?: string; position?: number }
  | { kind: "value"; anchor: HTMLElement; target: Target };

/** Keeps the top row in the address, for the browser's Back button and for links. */
function useTopRow(): { start: number; onTop: (index: number) => void } {
  const timer = useRef<number | undefined>(undefined);
  useEffect(() => () => clearTimeout(timer.current), []);
  function onTop(index: number) {
    const { hash } = location;
    clearTimeout(timer.current);
    timer.current = setTimeout(
      () => location.hash === hash && replace(linkWith({ start: index ? `${index}` : "" })),
      SCROLL_PAUSE_MS,
    );
  }
  return { start: paging().start, onTop };
}

/** A click on a title sorts by it, numbers and timestamps descending. The second reverses that, and the third ends it. */
function sortingOf(exploration: Exploration): Sorting {
  const { order } = exploration.selection;
  function signOf(title: string) {
    if (order?.path !== title) return 0;
    return order.isDescending ? -1 : 1;
  }
  function turn(path: string) {
    const types = exploration.subject.fields.find((field) => field.path === path)?.types;
    const startsDescending = path === "@last-modified" || Boolean(types?.has("number") || types?.has("timestamp"));
    if (order?.path !== path) select(exploration, { order: { path, isDescending: startsDescending } });
    else if (order.isDescending === startsDescending)
      select(exploration, { order: { path, isDescending: !startsDescending } });
    else select(exploration, { order: undefined });
  }
  return { signOf, turn };
}

/** Holds the ticked rows, and forgets them when `listKey` changes, since they may no longer be on the screen. */
function useTicked(listKey: string) {
  const [ticked, setTicked] = useState(new Map<string, JsonObject>());
  const clear = () => setTicked(new Map());
  useEffect(clear, [listKey]);
  function set(rows: JsonObject[], isTicked: boolean) {
    const next = new Map(ticked);
    for (const row of rows) {
      if (isTicked) next.set(metadata(row, "@id"), row);
      else next.delete(metadata(row, "@id"));
    }
    setTicked(next);
  }
  return { rows: [...ticked.values()], has: (row: JsonObject) => ticked.has(metadata(row, "@id")), set, clear };
}

interface Props {
  exploration: Exploration;
  /** The newest documents of the collection. They give the columns, so that a filter removes none. */
  sample: JsonObject[];
  /** The first page, once it is loaded. The table fetches the others. */
  rows?: JsonObject[];
  total: number;
  /** Stands above the documents. */
  notice?: ComponentChildren;
  /** Stands instead of the documents. */
  obstacle?: ComponentChildren;
  onEdit: (edit: Edit) => void;
  afterOwnEdits: (row: JsonObject) => JsonObject;
}

/** Tells whether the index of the selection may lack documents because they are archived. */
function mayHideArchived({ selection, documentCount }: Exploration, sample: JsonObject[], total?: number): boolean {
  if (!needsQuery(selection)) return false;
  if (sample.some((row) => metadata(row, "@flags").includes("Archived"))) return true;
  const isOnlySorted = !selection.filters.length && !selection.search && selection.limit === undefined;
  return isOnlySorted && total !== undefined && total < documentCount;
}

export function Rows({ exploration, sample, rows, total, notice, obstacle, onEdit, afterOwnEdits }: Props) {
  const { database, subject, selection } = exploration;
  const listKey = JSON.stringify(argumentsOf(selection));
  const pageCall = pageCallOf(exploration);
  const { error, unusual, isStale, ...pages } = usePages(pageCall, rows, total, exploration.version);
  const [chosen, choose] = useColumns(database, subject.collection);
  const ticked = useTicked(listKey);
  const topRow = useTopRow();
  const [menu, setMenu] = useState<Menu>();
  const closeMenu = () => setMenu(undefined);
  const toggleMenu = (opened: Menu) => setMenu(menu?.anchor === opened.anchor ? undefined : opened);
  useEffect(closeMenu, [listKey]);
  const models = useMemo(() => [...new Set([...sample, ...(rows ?? []), ...unusual])], [sample, rows, unusual]);
  const isMixed = Object.keys(useContext(KnownCollections)?.Collections ?? {}).length > 1 && !subject.collection;
  const usual = titlesOf(models, isMixed).filter((title) => title !== "@index-score");
  const titles = chosen ?? usual;
  const sortedPath = selection.order?.path;
  const caveats = useMemo(
    () => (sortedPath ? orderCaveats(models.map((row) => valueAt(row, sortedPath))) : []),
    [models, sortedPath],
  );
  const view = chosenTab(VIEWS);
  const shownId = route.value.given.show;

  function editorOf({ id, steps, shown, anchor }: Target) {
    if (!steps || !may("write")) return undefined;
    return () => {
      closeMenu();
      onEdit({ id, steps, shown, anchor });
    };
  }

  function onTarget(action: CellAction, target: Target) {
    if (action === "preview") showDocument(target.id);
    else if (action === "menu") toggleMenu({ kind: "value", anchor: target.anchor, target });
    else editorOf(target)?.();
  }

  const exploring: Exploring = {
    sorting: sortingOf(exploration),
    hasMenu: (title) => canQuery(subject, title),
    onMenu: (title, anchor) => toggleMenu({ kind: "column", anchor, title }),
    mayEdit: may("write"),
    currentId: shownId,
    onCell(action, row, { title, of }, anchor, index) {
      const id = metadata(row, "@id");
      const isField = !title.startsWith("@") || subject.names.has(title);
      const steps = isField ? cellSteps(row, title, new Set(models.flatMap(Object.keys))) : undefined;
      const path = canQuery(subject, title) ? title : undefined;
      if (shownId && action !== "preview") replace(linkWith({ show: id })); // an open panel follows the user
      onTarget(action, { id, path, steps, value: of(row), shown: row, isShortened: isShortened(row), anchor, index });
    },
  };

  function documents() {
    if (obstacle) return obstacle;
    if (rows?.length === 0 && !notice)
      return (
        <Empty title="No document matches">
          {selection.search && (
            <p>
              The search covers only these fields, which the newest documents have: {searchedPaths(subject).join(", ")}.
              For another field, add a filter that looks for words. A name such as report.pdf, a code such as
              INV-2024-001 and an e-mail address are one word each, and are found only by their beginning.
            </p>
          )}
          {selection.filters.length > 0 && (
            <p>A filter tells 1 from "1", and Ann from ann. The menu of a column lists the values that there are.</p>
          )}
        </Empty>
      );
    if (view === "Schema") {
      const noun = needsQuery(selection) ? "first result" : "newest document";
      return <Schema pageCall={pageCall} size={selection.limit ?? Number.POSITIVE_INFINITY} noun={noun} />;
    }
    if (view === "JSON") return <JsonView value={rows ?? []} />;
    return (
      <Table
        rows={models}
        chosen={titles}
        isMixed={isMixed}
        source={{ listKey, total, ...pages, ...topRow }}
        selection={{ all: rows ?? [], has: ticked.has, set: ticked.set }}
        exploring={exploring}
      />
    );
  }

  const jsonNotes = [
    total > PAGE_SIZE && `The first ${PAGE_SIZE} documents are shown.`,
    rows?.some(isShortened) && "Large documents are shortened.",
  ];
  const finalTotal = rows && !notice && !isStale ? total : undefined;
  const archivedNote =
    mayHideArchived(exploration, sample, finalTotal) && "Filters and orders leave out archived documents.";
  const notes = [archivedNote, ...caveats, ...(view === "JSON" ? jsonNotes : [])].filter(Boolean);
  const menuProps = { exploration, onClose: closeMenu };
  return (
    <>
      <SelectionBar
        exploration={exploration}
        onFilterForm={(anchor, position) => toggleMenu({ kind: "filter", anchor, position })}
      >
        <Tabs names={VIEWS} />
        <ColumnChoice rows={models} usual={usual} chosen={chosen} choose={choose} />
      </SelectionBar>
      {notice || (isStale && <IndexProgress documentCount={exploration.documentCount} />)}
      {notes.length > 0 && <p class="note">{notes.join(" ")}</p>}
      <Problem error={error} />
      <div class={shownId ? "explorer fills has-side" : "explorer fills"}>
        <div class="stack">
          {documents()}
          {ticked.rows.length > 0 && (
            <Selected database={database} rows={ticked.rows.map(afterOwnEdits)} clear={ticked.clear} />
          )}
        </div>
        {shownId && <SidePanel key={shownId} exploration={exploration} id={shownId} onTarget={onTarget} />}
      </div>
      {menu?.kind === "column" && (
        <ColumnMenu
          key={menu.title}
          {...menuProps}
          {...menu}
          onFilterForm={(path) => setMenu({ kind: "filter", anchor: menu.anchor, path })}
          onHide={menu.title === "@id" ? undefined : () => choose(titles.filter((title) => title !== menu.title))}
        />
      )}
      {menu?.kind === "filter" && <FilterForm key={`${menu.path} ${menu.position}`} {...menuProps} {...menu} />}
      {menu?.kind === "value" && <ValueMenu {...menuProps} target={menu.target} onEdit={editorOf(menu.target)} />}
    </>
  );
}
