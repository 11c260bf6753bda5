// The settings of a database: revisions, expiration, refresh, archival, schemas, limits and clients, and its record.
import { checkbox, parseCount } from "../../formValues";
import type { Json } from "../../json";
import { chosenTab, Heading, Pending, Tabs } from "../../parts/basics";
import { DefinitionFields } from "../../parts/DefinitionForm";
import { Facts, Loaded } from "../../parts/display";
import type { FieldSpec, Values } from "../../parts/Field";
import { JsonView } from "../../parts/JsonView";
import { useStoredDefinition } from "../../parts/storedDefinition";
import { databasePath, post, useAnswer } from "../../server";
import { may } from "../../session";
import { RevisionRules } from "./RevisionRules";
import { Schemas } from "./Schemas";

interface Props {
  database: string;
}

/** For expiration, refresh and archival: the title, the kind, the field with the interval, and the checkbox's label. */
const TIME_RULES = [
  ["Expiration", "expiration", "DeleteFrequencyInSec", "Delete documents after their @expires"],
  ["Refresh", "refresh", "RefreshFrequencyInSec", "Update documents at their @refresh"],
  ["Archival", "data-archival", "ArchiveFrequencyInSec", "Archive documents at their @archive-at"],
] as const;

const Expiration = ({ database }: Props) => (
  <div class="columns">
    {TIME_RULES.map(([title, kind, interval, label]) => (
      <section class="box" aria-label={title}>
        <h2>{title}</h2>
        <DefinitionFields<Record<string, number | boolean | null>>
          noun="setting"
          source={{ database, kind }}
          fields={(rule) => [
            { name: "isOn", label, ...checkbox(rule && !rule.Disabled) },
            {
              name: "every",
              label: "Check every, in seconds",
              placeholder: "60",
              value: String(rule?.[interval] ?? ""),
            },
          ]}
          toDefinition={({ isOn, every }) => ({ Disabled: !isOn, [interval]: parseCount("The interval", every) })}
          call={(rule) => post(databasePath(database, `admin/${kind}/config`), rule)}
          done={`${title} was saved.`}
        />
      </section>
    ))}
  </div>
);

type Settings = Record<string, string>;

const LIMITS: Settings = {
  "Limits.MaxSizeInMb": "Size, in MB",
  "Limits.MaxConnections": "Connections",
  "Limits.MaxConcurrentRequests": "Concurrent requests",
  "Limits.MaxQueryMemoryInMb": "Memory of queries, in MB",
  "Limits.MaxScriptMemoryInMb": "Memory of scripts, in MB",
};

/** Returns the limit that a setting names in any letter case, or undefined for another setting. */
const limitNamedBy = (setting: string) =>
  Object.keys(LIMITS).find((name) => name.toLowerCase() === setting.trim().toLowerCase());

function limitsIn(settings: Settings): Settings {
  const limits = Object.entries(settings).filter(([name]) => limitNamedBy(name));
  return Object.fromEntries(limits.map(([name, value]) => [limitNamedBy(name), value]));
}

const limitFields = (limits?: Settings): FieldSpec[] =>
  Object.entries(LIMITS).map(([name, label]) => ({
    name,
    label,
    placeholder: "as on the server",
    value: String(limits?.[name] ?? ""),
  }));

function limitsOf(values: Values): Settings {
  const given = Object.entries(LIMITS).filter(([name]) => values[name].trim());
  return Object.fromEntries(given.map(([name, label]) => [name, String(parseCount(label, values[name]))]));
}

function ShownLimits({ database }: Props) {
  const { answer, stored } = useStoredDefinition<Settings>({ database, kind: "settings" });
  if (!stored) return <Pending answer={answer} />;
  const fields = limitFields(limitsIn(stored.Definition ?? {}));
  return (
    <>
      <Facts facts={Object.fromEntries(fields.map((field) => [field.label, field.value || field.placeholder]))} />
      <p class="quiet">Only an operator changes limits.</p>
    </>
  );
}

/** Edits the limits of the database. Saving sends its other settings too, because the request replaces them all. */
function Limits({ database }: Props) {
  if (!may("operator")) return <ShownLimits database={database} />;
  function call(limits: Settings, stored: Settings = {}) {
    const others = Object.fromEntries(Object.entries(stored).filter(([name]) => !limitNamedBy(name)));
    return {
      method: "PUT",
      path: databasePath(database, "admin/configuration/settings"),
      body: { ...others, ...limits },
    };
  }
  return (
    <div class="box narrow">
      <p class="quiet">Each applies on each node. 0 means no limit.</p>
      <DefinitionFields<Settings>
        noun="set of limits"
        source={{ database, kind: "settings" }}
        partOf={limitsIn}
        fields={limitFields}
        toDefinition={limitsOf}
        call={call}
        done="The limits were saved."
      />
    </div>
  );
}

interface Client {
  Disabled?: boolean;
  ReadBalanceBehavior?: string | number | null;
  MaxNumberOfRequestsPerSession?: number | null;
}

const READS = [
  ["None", "from the first member"],
  ["RoundRobin", "from all members in turn"],
  ["FastestNode", "from the fastest member"],
] as const;

function clientFields(client?: Client): FieldSpec[] {
  // The record has the behaviour either by name or by its number, which is its position in READS.
  const behaviour = client?.ReadBalanceBehavior;
  const reads = READS.find(([name], number) => behaviour === name || behaviour === number)?.[0];
  return [
    { name: "isOn", label: "Apply these settings", ...checkbox(!client?.Disabled) },
    { name: "reads", label: "Clients read", value: reads ?? "", options: [["", "as each client chooses"], ...READS] },
    {
      name: "requests",
      label: "Requests of a session, at most",
      placeholder: "as each client chooses",
      value: String(client?.MaxNumberOfRequestsPerSession ?? ""),
    },
  ];
}

/** Edits the settings that the server hands to RavenDB's clients. */
const Clients = ({ database }: Props) => (
  <div class="box narrow">
    <p class="quiet">Running clients of RavenDB take these settings over with their next request.</p>
    <DefinitionFields<Client>
      noun="configuration"
      source={{ database, kind: "client" }}
      fields={clientFields}
      toDefinition={({ isOn, reads, requests }) => ({
        Disabled: !isOn,
        ReadBalanceBehavior: reads || null,
        MaxNumberOfRequestsPerSession: parseCount("The number of requests", requests),
      })}
      call={(client) => ({ method: "PUT", path: databasePath(database, "admin/configuration/client"), body: client })}
      done="The settings of clients were saved."
    />
  </div>
);

function DatabaseRecord({ database }: Props) {
  const answer = useAnswer<Json>({ path: databasePath(database, "admin/record") });
  return <Loaded answer={answer}>{(record) => <JsonView value={record} />}</Loaded>;
}

const VIEWS = { Revisions: RevisionRules, Expiration, Schemas, Limits, Clients, Record: DatabaseRecord };

export function DatabaseSettings({ database }: Props) {
  const View = VIEWS[chosenTab(Object.keys(VIEWS)) as keyof typeof VIEWS];
  return (
    <>
      <Heading title="Settings" />
      <Tabs names={Object.keys(VIEWS)} />
      <View database={database} />
    </>
  );
}
