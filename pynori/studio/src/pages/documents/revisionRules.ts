// The rules for keeping revisions, and what they mean for the version that a revert replaces.
import { timespanMs } from "../../formValues";

export interface Rule {
  Disabled?: boolean;
  MinimumRevisionsToKeep?: number | null;
  MinimumRevisionAgeToKeep?: string | null;
  PurgeOnDelete?: boolean;
}

export interface Rules {
  Default?: Rule | null;
  Collections?: Record<string, Rule>;
}

/** Returns the rule that is in force for a collection, if there is one. */
export function ruleFor(rules: Rules | null, collection: string): Rule | undefined {
  const own = Object.entries(rules?.Collections ?? {}).find(
    ([name]) => name.toLowerCase() === collection.toLowerCase(),
  );
  const rule = own?.[1] ?? rules?.Default;
  return rule && !rule.Disabled ? rule : undefined;
}

/** Tells whether a rule keeps a revision of this age once `newer` revisions have followed it. */
export function keeps(rule: Rule | undefined, ageMs: number, newer: number): boolean {
  const { MinimumRevisionsToKeep: count, MinimumRevisionAgeToKeep: age } = rule ?? {};
  if (count == null && age == null) return true;
  return (count ?? 0) > newer || timespanMs(age) > ageMs;
}
