// Lists and edits the JSON Schemas of collections, and reports the stored documents that do not fit one.
import { useContext, useState } from "preact/hooks";
import { count } from "../../format";
import { checkbox } from "../../formValues";
import { Action } from "../../parts/Action";
import { Empty, KnownCollections, Pending } from "../../parts/basics";
import { DefinitionForm, Fields } from "../../parts/DefinitionForm";
import { Dialog } from "../../parts/Dialog";
import { useDefinitionDraft } from "../../parts/definitionDraft";
import { Badge } from "../../parts/display";
import type { FieldSpec, Values } from "../../parts/Field";
import { valuesOf } from "../../parts/Form";
import { Editor } from "../../parts/heavy";
import { List } from "../../parts/List";
import { Operation, type Started } from "../../parts/Operation";
import { conditional, useStoredDefinition } from "../../parts/storedDefinition";
import { link } from "../../route";
import { type Call, databasePath, post } from "../../server";

interface Definition {
  Schema: string;
  Disabled?: boolean;
}

interface Configuration {
  Disabled?: boolean;
  ValidatorsPerCollection?: Record<string, Definition>;
}

interface Report {
  ValidatedCount: number;
  ErrorCount: number;
  Errors: Record<string, string>;
}

const ERRORS_SHOWN = 100;
const EXAMPLE = JSON.stringify({ properties: { Name: { type: "string" } }, required: ["Name"] }, null, 2);

const byCollection = (configuration?: Configuration | null) =>
  new Map(Object.entries(configuration?.ValidatorsPerCollection ?? {}));

/** Builds the request that replaces the schema of one collection or, without `definition`, removes it. */
const saving = (database: string, collection: string, definition?: Definition): Call =>
  post(databasePath(database, "admin/schema-validation/config"), {
    OnlyCollection: collection,
    ValidatorsPerCollection: definition ? { [collection]: definition } : {},
  });

function SchemaDialog(props: { database: string; collection?: string; onClose: () => void }) {
  const { database, collection, onClose } = props;
  const isNew = collection === undefined;
  const known = Object.keys(useContext(KnownCollections)?.Collections ?? {}).filter((name) => !name.startsWith("@"));
  const nameField = { name: "name", label: "Collection", required: true, placeholder: known[0] };
  const fields = (definition?: Definition): FieldSpec[] => [
    ...(isNew ? [nameField] : []),
    { name: "isOn", label: "Refuse writes that do not fit", ...checkbox(!definition?.Disabled) },
  ];
  function call(definition: Definition, stored: Configuration | undefined, values: Values): Call {
    const name = collection ?? values.name.trim();
    if (isNew && [...byCollection(stored).keys()].some((other) => other.toLowerCase() === name.toLowerCase())) {
      throw new Error(`Not saved: ${name} has a schema already. Edit that one.`);
    }
    return saving(database, name, definition);
  }
  const editing = useDefinitionDraft<Definition, Values, Configuration>({
    noun: "schema",
    source: { database, kind: "schemas" },
    partOf: (stored) => (isNew ? undefined : byCollection(stored).get(collection)),
    toDraft: (definition) => ({ ...valuesOf(fields(definition)), schema: definition?.Schema ?? EXAMPLE }),
    toDefinition: ({ schema, isOn }) => ({ Schema: schema, Disabled: !isOn }),
    call,
  });
  return (
    <Dialog title={isNew ? "Add schema" : `Schema: ${collection}`} isWide onClose={onClose}>
      <DefinitionForm editing={editing} done="The schema was saved." onDone={onClose}>
        <Fields specs={fields(editing.opened)} values={editing.draft} onChange={editing.change} />
        <Editor
          label="JSON Schema"
          language="json"
          lines={12}
          value={editing.draft.schema}
          onChange={(schema) => editing.change({ schema })}
        />
        <p class="quiet">Saving does not check stored documents. Use Check documents for that.</p>
      </DefinitionForm>
    </Dialog>
  );
}

function Findings({ database, collection, report }: { database: string; collection: string; report: Report }) {
  const errors = Object.entries(report.Errors);
  return (
    <>
      <p>
        {collection}: {count(report.ValidatedCount)} checked, {count(report.ErrorCount)} not fitting.
        {errors.length < report.ErrorCount && ` The first ${errors.length} are listed.`}
      </p>
      {errors.map(([id, reasons]) => (
        <p key={id}>
          <a href={link("databases/edit", { database, id })}>{id}</a>: {reasons.replaceAll("\n", "; ")}
        </p>
      ))}
    </>
  );
}

export function Schemas({ database }: { database: string }) {
  const { answer, stored } = useStoredDefinition<Configuration>({ database, kind: "schemas" });
  const [edited, setEdited] = useState<{ collection?: string }>();
  const [check, setCheck] = useState<{ id: number; collection: string }>();
  if (!stored) return <Pending answer={answer} />;
  const configuration = stored.Definition;
  const buttons = ([collection, definition]: [string, Definition]) => (
    <>
      <button type="button" onClick={() => setEdited({ collection })}>
        Edit
      </button>
      <Action<Started>
        label="Check documents"
        call={post(databasePath(database, "schema-validation/validate"), {
          Collection: collection,
          SchemaDefinition: definition.Schema,
          MaxErrorMessages: ERRORS_SHOWN,
        })}
        done="The check has started."
        onResult={(started) => setCheck({ id: started.OperationId, collection })}
      />
      <Action
        label="Remove"
        kind="danger"
        title={`Remove the schema of ${collection}?`}
        call={conditional(saving(database, collection), stored.Version)}
        ifOutdated="Nothing was removed, because someone else has just changed the schemas. Close this dialog to see the change."
        done="The schema was removed."
      >
        <p>The collection then accepts any document.</p>
      </Action>
    </>
  );
  return (
    <>
      {configuration?.Disabled && (
        <div class="bar note">
          <span class="grow">Schema validation is turned off for this database.</span>
          <Action
            label="Turn on"
            call={conditional(
              post(databasePath(database, "admin/schema-validation/config"), { ...configuration, Disabled: false }),
              stored.Version,
            )}
            done="Schema validation was turned on."
          />
        </div>
      )}
      <List
        label="Schemas"
        rows={[...byCollection(configuration)]}
        keyOf={([collection]) => collection}
        columns={[
          {
            title: "Collection",
            cell: ([collection, definition]) => (
              <>
                {collection} {definition.Disabled && <Badge text="off" isPlain />}
              </>
            ),
          },
          { title: "Actions", kind: "actions", cell: buttons },
        ]}
      >
        <Empty title="No collection has a schema">
          <p>Add a JSON Schema to refuse documents that do not fit it.</p>
        </Empty>
      </List>
      <div class="bar">
        <button type="button" class="primary" onClick={() => setEdited({})}>
          Add schema
        </button>
      </div>
      {check && (
        <Operation<Report> id={check.id} database={database} label={`The check of ${check.collection}`}>
          {(report) => <Findings database={database} collection={check.collection} report={report} />}
        </Operation>
      )}
      {edited && <SchemaDialog database={database} {...edited} onClose={() => setEdited(undefined)} />}
    </>
  );
}
