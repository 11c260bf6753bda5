// The current page and its arguments. Both are kept in the URL, in the form that RavenDB's test drivers open:
// #databases/documents?&database=NAME
import { signal } from "@preact/signals";
import { confirmDiscarding, hasUnsavedWork, isLostByChanging } from "./unsaved";

export type Page = string;
export type Arguments = Record<string, string | undefined>;

export const PAGE_SIZES = [100, 1_000, 10_000];

function read(): { page: Page; given: Arguments } {
  const [page, ...rest] = location.hash.slice(1).split("?");
  return { page: page || "databases", given: Object.fromEntries(new URLSearchParams(rest.join("?"))) };
}

/** The current page, and in `given` the arguments of its URL. A component that reads it follows its changes. */
export const route = signal(read());
/** The address that `route` was read from. */
let shownAddress = location.href;

function showAddress(): void {
  shownAddress = location.href;
  route.value = read();
}

/** Tells whether going to the address in the browser would remove an editor that has unsaved work. */
function wouldLoseWork(): boolean {
  const { page, given } = read();
  if (page !== route.value.page) return hasUnsavedWork();
  const names = Object.keys({ ...given, ...route.value.given });
  return isLostByChanging(names.filter((name) => given[name] !== route.value.given[name]));
}

/** Tells whether the current page is the one that the address in the browser names. */
const isAddressShown = () => JSON.stringify(read()) === JSON.stringify(route.value);

addEventListener("beforeunload", (event) => hasUnsavedWork() && event.preventDefault());
// Browsers fire `popstate` as the address changes, but `hashchange` in a later task. Following only that one would
// leave the old page in place to take clicks and keys that are meant for the new one.
addEventListener("popstate", () => {
  if (!isAddressShown() && !wouldLoseWork()) showAddress();
});
// The question waits for that task, because an editor that has just saved its work may still be registered until then.
addEventListener("hashchange", () => {
  if (isAddressShown()) return;
  if (wouldLoseWork() && !confirmDiscarding()) history.pushState(null, "", shownAddress);
  else showAddress();
});

/** Returns the address of a page. Empty arguments are left out. */
export function link(page: Page, given: Arguments): string {
  return `#${page}?&${new URLSearchParams(Object.entries(given).flatMap(([name, value]) => (value ? [[name, value]] : [])))}`;
}

/** A page of the current database. */
export const linkWithin = (page: Page, given: Arguments = {}) =>
  link(page, { database: route.value.given.database, ...given });

/** The current page with other arguments. */
export const linkWith = (changed: Arguments) => link(route.value.page, { ...route.value.given, ...changed });

/** Navigates to an address. With unsaved changes, the `hashchange` listener decides whether the page changes. */
export function go(address: string): void {
  location.hash = address;
  if (!wouldLoseWork()) showAddress();
}

/**
 * Returns a function with which an editor navigates away without asking about unsaved changes. It does nothing once the
 * user has gone elsewhere, since a late response must not remove another editor.
 */
export function useLeave(): (address: string) => void {
  const ownRoute = route.value;
  return (address) => {
    if (route.value !== ownRoute) return;
    location.hash = address;
    showAddress();
  };
}

/** Like `go`, without a new entry in the browser's history. */
export function replace(address: string): void {
  history.replaceState(null, "", address);
  showAddress();
}

/** Returns the position of the first row and the page size from the URL, or their defaults. */
export function paging(): { start: number; size: number } {
  const { start = "", size } = route.value.given;
  return {
    start: /^\d{1,9}$/.test(start) ? Number(start) : 0,
    size: PAGE_SIZES.find((allowed) => allowed === Number(size)) ?? PAGE_SIZES[0],
  };
}
