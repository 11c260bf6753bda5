// Small helpers for the values that editors hold.
import { useRef } from "preact/hooks";

/** Returns a copy of a list with one item changed or, if `changed` is absent, removed. */
export const withItem = <Item>(list: Item[], index: number, changed?: Partial<Item>) =>
  changed ? list.with(index, { ...list[index], ...changed }) : list.toSpliced(index, 1);

/** The last value that was loaded under a key, so that a failed refresh does not take an editor away. */
export function useKept<Value>(value: Value | undefined, key?: string): Value | undefined {
  const kept = useRef({ key, value });
  if (value || key !== kept.current.key) kept.current = { key, value };
  return kept.current.value;
}
