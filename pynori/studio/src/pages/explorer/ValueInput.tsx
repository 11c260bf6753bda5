// The fields for a value and its type, and a value as it is shown.
import { typeOf } from "../../fields";
import type { Json } from "../../json";
import { textOf } from "../../parts/columns";
import { Field } from "../../parts/Field";
import type { Typed, ValueType } from "./values";

export const Value = ({ value }: { value: Json }) => <bdi class={`value is-${typeOf(value)}`}>{textOf(value)}</bdi>;

interface Props {
  typed: Typed;
  types: readonly ValueType[];
  onChange: (typed: Typed) => void;
  isMultiline?: boolean;
}

export function ValueInput({ typed: { type, text }, types, onChange, isMultiline }: Props) {
  const setText = (changed: string) => onChange({ type, text: changed });
  return (
    <div class="typed">
      {type === "boolean" && (
        <Field label="Value" options={["false", "true"]} value={`${text === "true"}`} onChange={setText} />
      )}
      {type !== "boolean" && type !== "null" && (
        <Field label="Value" type={isMultiline ? "textarea" : "text"} value={text} onChange={setText} />
      )}
      <Field
        label="Type"
        options={types}
        value={type}
        onChange={(changed) => onChange({ type: changed as ValueType, text })}
      />
    </div>
  );
}
