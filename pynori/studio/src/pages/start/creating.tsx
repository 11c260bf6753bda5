// The three ways to a first database: an empty one, the sample, and one for a file.
import { signal } from "@preact/signals";
import { useState } from "preact/hooks";
import { Action, Dialog, type FieldSpec, Form, type Values, perform } from "../../parts/actions";
import { Problem } from "../../parts/basics";
import { FileDrop } from "../../parts/FileDrop";
import { go, link } from "../../route";
import { type Call, databasePath, pathOf, useAnswer } from "../../server";
import { nodeTag } from "../../session";

/** The file that waits for the import page. */
export const droppedFile = signal<File | undefined>(undefined);

/** The name of a file without its endings, as a name of a database or a collection. */
export function stemOf(file: File): string {
  const words = file.name.replace(/\..*/, "").match(/[\p{L}\p{N}]+/gu) ?? ["Data"];
  return words.map((each) => each[0].toUpperCase() + each.slice(1)).join("");
}

function unused(name: string, taken: string[]): string {
  const names = new Set(taken.map((each) => each.toLowerCase()));
  for (let number = 1; ; number++) {
    const candidate = number > 1 ? `${name}${number}` : name;
    if (!names.has(candidate.toLowerCase())) return candidate;
  }
}

function creation({ name, copies = "1", ...rest }: Values): Call {
  const Members = Object.keys(rest).filter((each) => each.startsWith("node ") && rest[each]).map((each) => each.slice(5));
  return {
    method: "PUT", path: pathOf("admin/databases", { name: name.trim(), replicationFactor: Members.length || copies }),
    body: { DatabaseName: name.trim(), Topology: Members.length ? { Members } : undefined },
  };
}

/** The page goes on to fill this database, so it must be on this node. A node outside a cluster has no tag yet. */
const creationHere = ({ name }: Values) => creation({ name, [`node ${nodeTag.value}`]: /^\w+$/.test(nodeTag.value ?? "") ? "true" : "" });

export function CreateDatabase() {
  const topology = useAnswer<{ Topology: { AllNodes: Record<string, string> } }>({ path: "cluster/topology" }).value;
  const nodes = Object.keys(topology?.Topology.AllNodes ?? {}).sort();
  const placement: FieldSpec[] = nodes.length < 2 ? [] : [
    {
      name: "copies", label: "Replication factor", value: `${Math.min(3, nodes.length)}`, options: nodes.map((_, index) => `${index + 1}`),
      hint: "So many nodes keep the database. The cluster chooses them, unless you do below.",
    },
    ...nodes.map((tag) => ({ name: `node ${tag}`, label: `On node ${tag}`, type: "checkbox" })),
  ];
  return (
    <Action
      label="Create database" kind="primary" needs="operator" submit="Create" call={creation} done="The database is created."
      fields={[{ name: "name", label: "Name", required: true }, ...placement]}
    />
  );
}

export function LoadSample({ taken }: { taken: string[] }) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({});
  async function load() {
    const database = unused("Sample", taken);
    setState({ isBusy: true });
    const error = (await perform("Create database", creationHere({ name: database }))).error
      ?? (await perform("Load the sample", { method: "POST", path: databasePath(database, "studio/sample-data") })).error;
    setState({ error });
    if (!error) go(link("databases/documents", { database }));
  }
  return (
    <>
      <button type="button" disabled={state.isBusy} onClick={load}>{state.isBusy ? "Loading the sample …" : "Load the sample"}</button>
      <Problem error={state.error} />
    </>
  );
}

export function DatabaseForFile({ taken }: { taken: string[] }) {
  const [file, setFile] = useState<File>();
  function open(created: { Name: string }) {
    droppedFile.value = file;
    go(link("databases/import", { database: created.Name }));
  }
  return (
    <>
      <FileDrop onFiles={([first]) => setFile(first)}>Drop or choose a file for a new database: CSV, JSON, Excel or a RavenDB dump</FileDrop>
      {file && (
        <Dialog title={`A new database for ${file.name}`} onClose={() => setFile(undefined)}>
          <Form
            label="Create and preview" call={creationHere} onDone={open}
            fields={[{ name: "name", label: "Name", value: unused(stemOf(file), taken), required: true }]}
          />
        </Dialog>
      )}
    </>
  );
}
