// The actions that create a database: an empty one, one with sample data, or one for an imported file.

import { signal } from "@preact/signals";
import { useState } from "preact/hooks";
import { recentDatabases } from "../../DatabaseChoice";
import { counted } from "../../format";
import { bestMatches, compareNames } from "../../names";
import { Action } from "../../parts/Action";
import { Problem } from "../../parts/basics";
import { Dialog } from "../../parts/Dialog";
import type { FieldSpec, Values } from "../../parts/Field";
import { FileDrop } from "../../parts/FileDrop";
import { Form } from "../../parts/Form";
import { perform } from "../../parts/performing";
import { go, link, useLeave } from "../../route";
import { type Call, databasePath, pathOf, useAnswer } from "../../server";
import { memberTag } from "../../session";

const DATABASES_OFFERED = 16;

/** Of a new database, as far as the cluster has nodes. */
const DEFAULT_COPIES = 3;

/** The files that wait for the import page. */
export const droppedFiles = signal<File[]>([]);

/** Fills an empty database with the data of `pynori serve --sample`. */
export const sampleCall = (database: string): Call => ({
  method: "POST",
  path: databasePath(database, "studio/sample-data", { own: true }),
});

/** Derives a name for a database or collection from the words of a text. */
export function nameFrom(text: string): string {
  const words = text.normalize().match(/[\p{L}\p{N}]+/gu) ?? ["Data"];
  return words.map((word) => word[0].toUpperCase() + word.slice(1)).join("");
}

/** Derives such a name from that of a file. RavenDB names dumps "Dump of NAME DATE". */
export const nameForFile = (file: File) =>
  nameFrom(file.name.replace(/^Dump of (\S+) .*/, "$1").replace(/(\.[a-z][\w-]*)+$/i, ""));

/** Returns the name, with a number appended if it is taken. */
function unused(name: string, taken: string[]): string {
  const names = new Set(taken.map((takenName) => takenName.toLowerCase()));
  for (let number = 1; ; number++) {
    const candidate = number > 1 ? `${name}${number}` : name;
    if (!names.has(candidate.toLowerCase())) return candidate;
  }
}

/** Builds the request that creates a database. Ticked checkboxes named "node TAG" choose its nodes, and must be as many as its copies. */
function creation({ name, copies, shards = "", consistency, ...rest }: Values): Call {
  const Members = Object.keys(rest)
    .filter((field) => field.startsWith("node ") && rest[field])
    .map((field) => field.slice(5));
  if (Members.length && Members.length !== Number(copies))
    throw new Error(
      `The replication factor is ${copies}, but ${counted(Members.length, "node")} ${Members.length > 1 ? "are" : "is"} ticked. Tick as many, or none.`,
    );
  const Topology = Members.length ? { Members } : undefined;
  const Shards = Object.fromEntries(Array.from({ length: Number(shards) }, (_, number) => [number, Topology ?? {}]));
  const Settings = consistency ? { "Replication.Consistency": consistency } : undefined;
  return {
    method: "PUT",
    path: pathOf("admin/databases", { name: name.trim(), replicationFactor: copies }),
    body: { DatabaseName: name.trim(), Topology, Settings, Sharding: shards ? { Shards } : undefined },
  };
}

/**
 * Builds the request that creates a database with a copy on this node, where the page goes on to fill it. A node outside
 * a cluster has no tag yet, and then none is named. It takes over no kept files.
 */
const creationHere = ({ name }: Values): Call => ({
  method: "PUT",
  path: pathOf("admin/databases", { name: name.trim(), replicationFactor: DEFAULT_COPIES, empty: "true" }),
  body: { DatabaseName: name.trim(), Topology: memberTag.value ? { Members: [memberTag.value] } : undefined },
});

export function CreateDatabase() {
  const topology = useAnswer<{ Topology: { AllNodes: Record<string, string> } }>({ path: "cluster/topology" }).value;
  const nodes = Object.keys(topology?.Topology.AllNodes ?? {}).sort();
  const placement: FieldSpec[] =
    nodes.length < 2
      ? []
      : [
          {
            name: "copies",
            label: "Replication factor",
            value: `${Math.min(DEFAULT_COPIES, nodes.length)}`,
            options: nodes.map((_, index) => `${index + 1}`),
            hint: "So many nodes keep the database. The cluster chooses them, unless you do below.",
          },
          {
            name: "consistency",
            label: "Consistency",
            options: [["", "Default"], "Strong", "Eventual"],
            hint:
              "Replicas are strong by default. They act as one server, and survive the loss of a node if there are three. " +
              "Eventual ones always take writes, which may conflict.",
          },
          {
            name: "shards",
            label: "Shards",
            options: [["", "None"], ...[1, 2, 4].map((factor) => `${factor * nodes.length}`)],
            hint: "Only a database that outgrows one machine needs shards.",
          },
          ...nodes.map((tag) => ({ name: `node ${tag}`, label: `On node ${tag}`, type: "checkbox" })),
        ];
  return (
    <Action
      label="Create database"
      kind="primary"
      needs="operator"
      submit="Create"
      call={creation}
      done="The database is created."
      fields={[{ name: "name", label: "Name", required: true }, ...placement]}
    />
  );
}

/** Shows the button that creates a database with the sample data and opens it. */
export function LoadSample({ taken }: { taken: string[] }) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({});
  async function load() {
    const database = unused("Sample", taken);
    setState({ isBusy: true });
    const error =
      (await perform("Create database", creationHere({ name: database }))).error ??
      (await perform("Load the sample", sampleCall(database))).error;
    setState({ error });
    if (!error) go(link("databases/documents", { database }));
  }
  return (
    <>
      <button type="button" disabled={state.isBusy} onClick={load}>
        {state.isBusy ? "Loading the sample …" : "Load the sample"}
      </button>
      <Problem error={state.error} />
    </>
  );
}

/** Offers a button for each database. Of many, it offers the recent ones first, and a filter. */
function ExistingDatabases({ names, onChoose }: { names: string[]; onChoose: (name: string) => void }) {
  const [filter, setFilter] = useState("");
  const ordered = [...new Set([...recentDatabases(names), ...names.toSorted(compareNames)])];
  return (
    <div class="stack" role="group" aria-labelledby="existing">
      <span id="existing">Or preview it in an existing database</span>
      {names.length > DATABASES_OFFERED && (
        <input
          type="search"
          aria-label="Filter the databases"
          placeholder={`Filter ${names.length} databases`}
          value={filter}
          onInput={(event) => setFilter(event.currentTarget.value)}
        />
      )}
      <div class="bar">
        {bestMatches(ordered, filter, (name) => name)
          .slice(0, DATABASES_OFFERED)
          .map((name) => (
            <button type="button" onClick={() => onChoose(name)}>
              {name}
            </button>
          ))}
      </div>
    </div>
  );
}

/** Takes dropped files, asks for a new or existing database, and opens its import page with them. */
export function DatabaseForFile({ taken }: { taken: string[] }) {
  const leave = useLeave();
  const [files, setFiles] = useState<File[]>([]);
  function open(database: string) {
    droppedFiles.value = files;
    leave(link("databases/import", { database }));
  }
  return (
    <>
      <FileDrop many onFiles={setFiles}>
        Drop or choose a file to import: CSV, JSON, Excel or a RavenDB dump
      </FileDrop>
      {files.length > 0 && (
        <Dialog
          title={`A database for ${files.length > 1 ? `${files.length} files` : files[0].name}`}
          onClose={() => setFiles([])}
        >
          <Form<{ Name: string }>
            label="Create and preview"
            call={creationHere}
            onDone={({ Name }) => open(Name)}
            fields={[{ name: "name", label: "Name", value: unused(nameForFile(files[0]), taken), required: true }]}
          />
          {taken.length > 0 && <ExistingDatabases names={taken} onChoose={open} />}
        </Dialog>
      )}
    </>
  );
}
