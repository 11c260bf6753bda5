// Where the reader is. All of it stands in the address, in the form that RavenDB's test drivers open:
// #databases/documents?&database=NAME
import { signal } from "@preact/signals";

export type Page = "databases" | "databases/documents" | "databases/edit" | "databases/query" | "databases/backups";
type Name = "database" | "collection" | "id" | "query" | "parameters" | "start" | "size" | "view";
export type Arguments = Partial<Record<Name, string>>;

export const PAGE_SIZES = [100, 1_000, 10_000];

function read(): { page: Page; given: Arguments } {
  const [page, ...rest] = location.hash.slice(1).split("?");
  return { page: page as Page, given: Object.fromEntries(new URLSearchParams(rest.join("?"))) };
}

export const route = signal(read());
addEventListener("hashchange", () => (route.value = read()));

export function link(page: Page, given: Arguments): string {
  return `#${page}?&${new URLSearchParams(Object.entries(given).filter(([, value]) => value))}`;
}

/** A page of the current database. */
export const linkWithin = (page: Page, given: Arguments = {}) =>
  link(page, { database: route.value.given.database, ...given });

/** The current page with other arguments. */
export const linkWith = (changed: Arguments) => link(route.value.page, { ...route.value.given, ...changed });

export function go(address: string): void {
  location.hash = address;
  route.value = read();
}

export function paging(): { start: number; size: number } {
  const { start = "", size } = route.value.given;
  return {
    start: /^\d{1,9}$/.test(start) ? Number(start) : 0,
    size: PAGE_SIZES.find((each) => each === Number(size)) ?? PAGE_SIZES[0],
  };
}
