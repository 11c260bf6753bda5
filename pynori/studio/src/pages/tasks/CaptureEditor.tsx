// The editor of change data capture: tables are picked from the source, and their mapping is then edited as JSON.

import { useState } from "preact/hooks";
import type { Json } from "../../json";
import { Problem } from "../../parts/basics";
import { useDefinitionDraft } from "../../parts/definitionDraft";
import { Loaded } from "../../parts/display";
import { Editor } from "../../parts/heavy";
import { JsonView } from "../../parts/JsonView";
import { List } from "../../parts/List";
import { useTest } from "../../parts/Test";
import { databasePath, post } from "../../server";
import { useTaskChoices } from "./choices";
import { type Common, type EditorProps, taskOptions } from "./kinds";
import { TaskFrame } from "./TaskFrame";

const TEST_ROWS = 3;

interface Named {
  SourceTableSchema?: string;
  SourceTableName: string;
}

interface SourceTable extends Named {
  PrimaryKeyColumns: string[];
  UnsupportedReason?: string | null;
  Columns: { Name: string; SuggestedType: string }[];
}

/** Converts a name such as order_lines to OrderLines. */
const pascal = (name: string) => name.replace(/(?:^|_)([a-z])/g, (_, letter: string) => letter.toUpperCase());

/**
 * Proposes how a source table and its columns map to a collection and its fields.
 * A whole table lists only its key, since the task maps the other columns as it finds them.
 */
function mappingOf({ SourceTableSchema, SourceTableName, PrimaryKeyColumns, Columns }: SourceTable, isWhole: boolean) {
  const isKey = (name: string) => PrimaryKeyColumns.includes(name);
  return {
    CollectionName: pascal(SourceTableName),
    SourceTableSchema,
    SourceTableName,
    PrimaryKeyColumns,
    Columns: Columns.filter((column) => !isWhole || isKey(column.Name)).map((column) => ({
      Column: column.Name,
      Name: pascal(column.Name),
      ...(column.SuggestedType !== "Default" && !isKey(column.Name) && { Type: column.SuggestedType }),
    })),
    OtherColumns: isWhole ? "PascalCase" : "Ignore",
  };
}

/** Parses the edited list of tables, or throws an Error that says what is wrong with it. */
function tablesOf(text: string): Named[] {
  try {
    const found: unknown = JSON.parse(text);
    if (Array.isArray(found)) return found;
  } catch (error) {
    throw new Error(`The tables are not valid JSON: ${(error as Error).message}`);
  }
  throw new Error("The tables must be a JSON array.");
}

type Sink = Common & { Tables: Named[] };

export function CaptureEditor(props: EditorProps) {
  const choices = useTaskChoices({ hasPosition: Boolean(props.id), mayReplace: true });
  const editing = useDefinitionDraft<Sink, Common & { text: string }>({
    ...taskOptions(props),
    toDraft: (sink) => ({ Name: "", ...sink, text: JSON.stringify(sink?.Tables ?? [], null, 2) }),
    toDefinition: ({ text, ...sink }) => ({ ...sink, Tables: tablesOf(text) }),
    call: (sink, stored) => ({
      method: "PUT",
      path: databasePath(props.database, "admin/cdc-sink", { id: stored?.TaskId, ...choices.query }),
      body: sink,
    }),
  });
  const { change, definition: task } = editing;
  const { ConnectionStringName = "", text } = editing.draft;
  const [error, setError] = useState<string>();
  const ask = (path: string, body: object) =>
    post(databasePath(props.database, `admin/cdc-sink/${path}`), { ConnectionStringName, ...body });
  const schema = useTest<{ Tables: SourceTable[]; Errors: string[] }>("List the source's tables", () =>
    ask("schema", {}),
  );
  const check = useTest<{ Success: boolean; Error?: string | null; Warnings: string[] }>("Check the source", () =>
    ask("dry-run", { Configuration: task() }),
  );
  const test = useTest<{ Results: Json[]; Errors: string[] }>("Test the last table", () => {
    const { SourceTableSchema = "public", SourceTableName = "" } = task().Tables.at(-1) ?? {};
    return {
      ...ask("test", { Configuration: task(), SourceTableSchema, SourceTableName, MaxRows: TEST_ROWS }),
      as: "exact",
    };
  });
  function add(table: SourceTable, isWhole: boolean) {
    try {
      change({ text: JSON.stringify([...tablesOf(text), mappingOf(table, isWhole)], null, 2) });
      setError(undefined);
    } catch (thrown) {
      setError((thrown as Error).message);
    }
  }
  return (
    <TaskFrame
      {...props}
      editing={editing}
      buttons={
        <>
          {check.button}
          {test.button}
        </>
      }
    >
      <div class="bar">
        <strong class="grow">Tables</strong>
        {schema.button}
      </div>
      {schema.answer && (
        <Loaded key={schema.runCount} answer={schema.answer}>
          {({ Tables: tables, Errors: errors }) => (
            <>
              <Problem error={errors.join("\n")} />
              <List
                label="Tables of the source"
                rows={tables}
                columns={[
                  { title: "Table", cell: (table) => table.SourceTableName },
                  {
                    title: "Columns",
                    kind: "wrap",
                    cell: (table) => table.UnsupportedReason ?? table.Columns.map((column) => column.Name).join(", "),
                  },
                  {
                    title: "Actions",
                    kind: "actions",
                    cell: (table) => (
                      <>
                        <button
                          type="button"
                          title="Maps all columns, including those that are added later"
                          disabled={Boolean(table.UnsupportedReason)}
                          onClick={() => add(table, true)}
                        >
                          Add
                        </button>
                        <button
                          type="button"
                          title="Lists the present columns for editing, and ignores all others"
                          disabled={Boolean(table.UnsupportedReason)}
                          onClick={() => add(table, false)}
                        >
                          Choose columns
                        </button>
                      </>
                    ),
                  },
                ]}
              >
                <p class="quiet">The schema public has no tables.</p>
              </List>
            </>
          )}
        </Loaded>
      )}
      <Problem error={error} />
      <Editor label="Tables" language="json" lines={8} value={text} onChange={(value) => change({ text: value })} />
      {editing.current && (
        <p class="quiet">
          A changed mapping loads its collection again, which may delete the documents that have no row. A changed
          script applies only to later changes.
        </p>
      )}
      {check.answer && (
        <Loaded key={check.runCount} answer={check.answer}>
          {(told) =>
            told.Success ? (
              <p class="note" role="status">
                The source can be captured. {told.Warnings.join(" ")}
              </p>
            ) : (
              <Problem error={told.Error} />
            )
          }
        </Loaded>
      )}
      {test.answer && (
        <Loaded key={test.runCount} answer={test.answer}>
          {({ Results: results, Errors: errors }) =>
            errors.length ? <Problem error={errors.join("\n")} /> : <JsonView value={results} />
          }
        </Loaded>
      )}
      {choices.fields}
    </TaskFrame>
  );
}
