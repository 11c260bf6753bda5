// Keeps a poll from removing a dialog into which the user has typed.
import { useRef } from "preact/hooks";
import { hasUnsavedWork } from "../unsaved";

/**
 * Returns `value`, or the last one for as long as the user has unsaved work. A dialog belongs to the row or button that
 * opened it, and would vanish with it. The server still checks the dialog's request against the present state.
 */
export function useSteady<Value>(value: Value): Value {
  const last = useRef(value);
  if (!hasUnsavedWork()) last.current = value;
  return last.current;
}
