// The user's identity and permissions, and the kind of server. The server still checks every request itself.
import { computed, signal } from "@preact/signals";
import { route } from "./route";

/** The certificate that the browser shows to a secured server, or the token with which the user has signed in. */
export interface Caller {
  Name: string;
  Thumbprint?: string;
  TokenId?: string;
  SecurityClearance: string;
  NotAfter?: string | null;
  Permissions?: Record<string, string>;
}

export interface Health {
  status: string;
  node_tag: string;
  problems: string[];
}

/**
 * What a page or an action requires. "server" means reading from a real server, as opposed to an embedded database.
 * "write" and "admin" apply to one database, while "operator" and "clusterAdmin" are clearances.
 */
export type Need = "read" | "server" | "write" | "admin" | "operator" | "clusterAdmin";

export const caller = signal<Caller | undefined>(undefined);
export const health = signal<Health | undefined>(undefined);
export const isEmbedded = signal(false);
export const nodeTag = computed(() => health.value?.node_tag);
/** The node's tag in its cluster. It is undefined while the last health report is that of a node without a cluster. */
export const memberTag = computed(() => (nodeTag.value === "?" ? undefined : nodeTag.value));

export const hasToken = () => Boolean(caller.value?.TokenId);

/** Returns the word for what identifies the user. */
export const credential = () => (hasToken() ? "token" : "certificate");

/** Tells whether the user is limited to the databases that the certificate or token lists. */
export const isTenant = () => caller.value?.SecurityClearance === "ValidUser";

/**
 * Tells whether the user has a permission. An embedded database is read-only, and a server without certificates allows
 * everything.
 */
export function may(need: Need, database = route.value.given.database): boolean {
  if (isEmbedded.value) return need === "read";
  if (!caller.value || need === "read" || need === "server") return true;
  if (!isTenant()) return need !== "clusterAdmin" || caller.value.SecurityClearance !== "Operator";
  const held = Object.entries(caller.value.Permissions ?? {}).find(
    ([name]) => name.toLowerCase() === database?.toLowerCase(),
  )?.[1];
  return need === "write" ? held === "ReadWrite" || held === "Admin" : need === "admin" && held === "Admin";
}

/** Reads a preference from the browser's storage, and returns `otherwise` if it is missing or unreadable. */
export function recall<Value>(name: string, otherwise: Value): Value {
  try {
    return JSON.parse(localStorage.getItem(`pynori/${name}`) ?? "null") ?? otherwise;
  } catch {
    return otherwise;
  }
}

export function remember(name: string, value: unknown): void {
  try {
    localStorage.setItem(`pynori/${name}`, JSON.stringify(value));
  } catch {
    // Storage is full or switched off; the preference lasts as long as the page.
  }
}

export const theme = signal(recall("theme", "system"));
