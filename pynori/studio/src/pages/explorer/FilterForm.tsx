// The form that adds a filter, or changes one.
import { useState } from "preact/hooks";
import { type Json, parse, stringify } from "../../json";
import { Problem } from "../../parts/basics";
import { Field } from "../../parts/Field";
import { type Exploration, select } from "./exploration";
import { Popover } from "./Popover";
import type { Subject } from "./queries";
import { type Filter, OPERATORS, type Operator, problemOf, takesValue, withFilter } from "./selection";
import { holdsTimestamps, TIMESTAMP_HINT, withTimestamp } from "./timestamps";
import { ValueInput } from "./ValueInput";
import { jsonOf, type Typed, typedOf, VALUE_TYPES, type ValueType } from "./values";

const OTHER_FIELD = ""; // the choice that lets the user type a path
const HINTS: Partial<Record<Operator, string>> = {
  starts: "Upper and lower case are alike.",
  words: "All of them, in any order and case.",
  during: "A year, a month or a day in UTC: 2024, 2024-03 or 2024-03-31.",
};

/** Returns the type that most values of a field have. */
function usualType({ fields }: Subject, path: string): ValueType {
  const types = [...(fields.find((field) => field.path === path)?.types ?? [])].filter(([type]) => type !== "null");
  const usual = types.toSorted(([, one], [, other]) => other - one)[0]?.[0];
  return usual === "number" || usual === "boolean" ? usual : "string";
}

interface Props {
  exploration: Exploration;
  anchor: HTMLElement;
  /** The field to begin with. */
  path?: string;
  /** The position of the filter that is changed. */
  position?: number;
  onClose: () => void;
}

export function FilterForm({ exploration, anchor, position, onClose, ...initial }: Props) {
  const { subject, selection } = exploration;
  const changed: Filter | undefined = selection.filters[position ?? -1];
  const usualPaths = subject.fields.filter((field) => field.values.length || field.types.has("null"));
  const firstPath = changed?.[0] ?? initial.path ?? usualPaths[0]?.path ?? "@id";
  const paths = [...new Set([...usualPaths.map((field) => field.path), firstPath, "@id", "@last-modified"])];
  const [choice, setChoice] = useState(firstPath);
  const [otherPath, setOtherPath] = useState("");
  const [operator, setOperator] = useState<Operator>(changed?.[1] ?? "=");
  const [firstTyped] = useState(() =>
    changed?.[2] === undefined ? { type: usualType(subject, firstPath), text: "" } : typedOf(stringify(changed[2])),
  );
  const [typed, setTyped] = useState<Typed>(firstTyped);
  const [error, setError] = useState<string>();
  const hint = HINTS[operator];

  function choose(path: string) {
    setChoice(path);
    setTyped({ ...typed, type: usualType(subject, path) });
  }

  /** Builds the filter, or throws an Error that says what is wrong. */
  function buildFilter(): Filter {
    const filter: Filter = [choice || otherPath, operator];
    if (takesValue(operator)) filter.push(hint ? typed.text : (parse(jsonOf(typed)) as Json));
    const problem = problemOf(filter);
    if (problem) throw new Error(problem);
    return withTimestamp(subject, filter);
  }

  function submit(event: Event) {
    event.preventDefault();
    try {
      const filter = buildFilter();
      const filters = changed ? selection.filters.with(position!, filter) : withFilter(selection.filters, filter);
      onClose();
      select(exploration, { filters });
    } catch (problem) {
      setError((problem as Error).message);
    }
  }

  return (
    <Popover label="Filter" anchor={anchor} onClose={onClose} isKept={typed.text !== firstTyped.text}>
      <form class="stack" onSubmit={submit}>
        <Field label="Field" options={[...paths, [OTHER_FIELD, "Another field …"]]} value={choice} onChange={choose} />
        {choice === OTHER_FIELD && (
          <Field label="Path" placeholder="Address.City" value={otherPath} onChange={setOtherPath} />
        )}
        <Field
          label="Comparison"
          options={Object.entries(OPERATORS)}
          value={operator}
          onChange={(chosen) => setOperator(chosen as Operator)}
        />
        {hint && (
          <Field label="Value" hint={hint} value={typed.text} onChange={(text) => setTyped({ ...typed, text })} />
        )}
        {!hint && takesValue(operator) && <ValueInput typed={typed} types={VALUE_TYPES} onChange={setTyped} />}
        {!hint && takesValue(operator) && holdsTimestamps(subject, choice || otherPath) && (
          <p class="quiet">{TIMESTAMP_HINT}</p>
        )}
        <Problem error={error} />
        <div class="bar">
          <button type="submit" class="primary">
            Apply
          </button>
          <button type="button" onClick={onClose}>
            Cancel
          </button>
        </div>
      </form>
    </Popover>
  );
}
