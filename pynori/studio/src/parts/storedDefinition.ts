// Reads a part of the configuration with its version, and makes a request depend on that version.
import { useRef, useState } from "preact/hooks";
import { type Answer, ask, type Call, databasePath, POLL_MS, pathOf, useAnswer } from "../server";

/** Names a definition as the route `definition` does. */
export interface Source {
  /** Is absent for a definition of the server. */
  database?: string;
  kind: string;
  name?: string;
}

export interface Versioned<Stored> {
  /** The name under which it can be read after a change too. */
  Name?: string | null;
  /** Both are null if there is no such definition. */
  Version: string | null;
  Definition: Stored | null;
}

export const ABSENT = { Version: null, Definition: null };
export const IS_NEW = { "If-None-Match": "*" };

/** Returns a call that is refused unless this version is stored. A call that has IS_NEW keeps that condition. */
export function conditional(call: Call, version: string | null): Call {
  if (call.headers === IS_NEW) return call;
  return { ...call, headers: { ...call.headers, ...(version ? { "If-Match": `"${version}"` } : IS_NEW) } };
}

/**
 * Follows a stored definition. `stored` is undefined until it is loaded, and outlasts a request that fails. `reread`
 * fetches it at once. Without a source it is ABSENT. The calling component needs a new key for another source.
 */
export function useStoredDefinition<Stored>(source?: Source) {
  const lastingName = useRef<string | undefined>(undefined);
  const given = { kind: source?.kind, name: lastingName.current ?? source?.name };
  const path = source?.database
    ? databasePath(source.database, "definition", given)
    : pathOf("admin/definition", given);
  const isPolled = source?.kind !== "connection-string"; // reading one is audited
  const answer: Answer<Versioned<Stored>> = useAnswer(source && { path }, isPolled ? POLL_MS : undefined);
  const latest = useRef<{ polled?: Versioned<Stored>; stored?: Versioned<Stored> }>({});
  if (answer.value && answer.value !== latest.current.polled) {
    latest.current = { polled: answer.value, stored: answer.value };
    lastingName.current = answer.value.Name ?? undefined;
  }
  const [, redraw] = useState({});

  async function reread(): Promise<Versioned<Stored> | undefined> {
    if (!source) return undefined;
    const { value } = await ask<Versioned<Stored>>({ path, isPartOfChange: true });
    if (value) latest.current.stored = value;
    redraw({});
    return value;
  }

  const stored: Versioned<Stored> | undefined = source ? latest.current.stored : ABSENT;
  return { answer, stored, reread };
}
