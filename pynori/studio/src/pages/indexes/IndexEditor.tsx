// The editor of a static index, with a test run. Parts of a definition that it has no field for are kept.
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import type { JsonObject } from "../../json";
import type { Mark } from "../../jsonText";
import { Heading, KnownCollections, Pending, useFirstCollection } from "../../parts/basics";
import { DefinitionForm } from "../../parts/DefinitionForm";
import { useDefinitionDraft } from "../../parts/definitionDraft";
import { Loaded } from "../../parts/display";
import { withItem } from "../../parts/draft";
import { Field } from "../../parts/Field";
import { Editor } from "../../parts/heavy";
import { IS_NEW } from "../../parts/storedDefinition";
import { useTest } from "../../parts/Test";
import { linkWithin, route, useLeave } from "../../route";
import { type Answer, type Call, databasePath, post, useAnswer } from "../../server";
import { may } from "../../session";
import { listing } from "../documents/pagesOf";
import { locateError } from "../query/locateError";
import { type Trial, TrialView } from "./TrialView";

interface Options {
  Indexing?: string | null;
  Storage?: string | null;
  Analyzer?: string | null;
  Suggestions?: boolean | null;
}

interface Definition {
  Name: string;
  LockMode?: string;
  Maps: string[];
  Reduce?: string | null;
  OutputReduceToCollection?: string | null;
  Fields: Record<string, Options>;
}

type FieldRow = Options & { name: string };
type Draft = Omit<Definition, "Fields"> & { Fields: FieldRow[] };

const INDEXING = [
  ["", "Default"],
  ["Search", "Full-text search"],
  ["Exact", "Case-sensitive"],
  ["No", "Not indexed"],
] as const;

/** What the examples in a new definition read. */
interface Example {
  collection: string;
  field: string;
}

const mapOf = ({ collection, field }: Example, more = "") =>
  `map(${JSON.stringify(collection)}, doc => ({ ${field}: doc.${field}${more} }))`;

const reduceOf = ({ field }: Example) =>
  `groupBy(row => row.${field}).aggregate(group => ({\n  ${field}: group.key,\n  Count: group.values.reduce((sum, row) => sum + row.Count, 0),\n}))`;

/**
 * Picks the first collection and a string field of its newest document for the examples. The choice is made once, so
 * that the examples do not change during editing.
 */
function useExample(database: string): Example | undefined {
  const collection = useFirstCollection();
  const { value, error } = useAnswer<{ Results: JsonObject[] }>(
    useContext(KnownCollections) && listing(database, collection, 0, 1),
  );
  const field =
    Object.entries(value?.Results[0] ?? {}).find(
      ([name, content]) => /^[a-z]\w*$/i.test(name) && typeof content === "string",
    )?.[0] ?? "Name";
  const example = useRef<Example | undefined>(undefined);
  if (value || error) example.current ??= { collection, field };
  return example.current;
}

/** Tells from the text of a map whether it reads counters, time series or documents. */
const sourceOf = (map: string) =>
  /^\s*(from \w+ in )?counters\b/.test(map)
    ? "Counters"
    : /^\s*(from \w+ in )?timeSeries\b/.test(map)
      ? "TimeSeries"
      : "Documents";

/** Shows a row of inputs for each field that has options of its own. */
function FieldOptions({ rows, onChange }: { rows: FieldRow[]; onChange: (rows: FieldRow[]) => void }) {
  return rows.map((row, index) => {
    const set = (changed?: Partial<FieldRow>) => onChange(withItem(rows, index, changed));
    return (
      <div class="bar filters">
        <Field label="Field" required value={row.name} onChange={(name) => set({ name })} />
        <Field
          label="Indexing"
          options={INDEXING}
          value={row.Indexing?.replace("Default", "") ?? ""}
          onChange={(value) => set({ Indexing: value || null })}
        />
        <Field
          label="Analyzer"
          placeholder="default"
          value={row.Analyzer ?? ""}
          onChange={(value) => set({ Analyzer: value || null })}
        />
        <Field
          label="Stored"
          type="checkbox"
          value={row.Storage === "Yes" ? "true" : ""}
          onChange={(value) => set({ Storage: value ? "Yes" : null })}
        />
        <Field
          label="Suggestions"
          type="checkbox"
          value={row.Suggestions ? "true" : ""}
          onChange={(value) => set({ Suggestions: value ? true : null })}
        />
        <button type="button" onClick={() => set()}>
          Remove
        </button>
      </div>
    );
  });
}

const toDraft = (definition: Definition): Draft => ({
  ...definition,
  Fields: Object.entries(definition.Fields).map(([name, options]) => ({ ...options, name })),
});

function toDefinition(draft: Draft): Definition {
  const Fields = Object.fromEntries(draft.Fields.map(({ name, ...options }) => [name.trim(), options]));
  if (Object.keys(Fields).length < draft.Fields.length) throw new Error("A field has options twice. Remove one row.");
  return { ...draft, Name: draft.Name.trim(), Reduce: draft.Reduce?.trim() || null, Fields };
}

const isLocked = (definition?: Definition) => Boolean(definition?.LockMode?.startsWith("Locked"));

const isNamedLike = (definition: { Name: string }, stored?: Definition) =>
  definition.Name.trim().toLowerCase() === stored?.Name.toLowerCase();

/** Builds the request that deploys a definition. One with another name than `stored` is a new index, without a lock. */
function deployment(database: string, definition: Definition, stored?: Definition): Call {
  const path = databasePath(database, may("admin") ? "admin/indexes" : "indexes");
  if (!isNamedLike(definition, stored)) {
    return { method: "PUT", path, headers: IS_NEW, body: { Indexes: [{ ...definition, LockMode: "Unlock" }] } };
  }
  // The server would report success for an index whose lock ignores changes.
  if (isLocked(stored)) throw new Error("Not saved: the index is locked. Unlock it, or save it under another name.");
  return { method: "PUT", path, body: { Indexes: [definition] } };
}

/** Finds the place of the last syntax error of a test or a save. It is underlined until its text is edited. */
function useSyntaxError({ Maps, Reduce }: Draft, tested?: Answer<unknown>) {
  const [faulty, setFaulty] = useState<{ source: string; mark?: Mark }>();
  function note({ error, faultyPart }: Answer<unknown>) {
    const sources = faultyPart?.property === "Reduce" ? [Reduce ?? ""] : Maps;
    const source = faultyPart && sources.find((text) => text.includes(faultyPart.text.trim()));
    setFaulty(source ? { source, mark: locateError(source, error) } : undefined);
  }
  useEffect(() => tested && note(tested), [tested]);
  return { note, markOf: (text: string) => (text === faulty?.source ? faulty.mark : undefined) };
}

/** Shows the form of a definition beside the result of its test. `name` is absent for a new index. */
function IndexForm({ database, name, example }: { database: string; name?: string; example: Example }) {
  const leave = useLeave();
  const editing = useDefinitionDraft<Definition, Draft>({
    noun: "index",
    source: name ? { database, kind: "index", name } : undefined,
    toDraft: (definition) => toDraft(definition ?? { Name: "", Maps: [mapOf(example)], Fields: {} }),
    toDefinition,
    call: (definition, stored) => deployment(database, definition, stored),
  });
  const { draft, change, current: stored } = editing;
  const [id, setId] = useState("");
  const { Maps: maps, Reduce: reduce } = draft;
  const Name = draft.Name.trim();
  const isNew = !isNamedLike(draft, stored);
  const test = useTest<Trial>("Test", () =>
    post(databasePath(database, "indexes/try", { id: id.trim() || undefined }), {
      ...editing.definition(),
      Name: Name || "Test",
    }),
  );
  const syntax = useSyntaxError(draft, test.answer);
  const send: typeof editing.send = async <Value,>(label: string, call: Call, left: AbortSignal) => {
    const answer = await editing.send<Value>(label, call, left);
    syntax.note(answer);
    return answer;
  };
  /** Adds the example reduce. A map that is still the unedited example gets the Count which that reduce sums. */
  const addReduce = () =>
    change({
      Reduce: reduceOf(example),
      Maps: maps.map((map) => (map === mapOf(example) ? mapOf(example, ", Count: 1") : map)),
    });
  return (
    <div class="columns trial">
      <DefinitionForm
        editing={{ ...editing, send }}
        done={`The index ${Name} was saved.`}
        buttons={test.button}
        onDone={() => leave(linkWithin("databases/indexes", { name: Name }))}
        onCancel={() => leave(linkWithin("databases/indexes", { name }))}
      >
        {isLocked(stored) && !isNew && (
          <p class="error">
            This index is locked, so changes cannot be saved. Unlock it on{" "}
            <a href={linkWithin("databases/indexes", { name })} target="_blank" rel="noreferrer">
              its page
            </a>
            , or give it another name.
          </p>
        )}
        <Field
          label="Name"
          required
          value={draft.Name}
          placeholder="Orders/ByCustomer"
          onChange={(value) => change({ Name: value })}
          hint={
            stored &&
            (isNew
              ? "A new name creates a second index."
              : "The present index serves queries until the changed one has caught up, and stays if that fails.")
          }
        />
        {maps.map((map, index) => (
          <div class="field">
            <div class="bar">
              <strong>Map</strong>
              <span class="quiet grow">JavaScript, or a LINQ query</span>
              {maps.length > 1 && (
                <button type="button" onClick={() => change({ Maps: maps.toSpliced(index, 1) })}>
                  Remove map
                </button>
              )}
            </div>
            <Editor
              label={index ? `Map ${index + 1}` : "Map"}
              language="javascript"
              lines={4}
              value={map}
              mark={syntax.markOf(map)}
              onChange={(text) => change({ Maps: maps.with(index, text) })}
            />
          </div>
        ))}
        {reduce != null && (
          <>
            <div class="field">
              <div class="bar">
                <strong class="grow">Reduce</strong>
                <button type="button" onClick={() => change({ Reduce: null, OutputReduceToCollection: null })}>
                  Remove reduce
                </button>
              </div>
              <Editor
                label="Reduce"
                language="javascript"
                lines={4}
                value={reduce}
                mark={syntax.markOf(reduce)}
                onChange={(text) => change({ Reduce: text })}
              />
            </div>
            <Field
              label="Store the results in the collection"
              placeholder="none"
              value={draft.OutputReduceToCollection ?? ""}
              onChange={(value) => change({ OutputReduceToCollection: value || null })}
            />
          </>
        )}
        <FieldOptions rows={draft.Fields} onChange={(Fields) => change({ Fields })} />
        <div class="bar filters">
          <button type="button" onClick={() => change({ Maps: [...maps, mapOf(example)] })}>
            Add map
          </button>
          {reduce == null && (
            <button type="button" onClick={addReduce}>
              Add reduce
            </button>
          )}
          <button type="button" onClick={() => change({ Fields: [...draft.Fields, { name: "" }] })}>
            Add field options
          </button>
          <span class="grow" />
          <Field label="Test with the document" placeholder="the first 100" value={id} onChange={setId} />
        </div>
      </DefinitionForm>
      {test.answer && (
        <div class="stack" tabIndex={0}>
          <h2>Test</h2>
          <Loaded key={test.runCount} answer={test.answer}>
            {(trial) => <TrialView trial={trial} source={sourceOf(maps[0])} />}
          </Loaded>
        </div>
      )}
    </div>
  );
}

export function IndexEditor({ database }: { database: string }) {
  const { name } = route.value.given;
  const example = useExample(database);
  return (
    <>
      <Heading title={name ? `Edit ${name}` : "New index"} />
      {example ? <IndexForm key={name} database={database} name={name} example={example} /> : <Pending answer={{}} />}
    </>
  );
}
