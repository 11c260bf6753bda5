// Keeps the user from typing into an editor while it is being saved. The editor closes after the save, and what was
// typed meanwhile would be lost.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

/** Returns the element that has the focus, also within the shadow root of a code editor. */
const focusedElement = () =>
  (document.activeElement?.shadowRoot?.activeElement ?? document.activeElement) as HTMLElement | null;

/** Makes its children inert while `isFrozen` is true, and then gives them the focus back. It adds no box to the layout. */
export function Frozen({ isFrozen, children }: { isFrozen?: boolean; children: ComponentChildren }) {
  const element = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    if (!isFrozen) return;
    const container = element.current!;
    const focused = container.contains(document.activeElement) ? focusedElement() : null;
    container.inert = true;
    return () => {
      container.inert = false;
      const isFocusLost = document.activeElement === document.body;
      if (isFocusLost) focused?.focus({ preventScroll: true });
    };
  }, [isFrozen]);
  return (
    <div ref={element} class="frozen">
      {children}
    </div>
  );
}
