// Lists and edits the rules for keeping revisions: one for each collection, and a default.
import { useContext, useState } from "preact/hooks";
import { checkbox, formatTimespan, parseCount, parseTimespan } from "../../formValues";
import { Action } from "../../parts/Action";
import { Empty, KnownCollections, Pending } from "../../parts/basics";
import { DefinitionFields } from "../../parts/DefinitionForm";
import { Dialog } from "../../parts/Dialog";
import { Badge } from "../../parts/display";
import type { FieldSpec, Values } from "../../parts/Field";
import { List } from "../../parts/List";
import { conditional, useStoredDefinition } from "../../parts/storedDefinition";
import { type Call, databasePath, post } from "../../server";
import type { Rule, Rules } from "../documents/revisionRules";

/** Returns the rules by collection. The name "" stands for the default rule. */
function byCollection(rules?: Rules | null): Map<string, Rule> {
  const general: [string, Rule][] = rules?.Default ? [["", rules.Default]] : [];
  return new Map([...general, ...Object.entries(rules?.Collections ?? {})]);
}

const titleOf = (collection: string) => collection || "All other collections";

/** Builds the request that stores all rules with that of one collection replaced or, without `rule`, removed. */
function saving(database: string, rules: Rules | null | undefined, collection: string, rule?: Rule): Call {
  const all = byCollection(rules);
  if (rule) all.set(collection, rule);
  else all.delete(collection);
  const Collections = Object.fromEntries([...all].filter(([name]) => name));
  return post(databasePath(database, "admin/revisions/config"), { Default: all.get("") ?? null, Collections });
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
    value: formatTimespan(rule?.MinimumRevisionAgeToKeep),
  },
  { name: "purges", label: "Delete the revisions of a deleted document", ...checkbox(rule?.PurgeOnDelete) },
];

const ruleOf = ({ isOn, count, age, purges }: Values): Rule => ({
  Disabled: !isOn,
  MinimumRevisionsToKeep: parseCount("The number of revisions", count),
  MinimumRevisionAgeToKeep: parseTimespan("The age", age),
  PurgeOnDelete: Boolean(purges),
});

interface DialogProps {
  database: string;
  /** The collection whose rule is edited. It is absent for a new rule, which is for one of `free`. */
  collection?: string;
  free: string[];
  onClose: () => void;
}

function RuleDialog({ database, collection, free, onClose }: DialogProps) {
  const isNew = collection === undefined;
  const [offered] = useState(free); // the choice must not change under the user's hands
  const options = offered.map((name) => [name, name || "All without a rule of their own"] as const);
  function call(rule: Rule, rules: Rules | undefined, values: Values): Call {
    const name = collection ?? values.name;
    if (isNew && [...byCollection(rules).keys()].some((other) => other.toLowerCase() === name.toLowerCase())) {
      throw new Error(
        `Not saved: someone else has added a rule for ${name || "all other collections"}. Edit that one.`,
      );
    }
    return saving(database, rules, name, rule);
  }
  return (
    <Dialog title={isNew ? "Add rule" : `Revisions: ${titleOf(collection)}`} onClose={onClose}>
      <DefinitionFields<Rule, Rules>
        noun="rule"
        source={{ database, kind: "revisions" }}
        partOf={(rules) => (isNew ? undefined : byCollection(rules).get(collection))}
        fields={(rule) => [...(isNew ? [{ name: "name", label: "Collection", options }] : []), ...ruleFields(rule)]}
        toDefinition={ruleOf}
        call={call}
        done="The rule was saved."
        onDone={onClose}
      />
    </Dialog>
  );
}

function keptAtLeast({ MinimumRevisionsToKeep: count, MinimumRevisionAgeToKeep: age }: Rule): string {
  return [String(count ?? ""), formatTimespan(age)].filter(Boolean).join(", ") || "all";
}

export function RevisionRules({ database }: { database: string }) {
  const { answer, stored } = useStoredDefinition<Rules>({ database, kind: "revisions" });
  const [edited, setEdited] = useState<{ collection?: string }>();
  const collections = Object.keys(useContext(KnownCollections)?.Collections ?? {});
  if (!stored) return <Pending answer={answer} />;
  const rules = byCollection(stored.Definition);
  const taken = new Set([...rules.keys()].map((name) => name.toLowerCase()));
  const free = ["", ...collections].filter((name) => !name.startsWith("@") && !taken.has(name.toLowerCase()));
  const buttons = ([collection]: [string, Rule]) => (
    <>
      <button type="button" onClick={() => setEdited({ collection })}>
        Edit
      </button>
      <Action
        label="Remove"
        kind="danger"
        title={`Remove the rule for ${collection || "all other collections"}?`}
        call={conditional(saving(database, stored.Definition, collection), stored.Version)}
        ifOutdated="Nothing was removed, because someone else has just changed the rules. Close this dialog to see the change."
        done="The rule was removed."
      >
        <p>The revisions that exist are kept.</p>
        {collection && rules.has("") && <p>From now on, the rule for all other collections applies to them.</p>}
      </Action>
    </>
  );
  return (
    <>
      <List
        label="Rules for revisions"
        rows={[...rules]}
        keyOf={([collection]) => collection}
        columns={[
          {
            title: "Collection",
            cell: ([collection, rule]) => (
              <>
                {titleOf(collection)} {rule.Disabled && <Badge text="off" isPlain />}
              </>
            ),
          },
          { title: "Kept at least", cell: ([, rule]) => keptAtLeast(rule) },
          { title: "After a deletion", cell: ([, rule]) => (rule.PurgeOnDelete ? "deleted" : "kept") },
          { title: "Actions", kind: "actions", cell: buttons },
        ]}
      >
        <Empty title="This database keeps no revisions">
          <p>Add a rule to keep the earlier versions of documents.</p>
        </Empty>
      </List>
      {free.length > 0 && (
        <div class="bar">
          <button type="button" class="primary" onClick={() => setEdited({})}>
            Add rule
          </button>
        </div>
      )}
      {edited && <RuleDialog database={database} {...edited} free={free} onClose={() => setEdited(undefined)} />}
    </>
  );
}
