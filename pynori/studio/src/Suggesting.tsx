// An input with a list of places to go to. The arrow keys choose one, and Enter or a click opens it.
import type { RefObject } from "preact";
import { useId, useLayoutEffect, useState } from "preact/hooks";
import { go } from "./route";

export interface Suggestion {
  title: string;
  /** A word or two beside the title. */
  note: string;
  address: string;
}

interface Props {
  label: string;
  placeholder: string;
  text: string;
  suggestions: Suggestion[];
  inputRef?: RefObject<HTMLInputElement | null>;
  onText: (text: string) => void;
  /** The input has got the focus, or was clicked. */
  onOpen: () => void;
  /** A suggestion was opened, Escape was pressed, or the focus has left. */
  onClose: () => void;
}

export function Suggesting({ label, placeholder, text, suggestions, inputRef, onText, onOpen, onClose }: Props) {
  const id = useId();
  const [position, setPosition] = useState(0);
  const chosen = Math.min(position, suggestions.length - 1);
  useLayoutEffect(() => {
    document.getElementById(`${id}-${chosen}`)?.scrollIntoView({ block: "nearest" });
  }, [chosen]);

  function close() {
    setPosition(0);
    onClose();
  }

  function open({ address }: Suggestion) {
    close();
    go(address);
  }

  function onInput(event: Event) {
    setPosition(0);
    onText((event.currentTarget as HTMLInputElement).value);
  }

  function onKeyDown(event: KeyboardEvent) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && suggestions.length) setPosition((chosen + step + suggestions.length) % suggestions.length);
    else if (step) onOpen();
    else if (event.key === "Enter" && !event.isComposing && suggestions[chosen]) open(suggestions[chosen]);
    else if (event.key === "Escape") close();
    else return;
    event.preventDefault();
  }

  return (
    <>
      <input
        ref={inputRef}
        role="combobox"
        aria-label={label}
        placeholder={placeholder}
        spellcheck={false}
        aria-expanded={suggestions.length > 0}
        aria-controls={id}
        aria-activedescendant={suggestions.length ? `${id}-${chosen}` : undefined}
        autocomplete="off"
        value={text}
        onInput={onInput}
        onKeyDown={onKeyDown}
        onFocus={onOpen}
        onClick={onOpen}
        onBlur={close}
      />
      <div
        id={id}
        role="listbox"
        aria-label="Matches"
        tabIndex={-1}
        hidden={!suggestions.length}
        onMouseDown={(event) => event.preventDefault()}
      >
        {suggestions.map((suggestion, index) => (
          // biome-ignore lint/a11y/useKeyWithClickEvents: the input keeps the focus, and handles the keys for its options
          <div
            id={`${id}-${index}`}
            tabIndex={-1}
            role="option"
            aria-selected={index === chosen}
            onClick={() => open(suggestion)}
          >
            <bdi>{suggestion.title}</bdi> <small class="quiet">{suggestion.note}</small>
          </div>
        ))}
      </div>
    </>
  );
}
