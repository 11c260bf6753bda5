// A small window beside an element, for menus and for the editor of a value. The page behind it stays usable.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

const MARGIN = 8; // pixels to the edge of the window

interface Props {
  label: string;
  anchor: HTMLElement;
  /** Is called for Escape, and for a click or the focus elsewhere unless `isKept`. */
  onClose: () => void;
  isKept?: boolean;
  children: ComponentChildren;
}

/** Puts an element below a rectangle, or above it if there is no room, and in any case within the window. */
function place(element: HTMLElement, beside: DOMRect): void {
  const { width, height } = element.getBoundingClientRect();
  const fitsBelow = beside.bottom + height + MARGIN <= innerHeight;
  const fitsAbove = beside.top - height >= MARGIN;
  const top = fitsBelow || !fitsAbove ? beside.bottom + 2 : beside.top - height - 2;
  element.style.left = `${Math.max(MARGIN, Math.min(beside.left, innerWidth - width - MARGIN))}px`;
  element.style.top = `${Math.max(MARGIN, Math.min(top, innerHeight - height - MARGIN))}px`;
}

/** Moves the focus to the next or the previous button for the arrow keys. */
function moveFocus(within: HTMLElement, event: KeyboardEvent): void {
  const buttons = [...within.querySelectorAll<HTMLElement>("button:enabled, a")];
  const position = buttons.indexOf(event.target as HTMLElement);
  if (position < 0 || (event.key !== "ArrowDown" && event.key !== "ArrowUp")) return;
  event.preventDefault();
  buttons[position + (event.key === "ArrowDown" ? 1 : -1)]?.focus();
}

export function Popover(props: Props) {
  const { label, anchor, children } = props;
  const element = useRef<HTMLDivElement>(null);
  const latest = useRef(props);
  latest.current = props;
  useLayoutEffect(() => {
    const popover = element.current!;
    const anchorBox = () => (anchor.closest("th") ?? anchor).getBoundingClientRect();
    let beside = anchorBox();
    function onResize() {
      if (anchor.isConnected) beside = anchorBox();
      place(popover, beside);
    }
    function onElsewhere({ target }: Event) {
      const isOwn = popover.contains(target as Node) || anchor.contains(target as Node);
      if (!isOwn && !latest.current.isKept) latest.current.onClose();
    }
    place(popover, beside);
    (popover.querySelector<HTMLElement>("input, select, textarea, button") ?? popover).focus({ preventScroll: true });
    const observer = new ResizeObserver(() => place(popover, beside));
    observer.observe(popover);
    const listening = new AbortController();
    addEventListener("resize", onResize, { signal: listening.signal });
    addEventListener("pointerdown", onElsewhere, { signal: listening.signal });
    addEventListener("focusin", onElsewhere, { signal: listening.signal });
    return () => {
      observer.disconnect();
      listening.abort();
      if (popover.contains(document.activeElement)) anchor.focus({ preventScroll: true });
    };
  }, [anchor]);

  function onKeyDown(event: KeyboardEvent) {
    if (event.key === "Escape" && !event.isComposing) props.onClose();
    else moveFocus(element.current!, event);
  }

  return (
    <div ref={element} class="popover" role="dialog" aria-label={label} tabIndex={-1} onKeyDown={onKeyDown}>
      {children}
    </div>
  );
}
