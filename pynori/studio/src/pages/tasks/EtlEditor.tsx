// The editor of the ETL tasks that send documents elsewhere. A test runs one script on one document, and writes nothing.
import { useState } from "preact/hooks";
import { checkbox, joinList, splitList } from "../../formValues";
import type { Json } from "../../json";
import { Problem, useFirstCollection } from "../../parts/basics";
import { useDefinitionDraft } from "../../parts/definitionDraft";
import { Loaded } from "../../parts/display";
import { withItem } from "../../parts/draft";
import { Field } from "../../parts/Field";
import { Editor } from "../../parts/heavy";
import { JsonView } from "../../parts/JsonView";
import { useTest } from "../../parts/Test";
import { databasePath, post, useAnswer } from "../../server";
import { useTaskChoices } from "./choices";
import { type Common, type EditorProps, KINDS, taskOptions } from "./kinds";
import { Schedule } from "./Schedule";
import { TaskFrame } from "./TaskFrame";

interface Transform {
  Name: string;
  Collections: string[];
  ApplyToAllDocuments?: boolean;
  Script?: string;
  Disabled?: boolean;
}

interface Etl extends Common {
  /** A disabled task that came with a database record is not checked, and may lack anything. */
  Transforms?: Transform[];
  SqlTables?: { TableName: string; DocumentIdColumn: string }[];
  RunFrequency?: string | null;
}

/**
 * A script in the editor. `typed` is its list of collections as text, and `isReset` asks to run it on all documents
 * again.
 */
type Script = Transform & { typed: string; isReset?: boolean };

type Tested = Record<string, Json> & { TransformationErrors: { Error: string }[] };

/** Converts an edited script to the server's form. A script without collections applies to all documents. */
const transformOf = ({ typed, isReset: _, ...script }: Script): Transform => ({
  ...script,
  Collections: splitList(typed),
  ApplyToAllDocuments: !splitList(typed).length,
});

function newScript(type: string, collection: string, number: number): Script {
  const values = `${type === "OlapEtl" ? "noPartition(), " : ""}{ Name: this.Name }`;
  return {
    Name: `Script ${number}`,
    Collections: [],
    typed: joinList([collection]),
    Script: `loadTo(${JSON.stringify(collection)}, ${values});`,
  };
}

interface ScriptProps {
  database: string;
  script: Script;
  /** The stored script of the same name. The task keeps a position for each name. */
  stored?: Transform;
  isTaskStored: boolean;
  /** Returns the route of the test, and the task with this script alone. */
  tested: (transform: Transform) => [string, object];
  /** Changes the script or, without an argument, removes it. */
  set: (changed?: Partial<Script>) => void;
}

/** Says what saving does to the documents that exist, where that may surprise. */
function positionWarning(script: Script, stored?: Transform): string | undefined {
  if (!stored)
    return "A new or renamed script starts from the beginning, and sends all documents of its collections. A queue, a file or an insert-only table gets them again if it has them.";
  const edited = transformOf(script);
  const collections = stored.Collections ?? []; // a task that came with a database record may lack them
  const isKnown = (name: string) => collections.some((known) => known.toLowerCase() === name.toLowerCase());
  const readsMore = !stored.ApplyToAllDocuments && (edited.ApplyToAllDocuments || !edited.Collections.every(isKnown));
  if (script.isReset || !(readsMore || edited.Script !== stored.Script)) return undefined;
  return "This change reaches earlier documents only if you apply it to all documents again. To keep the position instead, choose that below.";
}

/** Edits one script and tests it on a document, by default one from its first collection. */
function ScriptEditor({ database, script, stored, isTaskStored, tested, set }: ScriptProps) {
  const warning = isTaskStored && positionWarning(script, stored);
  const [id, setId] = useState("");
  const [name] = splitList(script.typed);
  const example = useAnswer<{ Results: { "@metadata": { "@id": string } }[] }>(
    name ? { path: databasePath(database, "collections/docs", { name, pageSize: 1 }) } : undefined,
  );
  const exampleId = example.value?.Results[0]?.["@metadata"]["@id"];
  const test = useTest<Tested>("Test script", () => {
    const [path, Configuration] = tested(transformOf(script));
    if (!id.trim() && !exampleId) throw new Error("Give the id of a document to test with.");
    return {
      ...post(databasePath(database, path), { DocumentId: id.trim() || exampleId, Configuration }),
      as: "exact",
    };
  });
  return (
    <section class="box" aria-label={script.Name}>
      <div class="bar filters">
        <Field label="Name of the script" required value={script.Name} onChange={(Name) => set({ Name })} />
        <div class="grow">
          <Field
            label="Collections"
            placeholder="all documents"
            value={script.typed}
            onChange={(typed) => set({ typed })}
          />
        </div>
        <button type="button" onClick={() => set()}>
          Remove
        </button>
      </div>
      <Editor
        label="Script"
        language="javascript"
        lines={5}
        value={script.Script ?? ""}
        onChange={(Script) => set({ Script })}
      />
      {warning && <p class="note warning">{warning}</p>}
      {isTaskStored && (
        <Field
          label="This script is disabled"
          {...checkbox(script.Disabled)}
          onChange={(value) => set({ Disabled: Boolean(value) })}
        />
      )}
      {stored && (
        <Field
          label="Apply it to all documents again"
          type="checkbox"
          value={script.isReset ? "true" : ""}
          onChange={(value) => set({ isReset: Boolean(value) })}
        />
      )}
      <div class="bar filters">
        <Field label="Test with the document" placeholder={exampleId} value={id} onChange={setId} />
        {test.button}
      </div>
      {test.answer && (
        <Loaded key={test.runCount} answer={test.answer}>
          {({ TransformationErrors: errors, ...sent }) =>
            errors.length ? (
              <Problem error={errors.map((error) => error.Error).join("\n")} />
            ) : (
              <>
                <p class="quiet">This is what the script would send. The test does not contact the target.</p>
                <JsonView value={sent} />
              </>
            )
          }
        </Loaded>
      )}
    </section>
  );
}

type EtlDraft = Omit<Etl, "Transforms"> & { Transforms: Script[] };

const scriptOf = (transform: Transform): Script => ({ ...transform, typed: joinList(transform.Collections) });

const namesToReset = (draft: EtlDraft) => draft.Transforms.filter((script) => script.isReset).map(({ Name }) => Name);

export function EtlEditor(props: EditorProps) {
  const { database, type } = props;
  const collection = useFirstCollection();
  const EtlType = KINDS[type].stringType!;
  const complete = (task: Etl) => ({ ...task, EtlType });
  const choices = useTaskChoices({
    hasPosition: Boolean(props.id),
    mayReplace: ["Raven", "Sql"].includes(EtlType),
    mayDrop: Boolean(props.id) && EtlType === "Raven",
  });
  const editing = useDefinitionDraft<Etl, EtlDraft>({
    ...taskOptions(props),
    toDraft: (task) => ({
      Name: "",
      ...(type === "SqlEtl" && { SqlTables: [{ TableName: collection, DocumentIdColumn: "Id" }] }),
      ...task,
      Transforms: task ? (task.Transforms ?? []).map(scriptOf) : [newScript(type, collection, 1)],
    }),
    toDefinition: (draft) => ({ ...draft, Transforms: draft.Transforms.map(transformOf) }),
    carryOver: (merged, earlier) => ({
      ...merged,
      Transforms: merged.Transforms.map((script) => ({
        ...script,
        isReset: namesToReset(earlier).includes(script.Name),
      })),
    }),
    call(task, stored, draft) {
      const query = { id: stored?.TaskId, reset: namesToReset(draft), ...choices.query };
      const path = databasePath(database, "admin/etl", query);
      return { method: "PUT", path, body: complete(task) };
    },
  });
  const { draft, change, current: stored } = editing;
  const { Transforms: scripts, SqlTables: tables } = draft;
  return (
    <TaskFrame {...props} editing={editing}>
      {scripts.map((script, index) => (
        <ScriptEditor
          database={database}
          script={script}
          stored={stored?.Transforms?.find((transform) => transform.Name === script.Name)}
          isTaskStored={Boolean(stored)}
          tested={(transform) => [
            `admin/etl/${EtlType.toLowerCase()}/test`,
            complete({ ...draft, Transforms: [transform] }),
          ]}
          set={(changed) => change({ Transforms: withItem(scripts, index, changed) })}
        />
      ))}
      {tables?.map((table, index) => (
        <div class="bar filters">
          <Field
            label="Table"
            required
            value={table.TableName}
            onChange={(TableName) => change({ SqlTables: withItem(tables, index, { TableName }) })}
          />
          <Field
            label="Column for the document id"
            required
            value={table.DocumentIdColumn}
            onChange={(DocumentIdColumn) => change({ SqlTables: withItem(tables, index, { DocumentIdColumn }) })}
          />
          <button type="button" onClick={() => change({ SqlTables: withItem(tables, index) })}>
            Remove
          </button>
        </div>
      ))}
      <div class="bar">
        <button
          type="button"
          onClick={() => change({ Transforms: [...scripts, newScript(type, collection, scripts.length + 1)] })}
        >
          Add script
        </button>
        {tables && (
          <button
            type="button"
            onClick={() => change({ SqlTables: [...tables, { TableName: "", DocumentIdColumn: "" }] })}
          >
            Add table
          </button>
        )}
      </div>
      {type === "OlapEtl" && (
        <Schedule
          label="Runs"
          none="As documents change"
          value={draft.RunFrequency}
          onChange={(RunFrequency) => change({ RunFrequency })}
        />
      )}
      {choices.fields}
    </TaskFrame>
  );
}
