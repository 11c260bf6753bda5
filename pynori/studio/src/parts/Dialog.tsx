// A modal dialog. It asks before Escape or its close button discards what was typed into it.
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { confirmDiscarding, EnclosingDialog, hasUnsavedWorkIn, type OpenDialog, ReportEdit } from "../unsaved";

interface Props {
  title: string;
  isWide?: boolean;
  onClose: () => void;
  children: ComponentChildren;
}

const ignoreEdit = () => {};

/** Shows a dialog for as long as it is drawn. */
export function Dialog({ title, isWide, onClose, children }: Props) {
  const element = useRef<HTMLDialogElement>(null);
  const self = useRef<OpenDialog>({ close: onClose }).current;
  self.close = () => {
    self.isDismissed = true;
    onClose();
  };
  const id = useId();
  useLayoutEffect(() => {
    const dialog = element.current!;
    dialog.showModal();
    const firstControl =
      dialog.querySelector<HTMLElement>("input:not([type=checkbox]), select, textarea") ??
      dialog.querySelector<HTMLElement>("input, button.primary");
    firstControl?.focus();
    return () => dialog.close(); // gives the focus back
  }, []);

  function requestClose() {
    if (!hasUnsavedWorkIn(self) || confirmDiscarding()) self.close();
  }

  // The key is handled here because browsers let a page refuse the event "cancel" only once in a row.
  function onKeyDown(event: KeyboardEvent) {
    if (event.key !== "Escape" || event.defaultPrevented || event.isComposing) return;
    event.preventDefault();
    requestClose();
  }

  function onCancel(event: Event) {
    if (event.target !== element.current) return; // the event of a file input bubbles
    if (!event.cancelable) return self.close();
    event.preventDefault();
    requestClose();
  }

  return (
    <dialog
      ref={element}
      class={isWide ? "wide" : ""}
      aria-labelledby={id}
      onKeyDown={onKeyDown}
      onCancel={onCancel}
      onClose={onClose}
    >
      <div class="bar">
        <h2 id={id} class="grow">
          {title}
        </h2>
        <button type="button" aria-label="Close" onClick={requestClose}>
          ×
        </button>
      </div>
      <EnclosingDialog.Provider value={self}>
        <ReportEdit.Provider value={ignoreEdit}>{children}</ReportEdit.Provider>
      </EnclosingDialog.Provider>
    </dialog>
  );
}
