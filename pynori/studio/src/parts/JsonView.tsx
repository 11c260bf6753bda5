// Shows JSON with syntax colours, and document ids as links. A long text is shown without colours, in pieces.
import { useMemo, useState } from "preact/hooks";
import { type Json, stringify } from "../json";
import { documentLink, useIsId } from "./basics";
import { withVisibleEscapes } from "./columns";

const PIECE_LENGTH = 250_000;
const TOKEN = /("[^"\\]*(?:\\.[^"\\]*)*":?|[-\w.+]+)/;

export function JsonView({ value }: { value: Json }) {
  const text = useMemo(() => withVisibleEscapes(stringify(value, "")), [value]);
  const [length, setLength] = useState(PIECE_LENGTH);
  const isId = useIsId();

  /** Colours one part of the split text. The parts at odd positions are tokens, and the others lie between tokens. */
  function token(part: string, index: number) {
    if (index % 2 === 0) return part;
    if (!part.startsWith('"')) return <span class="literal">{part}</span>;
    if (part.endsWith(":")) return part;
    const content: string = JSON.parse(part);
    return isId(content) ? <a href={documentLink(content)}>{part}</a> : <span class="string">{part}</span>;
  }

  return (
    <section class="panel json" tabIndex={0} aria-label="JSON">
      <pre>{text.length <= PIECE_LENGTH ? text.split(TOKEN).map(token) : text.slice(0, length)}</pre>
      {length < text.length && (
        <button type="button" onClick={() => setLength(length + PIECE_LENGTH)}>
          Show more ({Math.floor((100 * length) / text.length)} % shown)
        </button>
      )}
    </section>
  );
}
