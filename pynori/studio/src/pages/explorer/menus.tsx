// The menus of a column's title and of a value.
import { useState } from "preact/hooks";
import { isTimestamp } from "../../fields";
import { count, dateOf } from "../../format";
import { isNumber, type Json, stringify } from "../../json";
import { Copy, useIsId } from "../../parts/basics";
import { Field } from "../../parts/Field";
import { hasParts, longTextOf } from "../../parts/readable";
import { addFilter, type Exploration, select, showDocument, type Target } from "./exploration";
import { Frequencies } from "./Frequencies";
import { Popover } from "./Popover";
import type { Filter } from "./selection";
import { scalarsOf } from "./values";
import { describe } from "./wording";

const ITEMS_MAX = 6; // of an array, for which a menu offers filters
const FILTERED_LENGTH_MAX = 2_000; // characters; a filter has to fit into the address

/** Shows a filter as its field, its comparison and its value. */
export function FilterText({ filter }: { filter: Filter }) {
  const [comparison, value] = describe(filter);
  return (
    <>
      <bdi>{filter[0]}</bdi> <span class="quiet">{comparison}</span> <bdi class="value">{value}</bdi>
    </>
  );
}

interface MenuProps {
  exploration: Exploration;
  onClose: () => void;
}

interface ColumnMenuProps extends MenuProps {
  title: string;
  anchor: HTMLElement;
  onFilterForm: (path: string) => void;
  onHide?: () => void;
}

export function ColumnMenu({ exploration, title, anchor, onFilterForm, onHide, onClose }: ColumnMenuProps) {
  // A column of objects or arrays offers the fields within them.
  const isWithin = (path: string) => path === title || path.startsWith(`${title}.`) || path.startsWith(`${title}[]`);
  const paths = exploration.subject.fields
    .filter((field) => field.values.length && isWithin(field.path))
    .map((field) => field.path);
  const [path, setPath] = useState(paths[0] ?? title);
  const closing = (action: () => void) => () => {
    onClose();
    action();
  };
  const sorting = (isDescending: boolean) => closing(() => select(exploration, { order: { path, isDescending } }));
  function pick(filter: Filter) {
    onClose();
    addFilter(exploration, filter);
  }
  return (
    <Popover label={`Column ${title}`} anchor={anchor} onClose={onClose}>
      {paths.some((inner) => inner !== title) && (
        <Field label="Field" options={paths} value={path} onChange={setPath} />
      )}
      <div class="choices pairs">
        <button type="button" onClick={sorting(false)}>
          Sort ascending
        </button>
        <button type="button" onClick={sorting(true)}>
          Sort descending
        </button>
        <button type="button" onClick={() => onFilterForm(path)}>
          Filter …
        </button>
        {onHide && (
          <button type="button" onClick={closing(onHide)}>
            Hide the column
          </button>
        )}
      </div>
      {title !== "@id" && <Frequencies key={path} exploration={exploration} path={path} onPick={pick} />}
    </Popover>
  );
}

/** Returns the filters that suit one plain value. */
function filtersFor(path: string, value: Json): Filter[] {
  const filters: Filter[] = [
    [path, "=", value],
    [path, "!=", value],
  ];
  if (isNumber(value) || isTimestamp(value)) filters.push([path, ">=", value], [path, "<=", value]);
  const utc = isTimestamp(value) ? dateOf(`${value}`).toJSON() : null; // null for a day that does not exist
  if (!utc) return filters;
  const periods = [utc.slice(0, 10), utc.slice(0, 7), utc.slice(0, 4)];
  return [...periods.map((period): Filter => [path, "during", period]), ...filters];
}

/** Returns the filters that the menu of a value offers. It offers none for what the shortening of a document has cut. */
function offeredFilters({ path, value, isShortened }: Target): Filter[] {
  if (path === undefined || (isShortened && value === undefined)) return [];
  const isWhole = (item: Json) =>
    typeof item !== "string" || (item.length <= FILTERED_LENGTH_MAX && !(isShortened && item.endsWith("…")));
  const items = scalarsOf(value).filter(isWhole);
  if (!items.length)
    return [
      [path, "missing"],
      [path, "exists"],
    ];
  if (!Array.isArray(value)) return filtersFor(path, items[0]);
  const itemPath = path.includes("[]") ? path : `${path}[]`;
  return [...new Set(items)].slice(0, ITEMS_MAX).flatMap((item): Filter[] => [
    [itemPath, "=", item],
    [itemPath, "!=", item],
  ]);
}

export function ValueMenu({
  exploration,
  target,
  onEdit,
  onClose,
}: MenuProps & { target: Target; onEdit?: () => void }) {
  const { id, value, index, isShortened } = target;
  const isId = useIsId();
  const closing = (action: () => void) => () => {
    onClose();
    action();
  };
  return (
    <Popover label="Value" anchor={target.anchor} onClose={onClose}>
      {hasParts(value) && (
        <pre class="whole-value" tabIndex={0}>
          {longTextOf(value!)}
        </pre>
      )}
      <div class="choices">
        {offeredFilters(target).map((filter) => (
          <button type="button" class="funnel" onClick={closing(() => addFilter(exploration, filter))}>
            <FilterText filter={filter} />
          </button>
        ))}
      </div>
      <div class="choices">
        {onEdit && (
          <button type="button" onClick={onEdit}>
            Edit the value
          </button>
        )}
        {value !== undefined && !isShortened && (
          <Copy label="Copy the value" text={typeof value === "string" ? value : stringify(value)} />
        )}
        {typeof value === "string" && isId(value) && (
          <button type="button" onClick={closing(() => showDocument(value))}>
            Preview {value}
          </button>
        )}
        {index !== undefined && (
          <>
            <button type="button" onClick={closing(() => showDocument(id))}>
              Preview this document
            </button>
            <button type="button" onClick={closing(() => select(exploration, { limit: index + 1 }))}>
              Keep the rows down to this one ({count(index + 1)})
            </button>
          </>
        )}
      </div>
    </Popover>
  );
}
