// What certificates and tokens share: the fields and the table cell of their rights, and their expiration.
import { joinList, parseCount, splitList } from "../../formValues";
import type { FieldSpec, Values } from "../../parts/Field";
import { POLL_MS, pathOf, useAnswer } from "../../server";
import { may } from "../../session";

export const DAY_MS = 86_400_000;
const ACCESSES = {
  Read: "Databases to read",
  ReadWrite: "Databases to read and write",
  Admin: "Databases to administer",
};
const CLEARANCES: Record<string, string> = {
  ValidUser: "User",
  Operator: "Operator",
  ClusterAdmin: "Cluster administrator",
  ClusterNode: "Cluster node",
};

const ALLOW_MISSING = "Allow databases that do not exist yet";

export interface Rights {
  Name: string;
  SecurityClearance: string;
  Permissions: Record<string, string>;
  Disabled?: boolean;
}

/** Returns the form fields for a name, a clearance and the databases that may be accessed. */
export function rightsFields(stored?: Rights): FieldSpec[] {
  // Only a cluster administrator may grant that clearance. The clearance of a cluster node is never offered.
  const offered = Object.entries(CLEARANCES).slice(0, may("clusterAdmin") ? 3 : 2);
  const held = (access: string) =>
    joinList(
      Object.entries(stored?.Permissions ?? {})
        .filter(([, granted]) => granted === access)
        .map(([name]) => name),
    );
  return [
    { name: "Name", label: "Name", value: stored?.Name, required: true },
    {
      name: "SecurityClearance",
      label: "Clearance",
      value: stored?.SecurityClearance,
      options: offered,
      hint: "A user has only the databases below, separated by commas. @kv is the key-value service.",
    },
    ...Object.entries(ACCESSES).map(([name, label]) => ({ name, label, value: held(name) })),
    { name: "allowsMissing", label: ALLOW_MISSING, type: "checkbox" },
  ];
}

/** Returns the access by database. Throws an Error for a database that is in two lists. */
function permissionsOf(values: Values): Record<string, string> {
  const grants = Object.keys(ACCESSES).flatMap((access) => splitList(values[access]).map((name) => [name, access]));
  for (const [name, access] of grants) {
    if (grants.some(([other, otherAccess]) => other.toLowerCase() === name.toLowerCase() && otherAccess !== access))
      throw new Error(`${name} is in two lists. Keep it in only one.`);
  }
  return Object.fromEntries(grants);
}

/**
 * Returns the function that converts the values of `rightsFields` to the fields of a request. It throws an Error for a
 * database that does not exist, which is mostly a misspelling, unless the form allows that or `stored` has it already.
 */
export function useRightsOf() {
  const existing = useAnswer<{ Databases: string[] }>(
    { path: pathOf("databases", { namesOnly: true }) },
    POLL_MS,
  ).value;
  return (values: Values, stored?: Rights) => {
    const Permissions = permissionsOf(values);
    const known = [...(existing?.Databases ?? []), ...Object.keys(stored?.Permissions ?? {})];
    const isKnown = (name: string) =>
      name.startsWith("@") || known.some((other) => other.toLowerCase() === name.toLowerCase());
    const missing = Object.keys(Permissions).filter((name) => !isKnown(name));
    if (missing.length && !values.allowsMissing) {
      if (!existing) throw new Error("The list of databases is not loaded yet. Try again in a moment.");
      throw new Error(`There is no database ${missing.join(", ")}. Correct the name, or tick "${ALLOW_MISSING}".`);
    }
    return { Name: values.Name.trim(), SecurityClearance: values.SecurityClearance, Permissions };
  };
}

/** Returns the timestamp that is a typed number of days from now, or null if none is typed. */
export function expirationOf(typedDays: string): string | null {
  const days = parseCount("The number of days", typedDays);
  if (days === 0 || (days && days > 36_500)) throw new Error("The number of days must be from 1 to 36,500.");
  return days ? new Date(Date.now() + days * DAY_MS).toISOString() : null;
}

export function RightsCell({ rights }: { rights: Rights }) {
  return (
    <>
      {CLEARANCES[rights.SecurityClearance]}
      <small>
        {Object.entries(rights.Permissions)
          .map((pair) => pair.join(": "))
          .join(", ")}
      </small>
    </>
  );
}
