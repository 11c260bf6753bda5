// The choices that the server asks for before a task changes its script or target, or writes over other data.
import { useState } from "preact/hooks";
import { checkbox } from "../../formValues";
import { Field } from "../../parts/Field";

const ON_CHANGE = [
  ["", "Refuse the change"],
  ["keep", "Keep the position, and apply it to later changes"],
  ["restart", "Start again from the beginning"],
] as const;

interface Offered {
  hasPosition: boolean;
  mayReplace: boolean;
  /** A new script may leave output of the earlier one in a document database. */
  mayDrop?: boolean;
}

/** Returns the fields of a form, and the parameters that they add to its request. */
export function useTaskChoices({ hasPosition, mayReplace, mayDrop }: Offered) {
  const [onChange, setOnChange] = useState("");
  const [replace, setReplace] = useState(false);
  const [leaveDropped, setLeaveDropped] = useState(false);
  const fields = (
    <>
      {hasPosition && (
        <Field
          label="If a task gets another script, target or source"
          value={onChange}
          options={ON_CHANGE}
          onChange={setOnChange}
        />
      )}
      {mayReplace && (
        <Field
          label="Replace existing data that has the same ids"
          {...checkbox(replace)}
          onChange={(value) => setReplace(Boolean(value))}
        />
      )}
      {mayDrop && (
        <Field
          label="Leave in the target what a new script no longer writes"
          {...checkbox(leaveDropped)}
          onChange={(value) => setLeaveDropped(Boolean(value))}
        />
      )}
    </>
  );
  return {
    fields,
    query: {
      onChange: onChange || undefined,
      replace: replace ? "true" : undefined,
      leaveDropped: leaveDropped ? "true" : undefined,
    },
  };
}
