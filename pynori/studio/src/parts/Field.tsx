// A labelled input of a form.
import type { ComponentChildren } from "preact";
import { useContext, useId } from "preact/hooks";
import { ReportEdit } from "../unsaved";

export interface FieldSpec {
  name: string;
  label: string;
  /** The type of an input, or "textarea". A checkbox has the value "true" or "". */
  type?: string;
  value?: string;
  /** Makes it a list to choose from: values, or pairs of value and label. */
  options?: readonly (string | readonly [string, string])[];
  hint?: ComponentChildren;
  placeholder?: string;
  required?: boolean;
}

export type Values = Record<string, string>;

/** Shows a labelled input, checkbox, text area or list. Its value is always a string. */
export function Field(props: Omit<FieldSpec, "name"> & { name?: string; onChange: (value: string) => void }) {
  const { name, label, type = "text", value = "", options, hint, placeholder, required, onChange } = props;
  const id = useId();
  const reportEdit = useContext(ReportEdit);
  const shared = {
    id,
    name,
    required,
    "aria-describedby": hint ? `${id}-hint` : undefined,
    onInput: (event: Event) => {
      const input = event.currentTarget as HTMLInputElement;
      reportEdit();
      onChange(type === "checkbox" ? (input.checked ? "true" : "") : input.value);
    },
  };
  const typed = {
    ...shared,
    value,
    placeholder,
    spellcheck: false,
    autocomplete: "off",
    autocapitalize: "off" as const,
  };
  return (
    <div class={type === "checkbox" ? "field check" : "field"}>
      <label for={id}>{label}</label>
      {options ? (
        <select {...shared} value={value}>
          {options.map((option) =>
            typeof option === "string" ? (
              <option value={option}>{option}</option>
            ) : (
              <option value={option[0]}>{option[1]}</option>
            ),
          )}
        </select>
      ) : type === "checkbox" ? (
        <input {...shared} type="checkbox" checked={Boolean(value)} />
      ) : type === "textarea" ? (
        <textarea {...typed} rows={5} />
      ) : (
        // Preact's types accept no choice between kinds of input that have different roles.
        <input {...typed} type={type as "text"} step="any" />
      )}
      {hint && (
        <small id={`${id}-hint`} class="quiet">
          {hint}
        </small>
      )}
    </div>
  );
}
