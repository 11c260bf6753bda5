// The parameters of a query, as the text of a JSON object.
import { isObject } from "../../json";
import { membersOf, objectOf } from "../../jsonText";

/** Returns an error message unless the parameters are a JSON object. */
export function problemWith(parameters: string): string | undefined {
  try {
    if (!isObject(JSON.parse(parameters))) return 'The parameters must be an object, such as {"least": 10}.';
  } catch (error) {
    return `The parameters are not JSON: ${(error as Error).message}`;
  }
}

/**
 * Returns the parameters for `db.query`, which refuses those whose `$name` is not in the query. Returns undefined if a
 * script may read one of those through `args`.
 */
export function parametersForPython(query: string, parameters: string): string | undefined {
  const mentioned = new Set(query.match(/\$[\p{L}\p{N}_]+/gu));
  const all = [...membersOf(parameters)];
  const used = all.filter(([name]) => mentioned.has(name.startsWith("$") ? name : `$${name}`));
  if (used.length === all.length) return parameters;
  return /\bargs\b/.test(query) ? undefined : objectOf(used);
}
