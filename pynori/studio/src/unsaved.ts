// Knows which editors hold unsaved work, so that a link, a reload or the closing of a dialog can ask before losing it.
// A form registers itself as soon as one of its fields is edited. Other editors call `useUnsaved`.
import { createContext } from "preact";
import { useContext, useLayoutEffect } from "preact/hooks";

/** The dialog that a component is in. */
export interface OpenDialog {
  close: () => void;
  /** Whether the user has closed it. A dialog can also vanish with its subject, after a poll. */
  isDismissed?: boolean;
}

interface UnsavedWork {
  /** The arguments of the URL that may change without removing the editor. */
  survives: readonly string[];
  dialog?: OpenDialog;
}

const registered = new Set<UnsavedWork>();

export const EnclosingDialog = createContext<OpenDialog | undefined>(undefined);

/** Fields and code editors call this at each edit. It tells the enclosing form, if there is one. */
export const ReportEdit = createContext(() => {});

/** While `hasChanges` is true, makes the Studio ask before it removes the calling component. */
export function useUnsaved(hasChanges: boolean, survives: readonly string[] = []): void {
  const dialog = useContext(EnclosingDialog);
  useLayoutEffect(() => {
    if (!hasChanges) return;
    const work = { survives, dialog };
    registered.add(work);
    return () => registered.delete(work);
  }, [hasChanges]);
}

export const hasUnsavedWork = () => registered.size > 0;

export const hasUnsavedWorkIn = (dialog: OpenDialog) => [...registered].some((work) => work.dialog === dialog);

/** Tells whether a change of these arguments of the URL would remove an editor that has unsaved work. */
export const isLostByChanging = (names: string[]) =>
  [...registered].some((work) => names.some((name) => !work.survives.includes(name)));

export const confirmDiscarding = () => confirm("Discard the unsaved changes?");
