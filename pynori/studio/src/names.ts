// Finds and orders the names of databases and collections.

const COLLATOR = new Intl.Collator(undefined, { numeric: true });

/** Orders names as people do: Shop2 comes before Shop10. */
export const compareNames = (one: string, other: string) => COLLATOR.compare(one, other);

/** Returns a text in lower case and without accents. */
const fold = (text: string) =>
  text
    .toLowerCase()
    .normalize("NFD")
    .replace(/[\u0300-\u036f]/g, "");

export const hasText = (name: string, typed: string) => fold(name).includes(fold(typed.trim()));

/** Returns the items whose name contains the typed text: an equal name first, then by how early the text occurs. */
export function bestMatches<Item>(items: Item[], typed: string, nameOf: (item: Item) => string): Item[] {
  const wanted = typed.trim().toLowerCase();
  function rank(item: Item): number {
    const name = nameOf(item).toLowerCase();
    return name === wanted ? -1 : fold(name).indexOf(fold(wanted));
  }
  return items.filter((item) => hasText(nameOf(item), wanted)).sort((one, other) => rank(one) - rank(other));
}

/** Orders collections: the pinned ones first, and those whose names begin with @ last. */
export function orderCollections(names: string[], pinned: string[]): string[] {
  const rank = (name: string) => (pinned.includes(name) ? -1 : Number(name.startsWith("@")));
  return names.toSorted((one, other) => rank(one) - rank(other) || compareNames(one, other));
}
