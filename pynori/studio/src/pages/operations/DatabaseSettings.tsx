// The settings of a database: revisions, expiration, refresh, archival, limits and clients, and its whole record.
import { useContext } from "preact/hooks";
import { checkbox, formatTimespan, parseCount, parseTimespan } from "../../formValues";
import type { Json } from "../../json";
import { Action } from "../../parts/Action";
import { chosenTab, Empty, Heading, KnownCollections, Tabs } from "../../parts/basics";
import { Badge, Facts, Loaded } from "../../parts/display";
import type { FieldSpec, Values } from "../../parts/Field";
import { Form } from "../../parts/Form";
import { JsonView } from "../../parts/JsonView";
import { List } from "../../parts/List";
import { databasePath, post, useAnswer } from "../../server";
import { may } from "../../session";

/** How the revisions of a collection are kept. */
interface Rule {
  Disabled?: boolean;
  MinimumRevisionsToKeep?: number | null;
  MinimumRevisionAgeToKeep?: string | null;
  PurgeOnDelete?: boolean;
}

/** The configuration of expiration, refresh or archival. */
type Timed = Record<string, number | boolean | null> | undefined;

interface Props {
  database: string;
  record: {
    Revisions?: { Default?: Rule | null; Collections?: Record<string, Rule> };
    Expiration: Timed;
    Refresh: Timed;
    DataArchival: Timed;
    Settings: Record<string, string>;
    Client?: { Disabled?: boolean; ReadBalanceBehavior?: string | number; MaxNumberOfRequestsPerSession?: number };
  };
}

const ruleFields = (rule?: Rule): FieldSpec[] => [
  { name: "isOn", label: "Keep revisions", ...checkbox(!rule?.Disabled) },
  {
    name: "count",
    label: "At least this many of a document",
    placeholder: "all",
    value: String(rule?.MinimumRevisionsToKeep ?? ""),
  },
  {
    name: "age",
    label: "At least for",
    placeholder: "ever",
    hint: "Such as 30d.",
    value: formatTimespan(rule?.MinimumRevisionAgeToKeep ?? ""),
  },
  { name: "purges", label: "Delete the revisions of a deleted document", ...checkbox(rule?.PurgeOnDelete) },
];

const ruleOf = ({ isOn, count, age, purges }: Values, earlier?: Rule): Rule => ({
  ...earlier,
  Disabled: !isOn,
  MinimumRevisionsToKeep: parseCount("The number of revisions", count),
  MinimumRevisionAgeToKeep: parseTimespan("The age", age),
  PurgeOnDelete: Boolean(purges),
});

/** Lists and edits the rules for keeping revisions: one for each collection, and a default. */
function Revisions({ database, record }: Props) {
  const { Default: general, Collections: own } = record.Revisions ?? {};
  // The name "" stands for the default rule.
  const rules = [...(general ? [["", general] as const] : []), ...Object.entries(own ?? {})].map(([name, rule]) => ({
    name,
    rule,
  }));
  const titleOf = (name: string) => name || "All other collections";
  // These are the names that have no rule yet.
  const free = ["", ...Object.keys(useContext(KnownCollections)?.Collections ?? {})].filter(
    (name) => !name.startsWith("@") && !rules.some((rule) => rule.name === name),
  );
  /** Builds the request that stores all rules with the rule for `name` replaced or, without `rule`, removed. */
  function save(name: string, rule?: Rule) {
    const all = [...rules.filter((rule) => rule.name !== name), ...(rule ? [{ name, rule }] : [])];
    const Collections = Object.fromEntries(all.filter((row) => row.name).map((row) => [row.name, row.rule]));
    return post(databasePath(database, "admin/revisions/config"), {
      Default: all.find((row) => !row.name)?.rule ?? null,
      Collections,
    });
  }
  return (
    <>
      <List
        label="Rules for revisions"
        rows={rules}
        keyOf={(row) => row.name}
        columns={[
          {
            title: "Collection",
            cell: (row) => (
              <>
                {titleOf(row.name)} {row.rule.Disabled && <Badge text="off" isPlain />}
              </>
            ),
          },
          {
            title: "Kept at least",
            cell: ({ rule }) =>
              [rule.MinimumRevisionsToKeep ?? "", formatTimespan(rule.MinimumRevisionAgeToKeep ?? "")]
                .filter((minimum) => minimum !== "")
                .join(", ") || "all",
          },
          { title: "After a deletion", cell: ({ rule }) => (rule.PurgeOnDelete ? "deleted" : "kept") },
          {
            title: "Actions",
            kind: "actions",
            cell: ({ name, rule }) => (
              <>
                <Action
                  label="Edit"
                  title={`Revisions: ${titleOf(name)}`}
                  submit="Save"
                  fields={ruleFields(rule)}
                  call={(values) => save(name, ruleOf(values, rule))}
                />
                <Action
                  label="Remove"
                  kind="danger"
                  title={`Remove the rule for ${name || "all other collections"}?`}
                  call={save(name)}
                >
                  <p>The revisions that exist are kept.</p>
                </Action>
              </>
            ),
          },
        ]}
      >
        <Empty title="This database keeps no revisions">
          <p>Add a rule to keep the earlier versions of documents.</p>
        </Empty>
      </List>
      {free.length > 0 && (
        <div class="bar">
          <Action
            label="Add rule"
            kind="primary"
            submit="Save"
            call={(values) => save(values.name, ruleOf(values))}
            fields={[
              {
                name: "name",
                label: "Collection",
                options: free.map(
                  (collection) => [collection, collection || "All without a rule of their own"] as const,
                ),
              },
              ...ruleFields(),
            ]}
          />
        </div>
      )}
    </>
  );
}

/**
 * For expiration, refresh and archival: the title, the field of the database record, the part of the route, the field
 * with the interval, and the label of the checkbox.
 */
const TIME_RULES = [
  ["Expiration", "Expiration", "expiration", "DeleteFrequencyInSec", "Delete documents after their @expires"],
  ["Refresh", "Refresh", "refresh", "RefreshFrequencyInSec", "Update documents at their @refresh"],
  ["Archival", "DataArchival", "data-archival", "ArchiveFrequencyInSec", "Archive documents at their @archive-at"],
] as const;

const Expiration = ({ database, record }: Props) => (
  <div class="columns">
    {TIME_RULES.map(([title, field, path, interval, label]) => (
      <section class="box" aria-label={title}>
        <h2>{title}</h2>
        <Form
          label="Save"
          done={`${title} was saved.`}
          fields={[
            { name: "isOn", label, ...checkbox(Boolean(record[field]) && !record[field]!.Disabled) },
            {
              name: "every",
              label: "Check every, in seconds",
              placeholder: "60",
              value: String(record[field]?.[interval] ?? ""),
            },
          ]}
          call={({ isOn, every }) =>
            post(databasePath(database, `admin/${path}/config`), {
              Disabled: !isOn,
              [interval]: parseCount("The interval", every),
              MaxItemsToProcess: record[field]?.MaxItemsToProcess ?? null,
            })
          }
        />
      </section>
    ))}
  </div>
);

const LIMITS = {
  "Limits.MaxSizeInMb": "Size, in MB",
  "Limits.MaxConnections": "Connections",
  "Limits.MaxConcurrentRequests": "Concurrent requests",
  "Limits.MaxQueryMemoryInMb": "Memory of queries, in MB",
  "Limits.MaxScriptMemoryInMb": "Memory of scripts, in MB",
};

/** Shows the limits of the database. Saving sends its other settings too, because the request replaces them all. */
function Limits({ database, record }: Props) {
  const stored = Object.entries(record.Settings ?? {});
  const isSame = (one: string, other: string) => one.trim().toLowerCase() === other.toLowerCase();
  const fields = Object.entries(LIMITS).map(([name, label]) => ({
    name,
    label,
    placeholder: "as on the server",
    value: String(stored.find(([settingName]) => isSame(settingName, name))?.[1] ?? ""),
  }));
  function call(values: Values) {
    const others = stored.filter(([name]) => !fields.some((field) => isSame(name, field.name)));
    const given = fields
      .filter((field) => values[field.name].trim())
      .map(({ name, label }) => [name, String(parseCount(label, values[name]))]);
    return {
      method: "PUT",
      path: databasePath(database, "admin/configuration/settings"),
      body: Object.fromEntries([...others, ...given]),
    };
  }
  if (!may("operator"))
    return (
      <>
        <Facts facts={Object.fromEntries(fields.map((field) => [field.label, field.value || field.placeholder]))} />
        <p class="quiet">Only an operator changes limits.</p>
      </>
    );
  return (
    <div class="box narrow">
      <p class="quiet">Each applies on each node. 0 means no limit.</p>
      <Form label="Save" done="The limits were saved." fields={fields} call={call} />
    </div>
  );
}

const READS = [
  ["None", "from the first member"],
  ["RoundRobin", "from all members in turn"],
  ["FastestNode", "from the fastest member"],
] as const;

/** Edits the settings that the server hands to RavenDB's clients. */
function Clients({ database, record: { Client: client } }: Props) {
  // The record has the behaviour either by name or by its number, which is its position in READS.
  const reads = READS.find(
    ([name], number) => client?.ReadBalanceBehavior === name || client?.ReadBalanceBehavior === number,
  )?.[0];
  const call = ({ isOn, reads, requests }: Values) => ({
    method: "PUT",
    path: databasePath(database, "admin/configuration/client"),
    body: {
      ...client,
      Disabled: !isOn,
      ReadBalanceBehavior: reads || null,
      MaxNumberOfRequestsPerSession: parseCount("The number of requests", requests),
    },
  });
  return (
    <div class="box narrow">
      <p class="quiet">Running clients of RavenDB take these settings over with their next request.</p>
      <Form
        label="Save"
        done="The settings of clients were saved."
        call={call}
        fields={[
          { name: "isOn", label: "Apply these settings", ...checkbox(!client?.Disabled) },
          {
            name: "reads",
            label: "Clients read",
            value: reads ?? "",
            options: [["", "as each client chooses"], ...READS],
          },
          {
            name: "requests",
            label: "Requests of a session, at most",
            placeholder: "as each client chooses",
            value: String(client?.MaxNumberOfRequestsPerSession ?? ""),
          },
        ]}
      />
    </div>
  );
}

const VIEWS: Record<string, typeof Limits> = {
  Revisions,
  Expiration,
  Limits,
  Clients,
  Record: ({ record }) => <JsonView value={record as unknown as Json} />,
};

export function DatabaseSettings({ database }: { database: string }) {
  const answer = useAnswer<Props["record"]>({ path: databasePath(database, "admin/record") });
  const View = VIEWS[chosenTab(Object.keys(VIEWS))];
  return (
    <>
      <Heading title="Settings" />
      <Tabs names={Object.keys(VIEWS)} />
      <Loaded answer={answer}>{(record) => <View database={database} record={record} />}</Loaded>
    </>
  );
}
