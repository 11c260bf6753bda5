// The rules that resolve conflicts, and an editor of merge scripts with a test run.
import { useEffect, useRef, useState } from "preact/hooks";
import { type Json, stringify } from "../../json";
import { jsonProblem, pretty } from "../../jsonText";
import { Action } from "../../parts/Action";
import { Empty, Pending, Problem } from "../../parts/basics";
import { DefinitionFields, DefinitionForm } from "../../parts/DefinitionForm";
import { useDefinitionDraft } from "../../parts/definitionDraft";
import { Field } from "../../parts/Field";
import { Editor } from "../../parts/heavy";
import { JsonView } from "../../parts/JsonView";
import { List } from "../../parts/List";
import { perform } from "../../parts/performing";
import { conditional, useStoredDefinition } from "../../parts/storedDefinition";
import { linkWith, route, useLeave } from "../../route";
import { type Answer, ask, type Call, type Database, databasePath, pathOf, useAnswer } from "../../server";
import { may } from "../../session";
import { locateError } from "../query/locateError";
import { versionsCall, versionsOf } from "./versions";

const FIRST_SCRIPT =
  "// docs has the versions. Return the merged document, resolveToTombstone, or nothing.\nreturn Object.assign({}, ...docs);";
const FIRST_VERSIONS = stringify([{ Name: "John" }, { Name: "Doe" }], "");
const [OFFERED_CONFLICTS, POLL_MS] = [100, 3_000];

/** The conflict rules of a database. */
interface Solver {
  ResolveByCollection: Record<string, { Script: string }>;
  ResolveToLatest: boolean;
  AuthoritativeNode?: string | null;
}

/** The result of a test run of a merge script. */
interface Tried {
  Result: Json;
  IsTombstone: boolean;
  IsResolved: boolean;
  Output: string[];
}

/** The merge script of one collection. */
interface MergeScript {
  Collection: string;
  Script: string;
}

const solverSource = (database: string) => ({ database, kind: "conflict-solver" });

/** Builds the request that saves the rules with some of them changed. */
const saving = (database: string, solver: Solver, changed: Partial<Solver>): Call => ({
  path: pathOf("admin/replication/conflicts/solver", { name: database }),
  body: { ...solver, ...changed },
});

/** Returns the merge scripts of all collections except one. */
const without = ({ ResolveByCollection }: Solver, collection: string) =>
  Object.fromEntries(Object.entries(ResolveByCollection).filter(([name]) => name !== collection));

/** Edits and tests the merge script of a collection. For a new script, `collection` is empty. */
function ScriptEditor({ database, collection }: { database: string; collection: string }) {
  const leave = useLeave();
  const editing = useDefinitionDraft<MergeScript, MergeScript, Solver>({
    noun: "script",
    source: solverSource(database),
    partOf: ({ ResolveByCollection: scripts }) =>
      Object.hasOwn(scripts, collection) ? { Collection: collection, Script: scripts[collection].Script } : undefined,
    toDraft: (stored) => stored ?? { Collection: collection, Script: FIRST_SCRIPT },
    toDefinition: (draft) => ({ ...draft, Collection: draft.Collection.trim() }),
    call({ Collection, Script }, solver) {
      const others = without(solver!, collection);
      const taken = Object.keys(others).find((name) => name.toLowerCase() === Collection.toLowerCase());
      if (taken) throw new Error(`${taken} already has a merge script. Edit that one, or delete it first.`);
      return saving(database, solver!, { ResolveByCollection: { ...others, [Collection]: { Script } } });
    },
  });
  const { draft, change } = editing;
  const script = draft.Script;
  const [versions, setVersions] = useState({ id: "", text: FIRST_VERSIONS, hasTombstone: false });
  const [{ value, error }, setTried] = useState<Answer<Tried>>({});
  const path = databasePath(database, "replication/conflicts", { pageSize: OFFERED_CONFLICTS });
  const ids = useAnswer<{ Results: { Id: string }[] }>({ path }).value?.Results.map((result) => result.Id) ?? [];
  const end = useRef<HTMLDivElement>(null);
  useEffect(() => void ((value || error) && end.current!.scrollIntoView({ block: "nearest" })), [value, error]);
  const close = () => leave(linkWith({ script: "", new: "" }));

  /** Loads the versions of a real conflict as the input of the test. An empty id keeps the present text. */
  async function take(id: string) {
    const all = versionsOf((id && (await ask<string>(versionsCall(database, id))).value) || "{}");
    const kept = all.filter((version) => version.text).map((version) => version.whole);
    setVersions({ id, text: id ? pretty(`[${kept}]`) : versions.text, hasTombstone: kept.length < all.length });
  }

  async function test() {
    const problem = jsonProblem(versions.text);
    const body = `{"Script": ${JSON.stringify(script)}, "Documents": ${versions.text}, "HasTombstone": ${versions.hasTombstone}}`;
    setTried(
      problem
        ? { error: `The versions are not valid JSON: ${problem.message}` }
        : await perform("Test a merge script", {
            path: databasePath(database, "admin/replication/conflicts/solver/test"),
            body,
            as: "exact",
          }),
    );
  }

  return (
    <>
      <DefinitionForm
        editing={editing}
        label="Save the script"
        done="The script is saved. It also resolves the open conflicts."
        onDone={close}
        onCancel={close}
        buttons={
          <button type="button" onClick={test}>
            Test
          </button>
        }
      >
        <Field label="Collection" required value={draft.Collection} onChange={(Collection) => change({ Collection })} />
        <div class="columns">
          <div class="stack">
            <h2>Script</h2>
            <Editor
              label="Script"
              language="javascript"
              value={script}
              onChange={(text) => change({ Script: text })}
              onSubmit={test}
              lines={10}
              mark={locateError(script, error)}
            />
          </div>
          <div class="stack">
            <h2>Versions to test with</h2>
            {ids.length > 0 && (
              <Field
                label="Take them from"
                value={versions.id}
                options={[["", "Pasted versions"], ...ids]}
                onChange={take}
              />
            )}
            <Editor
              label="Versions"
              language="json"
              value={versions.text}
              onChange={(text) => setVersions((last) => ({ ...last, text }))}
              onSubmit={test}
              lines={10}
            />
            <Field
              type="checkbox"
              label="One more version is a deletion"
              value={versions.hasTombstone ? "true" : ""}
              onChange={(isOn) => setVersions({ ...versions, hasTombstone: Boolean(isOn) })}
            />
          </div>
        </div>
      </DefinitionForm>
      <Problem error={error} />
      {value && (
        <div class="stack">
          <p role="status">
            {value.IsTombstone
              ? "The script deletes the document."
              : value.IsResolved
                ? "The script gives this document."
                : "The script leaves the conflict to the other rules."}
            {" Nothing was stored."}
          </p>
          {value.Output.length > 0 && <pre class="note">{value.Output.join("\n")}</pre>}
          {value.Result && <JsonView value={value.Result} />}
        </div>
      )}
      <div ref={end} />
    </>
  );
}

/** Shows the rules that apply where no script decides: the authoritative node, and whether the latest version wins. */
function Fallback({ database, solver }: { database: string; solver: Solver }) {
  const { AuthoritativeNode, ResolveToLatest } = solver;
  const group = useAnswer<Database>({ path: pathOf("databases", { name: database }) }).value?.NodesTopology;
  const tags = [
    ...new Set([
      ...[group?.Members, group?.Rehabs, group?.Promotables]
        .flatMap((nodes) => nodes ?? [])
        .map((node) => node.NodeTag),
      AuthoritativeNode ?? "",
    ]),
  ];
  if (!may("admin"))
    return (
      <p>
        Authoritative node: {AuthoritativeNode ?? "none"}. The latest version{" "}
        {ResolveToLatest ? "wins" : "does not win"}.
      </p>
    );
  return (
    <div class="box">
      <DefinitionFields<Omit<Solver, "ResolveByCollection">, Solver>
        noun="rule"
        source={solverSource(database)}
        partOf={(stored) => ({
          AuthoritativeNode: stored.AuthoritativeNode ?? null,
          ResolveToLatest: stored.ResolveToLatest,
        })}
        label="Save the rules"
        done="The rules are saved. They also resolve the open conflicts."
        fields={(rules) => [
          {
            name: "node",
            label: "Authoritative node, whose version wins",
            value: rules?.AuthoritativeNode ?? "",
            options: [["", "None"], ...tags.filter(Boolean).sort()],
          },
          {
            name: "latest",
            label: "Otherwise the latest version wins",
            type: "checkbox",
            value: rules?.ResolveToLatest ? "true" : "",
            hint: "Without a rule, a conflict stays open until someone saves the document. Saving a rule resolves the open conflicts at once.",
          },
        ]}
        toDefinition={({ node, latest }) => ({ AuthoritativeNode: node || null, ResolveToLatest: Boolean(latest) })}
        call={(rules, stored) => saving(database, stored!, rules)}
      />
    </div>
  );
}

/** Lists the merge scripts with their last errors, and the other rules. */
function Overview({ database }: { database: string }) {
  const { answer, stored } = useStoredDefinition<Solver>(solverSource(database));
  const path = databasePath(database, "replication/conflicts/solver");
  const reported = useAnswer<{ Failures: Record<string, string> }>({ path }, POLL_MS).value?.Failures ?? {};
  if (!stored?.Definition) return <Pending answer={answer} />;
  const solver = stored.Definition;
  const failures = new Map(Object.entries(reported).map(([name, text]) => [name.toLowerCase(), text]));
  const buttons = ([name]: [string, unknown]) =>
    may("admin") && (
      <>
        <a class="button" href={linkWith({ script: name })}>
          Edit
        </a>
        <Action
          label="Delete"
          kind="danger"
          title={`Delete the merge script of ${name}?`}
          call={conditional(saving(database, solver, { ResolveByCollection: without(solver, name) }), stored.Version)}
          ifOutdated="Nothing was deleted, because someone else has just changed the rules. Close this dialog to see the change."
          done="The script was deleted."
        />
      </>
    );
  return (
    <>
      <div class="bar">
        <h2 class="grow">Merge scripts</h2>
        {may("admin") && (
          <a class="button" href={linkWith({ new: "true" })}>
            New script
          </a>
        )}
      </div>
      <List
        label="Merge scripts"
        rows={Object.entries(solver.ResolveByCollection)}
        keyOf={([name]) => name}
        columns={[
          { title: "Collection", cell: ([name]) => name },
          {
            title: "Script",
            kind: "wrap",
            cell: ([, rule]) => <code>{rule.Script.replace(/\s+/g, " ").replace(/(?<=^.{120}).+/, "…")}</code>,
          },
          {
            title: "Last error",
            kind: "wrap",
            cell: ([name]) => <span class="trouble">{failures.get(name.toLowerCase())}</span>,
          },
          { title: "Actions", kind: "actions", cell: buttons },
        ]}
      >
        <Empty title="No collection has a merge script">
          <p>A script makes one document of the versions in conflict.</p>
        </Empty>
      </List>
      <h2>Where no script decides</h2>
      <Fallback database={database} solver={solver} />
    </>
  );
}

/** Shows all rules or, if the URL names a script, the editor of that script. */
export function Rules({ database }: { database: string }) {
  const { script = "", new: isNew } = route.value.given;
  if ((script || isNew) && may("admin")) return <ScriptEditor key={script} database={database} collection={script} />;
  return <Overview database={database} />;
}
