// Shows one document beside the table, with the documents whose ids it holds.
import { useMemo, useState } from "preact/hooks";
import { fieldsOf, typeOf } from "../../fields";
import { counted } from "../../format";
import { isObject, type Json, type JsonObject, metadata } from "../../json";
import { documentLink, Moment, Pending, useIsId } from "../../parts/basics";
import { textOf } from "../../parts/columns";
import { longTextOf } from "../../parts/readable";
import type { CellAction } from "../../parts/Table";
import { linkWith } from "../../route";
import { POLL_MS, useAnswer } from "../../server";
import { may } from "../../session";
import { isShortened, type Page } from "../documents/pagesOf";
import { type Exploration, queryCall, type Target } from "./exploration";
import { isNameable } from "./queries";
import { fieldPathOf, nameOf, type Steps, scalarsOf } from "./values";

const CANDIDATES_MAX = 100; // strings of a document that are looked up as ids
const ID_LENGTH_MAX = 128; // characters, which always fit the 512 bytes of an id
const PREVIEWED_FIELDS = 3;
const OPEN_DEPTH = 2;
const OPEN_LENGTH_MAX = 20; // a longer object or array is folded at first

const documentsCall = (database: string, ids: string[]) =>
  queryCall(database, "page", { Query: "from @all_docs where id() in ($ids)", QueryParameters: { ids } });

const fieldEntries = (document: JsonObject) => Object.entries(document).filter(([name]) => name !== "@metadata");

interface NodeProps {
  steps: Steps;
  value: Json;
  onValue: (action: CellAction, steps: Steps, value: Json, anchor: HTMLElement) => void;
}

/** Shows a member or an item. An object or an array can be folded, and its content is drawn only while it is open. */
function Node({ steps, value, onValue }: NodeProps) {
  let entries: [string | number, Json][] = [];
  if (Array.isArray(value)) entries = [...value.entries()];
  else if (isObject(value)) entries = Object.entries(value);
  const [isOpen, setOpen] = useState(steps.length <= OPEN_DEPTH && entries.length <= OPEN_LENGTH_MAX);
  const name = <bdi class="name">{nameOf(steps.slice(-1)) || '""'}</bdi>;
  if (entries.length)
    return (
      <details open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
        <summary>
          {name} <small class="quiet">{counted(entries.length, Array.isArray(value) ? "item" : "field")}</small>
        </summary>
        {isOpen &&
          entries.map(([step, inner]) => <Node key={step} steps={[...steps, step]} value={inner} onValue={onValue} />)}
      </details>
    );
  return (
    <div class="member">
      {name}
      <button
        type="button"
        aria-haspopup="dialog"
        onClick={(event) => onValue("menu", steps, value, event.currentTarget)}
      >
        <bdi class={`value is-${typeOf(value)}`}>{longTextOf(value)}</bdi>
      </button>
      {may("write") && (
        <button
          type="button"
          class="pencil"
          aria-label={`Edit ${nameOf(steps)}`}
          onClick={(event) => onValue("edit", steps, value, event.currentTarget)}
        />
      )}
    </div>
  );
}

/** Lists the documents whose ids are among the strings of a document, and the references that lead nowhere. */
function Related({ database, document }: { database: string; document: JsonObject }) {
  const isId = useIsId();
  const ownId = metadata(document, "@id").toLowerCase();
  const candidates = useMemo(() => {
    const strings = fieldsOf([document]).flatMap(({ path, values }) => values.map((value) => ({ path, id: value })));
    const possible = strings.filter(
      (entry): entry is { path: string; id: string } =>
        typeof entry.id === "string" && entry.id !== "" && entry.id.length <= ID_LENGTH_MAX,
    );
    const byId = new Map(possible.map((entry) => [entry.id.toLowerCase(), entry]));
    byId.delete(ownId);
    const likeliestFirst = [...byId.values()].sort((one, other) => Number(isId(other.id)) - Number(isId(one.id)));
    return likeliestFirst.slice(0, CANDIDATES_MAX);
  }, [document, isId]);
  const ids = candidates.map(({ id }) => id);
  const found = useAnswer<Page>(ids.length ? documentsCall(database, ids) : undefined).value?.Results;
  const byId = new Map(found?.map((related) => [metadata(related, "@id").toLowerCase(), related]));
  const shown = candidates.filter(({ id }) => byId.has(id.toLowerCase()) || isId(id));
  if (!found || !shown.length) return null;
  const summaryOf = (related: JsonObject) =>
    fieldEntries(related)
      .filter(([, value]) => value !== null && !Array.isArray(value) && scalarsOf(value).length)
      .slice(0, PREVIEWED_FIELDS)
      .map(([, value]) => textOf(value))
      .join(" · ");
  return (
    <section class="stack" aria-label="Related documents">
      <h3>Related documents</h3>
      {shown.map(({ path, id }) => {
        const related = byId.get(id.toLowerCase());
        return (
          <div key={id} class="reference">
            {related ? <a href={linkWith({ show: id })}>{id}</a> : <span>{id}</span>}
            <small class="quiet">{path}</small>
            <p class={related ? "" : "trouble"}>{related ? summaryOf(related) : "This document does not exist."}</p>
          </div>
        );
      })}
    </section>
  );
}

interface Props {
  exploration: Exploration;
  id: string;
  onTarget: (action: CellAction, target: Target) => void;
}

export function SidePanel({ exploration: { database, subject }, id, onTarget }: Props) {
  const answer = useAnswer<Page>(documentsCall(database, [id]), POLL_MS);
  const document = answer.value?.Results?.[0];

  function onValue(action: CellAction, steps: Steps, value: Json, anchor: HTMLElement) {
    const collection = metadata(document!, "@collection").toLowerCase();
    const isInTable = !subject.collection || collection === subject.collection.toLowerCase();
    const path = isInTable && steps.every((step) => isNameable(`${step}`)) ? fieldPathOf(steps) : undefined;
    onTarget(action, { id, path, steps, value, shown: document!, isShortened: isShortened(document!), anchor });
  }

  return (
    <aside class="side box" aria-label="Preview">
      <div class="bar">
        <h2 class="grow">{id}</h2>
        <a class="button" href={documentLink(id)}>
          Open
        </a>
        <a class="button" href={linkWith({ show: "" })} aria-label="Close the preview">
          ×
        </a>
      </div>
      {!answer.value && <Pending answer={answer} />}
      {answer.value && !document && <p class="quiet">There is no document with this id.</p>}
      {document && (
        <>
          <small class="quiet">
            {metadata(document, "@collection")}, changed <Moment utc={metadata(document, "@last-modified")} />
            {isShortened(document) && ". This is only the beginning of a large document."}
          </small>
          <div class="tree">
            {fieldEntries(document).map(([name, value]) => (
              <Node key={name} steps={[name]} value={value} onValue={onValue} />
            ))}
          </div>
          <Related database={database} document={document} />
        </>
      )}
    </aside>
  );
}
