// The choice between the hashed keys and the namespaces of the key-value service. The hashed keys have the name "".
import { Problem } from "../../parts/basics";
import { Field } from "../../parts/Field";
import { linkWith, replace, route } from "../../route";
import { useAnswer } from "../../server";
import { caller, isTenant } from "../../session";

/** Returns the name under which a certificate or a token has its permission for a namespace. */
export const scopeOf = (namespace: string) => (namespace ? `@kv/${namespace}` : "@kv");

const permittedNamespaces = () =>
  Object.keys(caller.value?.Permissions ?? {})
    .filter((scope) => /^@kv(\/|$)/i.test(scope))
    .map((scope) => scope.slice("@kv/".length).toLowerCase())
    .sort();

/** Returns the namespace that the URL names, or else the first one that the user may read. */
export function chosenNamespace(): string {
  const [first = ""] = isTenant() ? permittedNamespaces() : [];
  return route.value.given.namespace ?? first;
}

export const chooseNamespace = (namespace: string) => replace(linkWith({ namespace, after: "" }));

/** Offers the namespaces as a list. If one response cannot hold them all, the name is typed instead. */
export function NamespaceChoice() {
  const { value, error } = useAnswer<{ Names: string[]; HasMore: boolean }>(
    isTenant() ? undefined : { path: "admin/shards/namespaces" },
  );
  const known = isTenant() ? permittedNamespaces() : ["", ...(value?.Names ?? [])];
  const chosen = chosenNamespace();
  const options = [...new Set([...known, chosen])].map((name) => [name, name || "(none)"] as const);
  return (
    <>
      <Field
        label="Namespace"
        value={chosen}
        options={value?.HasMore || error ? undefined : options}
        onChange={chooseNamespace}
      />
      <Problem error={error} />
    </>
  );
}
