// Connection strings: their list, and the dialog that creates, changes and tests one. The list shows no secrets.
import { useState } from "preact/hooks";
import { joinList, splitList } from "../../formValues";
import { Action } from "../../parts/Action";
import { Empty, Problem } from "../../parts/basics";
import { DefinitionForm, Fields } from "../../parts/DefinitionForm";
import { Dialog } from "../../parts/Dialog";
import { useDefinitionDraft } from "../../parts/definitionDraft";
import { Loaded } from "../../parts/display";
import { Field, type FieldSpec, type Values } from "../../parts/Field";
import { valuesOf } from "../../parts/Form";
import { List } from "../../parts/List";
import { useTest } from "../../parts/Test";
import { databasePath, post, useAnswer } from "../../server";
import { may } from "../../session";
import { addressOf } from "../cluster/topology";
import { useTaskChoices } from "./choices";
import { type Bucket, bucketFields, bucketOf } from "./destination";
import type { StringType } from "./kinds";

export interface Connection {
  Name: string;
  Type: StringType;
  Database?: string;
  TopologyDiscoveryUrls?: string[];
  ConnectionString?: string;
  FactoryName?: string | null;
  LocalSettings?: { FolderPath: string } | null;
  S3Settings?: Bucket | null;
  BrokerType?: string;
  KafkaConnectionSettings?: { BootstrapServers: string; ConnectionOptions?: Record<string, string> | null };
  RabbitMqConnectionSettings?: { ConnectionString: string };
}

/** One kind of system that a connection string can point to, with its form. */
interface Target {
  title: string;
  type: StringType;
  /** Tells apart targets of the same type. The first target that matches, or has no such test, is taken. */
  matches?: (stored: Connection) => boolean;
  fields: (stored?: Connection) => FieldSpec[];
  /** Converts the values of the form to the fields of the connection string. */
  made: (values: Values, stored?: Connection) => Partial<Connection>;
}

/** Returns the required field "address", which is the main field of most targets. */
const one = (label: string, value: string | undefined, placeholder: string): FieldSpec => ({
  name: "address",
  label,
  value,
  placeholder,
  required: true,
});

/**
 * Parses Kafka options from lines of name=value. A value that was not edited stays as it is stored, because it may have
 * line breaks, which the form shows as \n.
 */
const optionsOf = (text: string, stored?: Connection) =>
  Object.fromEntries(
    text
      .split("\n")
      .filter((line) => line.trim())
      .map((line, index) => {
        const [, name, value] = /^\s*([^=\s]+)\s*=\s*(.*?)\s*$/.exec(line) ?? [];
        if (!name) throw new Error(`Option ${index + 1} must have the form name=value.`);
        const earlier = stored?.KafkaConnectionSettings?.ConnectionOptions?.[name];
        return [name, earlier !== undefined && String(earlier).replaceAll("\n", "\\n") === value ? earlier : value];
      }),
  );

const TARGETS: Target[] = [
  {
    title: "Pynori or RavenDB",
    type: "Raven",
    fields: (stored) => [
      {
        ...one("URLs", joinList(stored?.TopologyDiscoveryUrls), "http://10.0.1.1:8080"),
        hint: "Of one or more nodes, separated by commas.",
      },
      { name: "database", label: "Database", value: stored?.Database, required: true },
    ],
    made: ({ address, database }) => ({
      TopologyDiscoveryUrls: splitList(address).map(addressOf),
      Database: database.trim(),
    }),
  },
  {
    title: "SQL database",
    type: "Sql",
    fields: (stored) => [
      one("Connection string", stored?.ConnectionString, "postgresql://user:password@host/database"),
      {
        name: "factory",
        label: "Factory name",
        value: stored?.FactoryName ?? "",
        hint: "Only for a string in the form of ADO.NET, such as Npgsql.",
      },
    ],
    made: ({ address, factory }) => ({ ConnectionString: address.trim(), FactoryName: factory.trim() || null }),
  },
  {
    title: "Folder",
    type: "Olap",
    matches: (stored) => !stored.S3Settings,
    fields: (stored) => [one("Folder", stored?.LocalSettings?.FolderPath, "/srv/lake")],
    made: ({ address }) => ({ LocalSettings: { FolderPath: address.trim() } }),
  },
  {
    title: "S3 bucket",
    type: "Olap",
    fields: (stored) => bucketFields(stored?.S3Settings),
    made: (values, stored) => ({ S3Settings: bucketOf(values, stored?.S3Settings) }),
  },
  {
    title: "Kafka",
    type: "Queue",
    matches: (stored) => stored.BrokerType === "Kafka",
    fields: (stored) => [
      one("Bootstrap servers", stored?.KafkaConnectionSettings?.BootstrapServers, "broker1:9092,broker2:9092"),
      {
        name: "options",
        label: "Options",
        type: "textarea",
        placeholder: "security.protocol=SASL_SSL",
        hint: "Of librdkafka, one name=value in each line.",
        value: Object.entries(stored?.KafkaConnectionSettings?.ConnectionOptions ?? {})
          .map(([name, value]) => `${name}=${String(value).replaceAll("\n", "\\n")}`)
          .join("\n"),
      },
    ],
    made: ({ address, options }, stored) => ({
      BrokerType: "Kafka",
      KafkaConnectionSettings: {
        ...stored?.KafkaConnectionSettings,
        BootstrapServers: address.trim(),
        ConnectionOptions: optionsOf(options, stored),
      },
    }),
  },
  {
    title: "RabbitMQ",
    type: "Queue",
    fields: (stored) => [
      one("URL", stored?.RabbitMqConnectionSettings?.ConnectionString, "amqp://user:password@host/"),
    ],
    made: ({ address }) => ({
      BrokerType: "RabbitMq",
      RabbitMqConnectionSettings: { ConnectionString: address.trim() },
    }),
  },
];

const targetOf = (stored: Connection) =>
  TARGETS.find((target) => target.type === stored.Type && (target.matches?.(stored) ?? true));

/** Loads all connection strings of a database as one list. Reading them is audited, so they are not polled. */
export function useConnections(database: string) {
  const answer = useAnswer<Record<string, Record<string, Connection>>>({
    path: databasePath(database, "admin/connection-strings"),
  });
  const listed = ([list, named]: [string, Record<string, Connection>]) =>
    Object.values(named ?? {}).map((connection) => ({
      ...connection,
      Type: list.replace("ConnectionStrings", "") as StringType,
    }));
  return { ...answer, value: answer.value && Object.entries(answer.value).flatMap(listed) };
}

/** Returns a button that tests a connection string from this node, and the element that shows the result. */
export function useConnectionTest(database: string, connection: () => Partial<Connection> | undefined) {
  const { answer, button } = useTest<{ Success: boolean; Error?: string; Address?: string }>("Test connection", () => {
    if (!connection()) throw new Error("Choose a connection string first.");
    return post(databasePath(database, "admin/connection-strings/test"), connection());
  });
  const result = answer && (
    <Loaded answer={answer}>
      {(told) =>
        told.Success ? (
          <p class="note" role="status">
            This node reaches {told.Address}.
          </p>
        ) : (
          <Problem error={told.Error} />
        )
      }
    </Loaded>
  );
  return { button, result };
}

interface DialogProps {
  database: string;
  /** The type that a new one must have. */
  type?: StringType;
  /** The one to edit, as the list has it. */
  listed?: Connection;
  onSaved?: (connection: Connection) => void;
  onClose: () => void;
}

const NAME_FIELD: FieldSpec = { name: "name", label: "Name", required: true };

function ConnectionDialog({ database, type, listed, onSaved, onClose }: DialogProps) {
  const targets = listed ? [targetOf(listed)!] : TARGETS.filter((target) => !type || target.type === type);
  const [title, setTitle] = useState(targets[0].title);
  const target = targets.find((target) => target.title === title)!;
  const specsOf = (connection?: Connection) => [...(listed ? [] : [NAME_FIELD]), ...target.fields(connection)];
  const mayReplace = Boolean(listed) && ["Raven", "Sql"].includes(target.type);
  const choices = useTaskChoices({ hasPosition: Boolean(listed), mayReplace });
  const editing = useDefinitionDraft<Connection, Values>({
    noun: "connection string",
    source: listed && { database, kind: "connection-string", name: `${listed.Type}/${listed.Name}` },
    toDraft: (connection) => valuesOf(specsOf(connection)),
    toDefinition: (values, original) => ({
      ...original,
      Name: listed?.Name ?? values.name.trim(),
      Type: target.type,
      // The draft lacks the fields of a target that was chosen after its first edit.
      ...target.made({ ...valuesOf(specsOf()), ...values }, original),
    }),
    call: (connection) => ({
      method: "PUT",
      path: databasePath(database, "admin/connection-strings", choices.query),
      body: connection,
    }),
  });
  const test = useConnectionTest(database, editing.definition);
  function finish() {
    onSaved?.(editing.definition());
    onClose();
  }
  return (
    <Dialog title={listed ? `Edit ${listed.Name}` : "New connection string"} onClose={onClose}>
      {targets.length > 1 && (
        <Field label="Target" options={targets.map((target) => target.title)} value={title} onChange={setTitle} />
      )}
      <DefinitionForm editing={editing} done="The connection string was saved." buttons={test.button} onDone={finish}>
        <Fields specs={specsOf(editing.opened)} values={editing.draft} onChange={editing.change} />
        {choices.fields}
        {test.result}
      </DefinitionForm>
    </Dialog>
  );
}

/** Shows the button and the dialog for a new connection string. */
export function ConnectionButton(props: Omit<DialogProps, "onClose">) {
  const [isOpen, setOpen] = useState(false);
  if (!may("operator")) return null;
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        New connection string
      </button>
      {isOpen && <ConnectionDialog {...props} onClose={() => setOpen(false)} />}
    </>
  );
}

export function Connections({ database }: { database: string }) {
  // The dialog is not a part of its row, which disappears if someone else deletes the connection string.
  const [edited, setEdited] = useState<Connection>();
  /** Describes where a connection string points to, without the credentials that a URL may contain. */
  const place = (connection: Connection) =>
    connection.Database
      ? `database ${connection.Database} at ${connection.TopologyDiscoveryUrls?.map((url) => url.replace(/\/\/.*@/, "//")).join(", ")}`
      : (connection.LocalSettings?.FolderPath ??
        connection.S3Settings?.BucketName ??
        connection.KafkaConnectionSettings?.BootstrapServers);
  return (
    <Loaded answer={useConnections(database)}>
      {(all) => (
        <>
          <List
            label="Connection strings"
            rows={all}
            keyOf={(connection) => `${connection.Type} ${connection.Name}`}
            columns={[
              { title: "Name", cell: (connection) => connection.Name },
              {
                title: "Target",
                kind: "wrap",
                cell: (connection) =>
                  [targetOf(connection)?.title ?? connection.Type, place(connection)].filter(Boolean).join(", "),
              },
              {
                title: "Actions",
                kind: "actions",
                cell: (connection) => (
                  <>
                    {may("operator") && targetOf(connection) && (
                      <button type="button" onClick={() => setEdited(connection)}>
                        Edit
                      </button>
                    )}
                    <Action
                      label="Delete"
                      kind="danger"
                      title={`Delete the connection string ${connection.Name}?`}
                      done="The connection string was deleted."
                      call={{
                        method: "DELETE",
                        path: databasePath(database, "admin/connection-strings", {
                          connectionString: connection.Name,
                          type: connection.Type,
                        }),
                      }}
                    />
                  </>
                ),
              },
            ]}
          >
            <Empty title="No connection strings">
              <p>Replication, ETL and change data capture name their other end by one. An operator creates them.</p>
            </Empty>
          </List>
          <div class="bar">
            <ConnectionButton database={database} />
          </div>
          {edited && <ConnectionDialog database={database} listed={edited} onClose={() => setEdited(undefined)} />}
        </>
      )}
    </Loaded>
  );
}
