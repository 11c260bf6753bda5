// A hook for the value that an editor is changing. Leaving the page with unsaved changes asks for confirmation.
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import { KnownCollections } from "../../parts/basics";
import { go, unsaved } from "../../route";

/** Returns a draft and a function that changes some of its fields. Any change marks the page as unsaved. */
export function useDraft<Draft extends object>(first: Draft): [Draft, (changed: Partial<Draft>) => void] {
  const [draft, setDraft] = useState(first);
  useEffect(
    () => () => {
      unsaved.hasChanges = false;
    },
    [],
  );
  return [
    draft,
    (changed) => {
      unsaved.hasChanges = true;
      setDraft((last) => ({ ...last, ...changed }));
    },
  ];
}

/** Goes to another address without asking about unsaved changes. */
export function leave(address: string): void {
  unsaved.hasChanges = false;
  go(address);
}

/** Returns a copy of a list with one item changed or, if `changed` is absent, removed. */
export const withItem = <Item>(list: Item[], index: number, changed?: Partial<Item>) =>
  changed ? list.with(index, { ...list[index], ...changed }) : list.toSpliced(index, 1);

/** The last value that was loaded under a key, so that a failed refresh does not take an editor away. */
export function useKept<Value>(value: Value | undefined, key?: string): Value | undefined {
  const kept = useRef({ key, value });
  if (value || key !== kept.current.key) kept.current = { key, value };
  return kept.current.value;
}

/** The collection that the example in a new definition reads. */
export const useFirstCollection = () =>
  Object.keys(useContext(KnownCollections)?.Collections ?? {}).find((name) => !name.startsWith("@")) ?? "Orders";
