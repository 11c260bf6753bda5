// Asks the node that served the page. Nothing here changes a document.
import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { shellWord } from "./format";
import { parse } from "./json";

export interface Call {
  path: string;
  body?: string;
  /** A status beside 200 whose body is an answer. */
  alsoAnswers?: number;
}

/** It has neither value nor error while the server works. */
export interface Answer<Value> {
  value?: Value;
  error?: string;
  status?: number;
}

export interface Database {
  Name: string;
  State: string;
  LoadError?: string;
  DocumentsCount?: number;
  TotalSize?: { SizeInBytes: number };
  NodesTopology?: { Members: { NodeTag: string }[] };
}

export interface Collections {
  CountOfDocuments: number;
  Collections: Record<string, number>;
}

/** The certificate that the browser shows to a secured server. */
export interface Caller {
  Name: string;
  SecurityClearance: string;
  NotAfter: string;
}

export const isTenant = (caller?: Caller) => caller?.SecurityClearance === "ValidUser";

export const isConnected = signal(true);
const round = signal(0);

/** Ask again for all that the page shows. */
export const refresh = () => void round.value++;

export function databasePath(database: string, path: string, given: Record<string, string | number> = {}): string {
  const query = Object.entries(given).map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join("&");
  return `databases/${encodeURIComponent(database)}/${path}${query && "?"}${query}`;
}

/** Relative to the page, so that a proxy may serve the node under a path. */
export const urlOf = (path: string) => new URL(`../${path}`, location.href).href;

const CURL = location.protocol === "https:" ? "curl --cert client.pem" : "curl";

export const asCurl = ({ path, body }: Call) => `${CURL} ${shellWord(urlOf(path))}${body ? ` -d ${shellWord(body)}` : ""}`;

export async function ask<Value>({ path, body, alsoAnswers }: Call, abort?: AbortSignal): Promise<Answer<Value>> {
  let status: number | undefined;
  try {
    const response = await fetch(urlOf(path), { method: body ? "POST" : "GET", body, signal: abort, cache: "no-store" });
    status = response.status;
    const value = parse(await response.text());
    if (response.ok || status === alsoAnswers) return { status, value: value as Value };
    return { status, error: (value as { Message?: string }).Message || `The server responded with status ${status}.` };
  } catch {
    const error = status ? `The response, with status ${status}, cannot be read.` : "The server does not respond.";
    return { status, error };
  }
}

/** The answer to a call. A call that nobody waits for any more is cancelled, which also ends its query. */
export function useAnswer<Value>(call: Call): Answer<Value> {
  const key = JSON.stringify(call);
  const [last, setLast] = useState<{ key: string; answer: Answer<Value> }>();
  useEffect(() => {
    const controller = new AbortController();
    ask<Value>(call, controller.signal).then((answer) => {
      if (controller.signal.aborted) return;
      isConnected.value = answer.status !== undefined;
      setLast({ key, answer });
    });
    return () => controller.abort();
  }, [key, round.value]);
  return last?.key === key ? last.answer : {};
}
