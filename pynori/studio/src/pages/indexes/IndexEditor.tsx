// The editor of a static index, with a test run. Parts of a definition that it has no field for are kept.
import { useContext, useRef, useState } from "preact/hooks";
import type { JsonObject } from "../../json";
import { Heading, KnownCollections, Pending, useFirstCollection } from "../../parts/basics";
import { Loaded } from "../../parts/display";
import { useDraft, useKept, withItem } from "../../parts/draft";
import { Field } from "../../parts/Field";
import { Form } from "../../parts/Form";
import { Editor } from "../../parts/heavy";
import { useTest } from "../../parts/Test";
import { leave, linkWithin, route } from "../../route";
import { databasePath, post, useAnswer } from "../../server";
import { may } from "../../session";
import { listing } from "../documents/pagesOf";
import { type Trial, TrialView } from "./TrialView";

interface Options {
  Indexing?: string | null;
  Storage?: string | null;
  Analyzer?: string | null;
  Suggestions?: boolean | null;
}

interface Definition {
  Name: string;
  State?: string;
  Maps: string[];
  Reduce?: string | null;
  OutputReduceToCollection?: string | null;
  Fields: Record<string, Options>;
}

type FieldRow = Options & { name: string };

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
  const example = useRef<Example>();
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

/** Shows the form of a definition beside the result of its test. `stored` is absent for a new index. */
function DefinitionForm({ database, stored, example }: { database: string; stored?: Definition; example: Example }) {
  const first: Definition = stored ?? { Name: "", Maps: [mapOf(example)], Fields: {} };
  const [draft, change] = useDraft({
    ...first,
    Fields: Object.entries(first.Fields).map(([name, content]): FieldRow => ({ ...content, name })),
  });
  const [id, setId] = useState("");
  const taken = useAnswer<{ Results: string[] }>({ path: databasePath(database, "indexes", { namesOnly: true }) }).value
    ?.Results;
  const { Maps: maps, Reduce: reduce } = draft;
  const Name = draft.Name.trim();
  const isNew = Name.toLowerCase() !== stored?.Name.toLowerCase();
  const definition = {
    ...draft,
    Name,
    Reduce: reduce?.trim() || null,
    Fields: Object.fromEntries(draft.Fields.map(({ name, ...options }) => [name.trim(), options])),
    State: draft.State === "Disabled" ? "Disabled" : "Normal", // the server reports the state of the running index
  };
  const test = useTest<Trial>("Test", () =>
    post(databasePath(database, "indexes/try", { id: id.trim() || undefined }), {
      ...definition,
      Name: Name || "Test",
    }),
  );
  /** Adds the example reduce. A map that is still the unedited example gets the Count which that reduce sums. */
  const addReduce = () =>
    change({
      Reduce: reduceOf(example),
      Maps: maps.map((map) => (map === mapOf(example) ? mapOf(example, ", Count: 1") : map)),
    });
  function save() {
    if (isNew && taken?.some((takenName) => takenName.toLowerCase() === Name.toLowerCase()))
      throw new Error(`The index ${Name} already exists. Choose another name, or edit that index.`);
    return {
      method: "PUT",
      path: databasePath(database, may("admin") ? "admin/indexes" : "indexes"),
      body: { Indexes: [definition] },
    };
  }
  return (
    <div class="columns trial">
      <Form
        label="Save"
        call={save}
        done={`The index ${Name} was saved.`}
        buttons={test.button}
        onDone={() => leave(linkWithin("databases/indexes", { name: Name }))}
      >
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
              : "The present index serves queries until the changed one has caught up.")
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
      </Form>
      {test.answer && (
        <div class="stack" tabIndex={0}>
          <h2>Test</h2>
          <Loaded answer={test.answer}>{(trial) => <TrialView trial={trial} source={sourceOf(maps[0])} />}</Loaded>
        </div>
      )}
    </div>
  );
}

export function IndexEditor({ database }: { database: string }) {
  const { name } = route.value.given;
  const answer = useAnswer<{ Results: Definition[] }>(
    name ? { path: databasePath(database, "indexes", { name }) } : undefined,
  );
  const example = useExample(database);
  const stored = useKept(answer.value?.Results[0], name);
  return (
    <>
      <Heading title={name ? `Edit ${name}` : "New index"} />
      {name && !stored ? (
        <Pending answer={answer.status === 404 ? { error: `There is no index named ${name}.` } : answer} />
      ) : example ? (
        <DefinitionForm key={name} database={database} stored={stored} example={example} />
      ) : (
        <Pending answer={{}} />
      )}
    </>
  );
}
