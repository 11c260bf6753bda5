// Which columns the table of a collection shows.
import { useState } from "preact/hooks";
import { fieldsOf } from "../../fields";
import type { JsonObject } from "../../json";
import { titlesOf } from "../../parts/columns";
import { Dialog } from "../../parts/Dialog";
import { Field } from "../../parts/Field";
import { linkWith, replace, route } from "../../route";
import { recall, remember } from "../../session";

/**
 * Returns the chosen columns and a function that changes them. They come from the URL, one per line, or else from the
 * last choice in this browser. Undefined means the default columns.
 */
export function useColumns(
  database: string,
  collection?: string,
): [string[] | undefined, (columns?: string[]) => void] {
  const key = `columns/${database}/${collection ?? ""}`;
  const [, redraw] = useState({});
  function choose(columns?: string[]) {
    remember(key, columns ?? null);
    replace(linkWith({ columns: columns?.join("\n") }));
    redraw({});
  }
  return [route.value.given.columns?.split("\n") ?? recall(key, undefined), choose];
}

/** Shows the button and the dialog for choosing columns. `usual` are those that are shown without a choice. */
export function ColumnChoice({
  rows,
  usual,
  chosen,
  choose,
}: {
  rows: JsonObject[];
  usual: string[];
  chosen?: string[];
  choose: (columns?: string[]) => void;
}) {
  const [isOpen, setOpen] = useState(false);
  const shown = chosen ?? usual;
  const paths = () =>
    fieldsOf(rows)
      .map((field) => field.path)
      .filter((path) => !path.endsWith("[]"));
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        Columns
      </button>
      {isOpen && (
        <Dialog title="Columns" onClose={() => setOpen(false)}>
          <div class="bar">
            <button type="button" onClick={() => choose([])}>
              Only the id
            </button>
            <button type="button" onClick={() => choose()}>
              Reset
            </button>
          </div>
          <div class="fields">
            {[...new Set([...paths(), ...titlesOf(rows), ...usual, ...shown])].map((name) => (
              <Field
                key={name}
                type="checkbox"
                label={name}
                value={shown.includes(name) ? "true" : ""}
                onChange={(isOn) => choose(isOn ? [...shown, name] : shown.filter((column) => column !== name))}
              />
            ))}
          </div>
        </Dialog>
      )}
    </>
  );
}
