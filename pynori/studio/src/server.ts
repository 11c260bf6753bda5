// Sends requests to the node that served the page.
import { signal } from "@preact/signals";
import { useLayoutEffect, useState } from "preact/hooks";
import { type Json, parse, parseStatistics, stringify } from "./json";

/** Keeps the server from completing an id that happens to end in the database's IdentityPartsSeparator. */
export const LITERAL_IDS = { "Pynori-Literal-Ids": "true" };

/** A request asks for an end mark in this header, and the response names the mark with which its body must end. */
const END_MARK = "Pynori-End-Mark";

/** A request to the server. Its path is relative to the server's root. */
export interface Call {
  path: string;
  /** The default is GET, or POST with a body. */
  method?: string;
  /** An object is sent as JSON. */
  body?: string | Blob | FormData | object;
  headers?: Record<string, string>;
  /** How to read the response. The default is JSON; "exact" keeps the digits of all numbers, as documents need. */
  as?: "exact" | "text" | "blob";
  /** A status beside 2xx whose body is a value. */
  acceptedStatus?: number;
  /** Marks a GET that belongs to a change. Like the change, it fails at once while the user is signed out. */
  isPartOfChange?: boolean;
}

/** The outcome of a call. It has neither a value nor an error while the server is working. */
export interface Answer<Value> {
  value?: Value;
  error?: string;
  /** The request did not reach the server. */
  isUnreachable?: boolean;
  status?: number;
  headers?: Headers;
  /** The part of an index definition that does not compile, and its text or a line of it. */
  faultyPart?: { property: string; text: string };
}

/** The body of an error. */
interface Refusal {
  Message?: string;
  IndexDefinitionProperty?: string;
  ProblematicText?: string;
}

export interface Database {
  Name: string;
  State: string;
  /** What the database lacks, if its state is degraded, partly online or unavailable. */
  Condition?: string | null;
  IsHere?: boolean;
  LoadError?: string | null;
  Disabled?: boolean;
  IsEncrypted?: boolean;
  Consistency?: string;
  LockMode?: string;
  BackupInfo?: { LastBackup: string } | null;
  DocumentsCount?: number;
  TotalSize?: { SizeInBytes: number };
  NodesTopology?: Partial<Record<"Members" | "Promotables" | "Rehabs", { NodeTag: string; NodeUrl?: string }[]>> & {
    Status?: Record<string, { LastStatus: string }>;
  };
}

export interface Collections {
  CountOfDocuments: number;
  CountOfConflicts?: number;
  Collections: Record<string, number>;
}

/** How often a page asks again for a state that it follows. */
export const POLL_MS = 2_000;

const UNREACHABLE = "The server does not respond.";
const SIGNED_OUT = { status: 401, error: "You are signed out, and nothing was changed. Sign in, then try again." };
const UNAUTHENTICATED_CODES = ["unauthenticated", "too_many_failures"]; // a proxy may send a 401 of its own
const GATEWAY_STATUSES = [502, 503, 504]; // of a proxy, if they come without a message

/** Counts the requests that got no response. */
export const failedRequests = signal(0);
/** The server wants a token, or another one. */
export const needsSignIn = signal(false);
/** Counts the calls other than GET that failed for that reason. */
export const signedOutFailures = signal(0);
const round = signal(0);
let signInCount = 0;

/** Makes every `useAnswer` on the page send its call again. */
export const refresh = () => void round.value++;

/** Says that the server has accepted a token, so that the calls that wait for one go on. */
export function noteSignIn() {
  signInCount++;
  needsSignIn.value = false;
  refresh();
}

/** The number of refreshes so far. A component that calls this is drawn again after each. */
export const refreshes = () => round.value;

type Scalar = string | number | boolean;
type Given = Record<string, Scalar | Scalar[] | undefined>;

/** A path with a query string. A list repeats its name. */
export function pathOf(path: string, given: Given = {}): string {
  const query = Object.entries(given)
    .flatMap(([name, value]) => [value ?? []].flat().map((item) => `${name}=${encodeURIComponent(item)}`))
    .join("&");
  return `${path}${query && "?"}${query}`;
}

export const databasePath = (database: string, path: string, given: Given = {}) =>
  pathOf(`databases/${encodeURIComponent(database)}/${path}`, given);

/** Returns the URL of a route. It is derived from the page's URL, so that a proxy may serve the node under a path. */
export const urlOf = (path: string) => new URL(`../${path}`, location.href).href;

export const bodyOf = ({ body }: Call) =>
  typeof body !== "object" || body instanceof Blob || body instanceof FormData ? body : stringify(body as Json);

export const methodOf = (call: Call) => call.method ?? (call.body === undefined ? "GET" : "POST");

export const post = (path: string, body?: object): Call => ({ method: "POST", path, body });

/** Returns the header by which the server knows a request that the browser has sent again after a broken connection. */
function idempotencyKey(call: Call): Record<string, string> {
  if (["GET", "HEAD"].includes(methodOf(call))) return {};
  // crypto.randomUUID does not exist on pages without TLS.
  return { "Pynori-Idempotency-Key": crypto.getRandomValues(new Uint32Array(4)).join("-") };
}

/** Returns the header that asks for an end mark. JSON needs none, because a part of it cannot be parsed. */
const endMarkWish = (call: Call): Record<string, string> => (call.as === "blob" ? { [END_MARK]: "always" } : {});

/** Returns a body without its end mark. It fails if the mark is missing: a proxy may hide that a response was cut. */
async function completeBody(response: Response): Promise<Blob> {
  const body = await response.blob();
  const mark = response.headers.get(END_MARK);
  if (!mark) return body;
  if ((await body.slice(-mark.length).text()) !== mark) throw new Error("The response is incomplete.");
  return body.slice(0, -mark.length, body.type);
}

async function readBody(response: Response, as: Call["as"]): Promise<unknown> {
  if (as === "blob") return completeBody(response);
  const text = await response.text();
  return as === "text" ? text : !text ? null : as === "exact" ? parse(text) : parseStatistics(text);
}

/** Waits until the user has signed in, or until `abort`. */
function untilSignedIn(abort?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const stopWatching = needsSignIn.subscribe((isNeeded) => isNeeded || finish());
    abort?.addEventListener("abort", finish, { once: true });
    function finish() {
      stopWatching();
      resolve();
    }
  });
}

/**
 * Sends a call. It never rejects: a failure becomes the `error` of the result. An empty JSON body gives null.
 * While the user is signed out, a GET waits for the sign-in, so that the page stays as it is. Any other call fails.
 */
export async function ask<Value>(call: Call, abort?: AbortSignal): Promise<Answer<Value>> {
  for (;;) {
    if (!needsSignIn.peek()) {
      const signInsBefore = signInCount;
      const answer = await askOnce<Value>(call, abort);
      if (!UNAUTHENTICATED_CODES.includes(answer.headers?.get("Pynori-Error") ?? "")) return answer;
      if (signInCount !== signInsBefore) continue; // the refusal is older than the token
      needsSignIn.value = true;
    }
    if (methodOf(call) !== "GET" || call.isPartOfChange) signedOutFailures.value++;
    else if (!abort?.aborted) await untilSignedIn(abort);
    if (needsSignIn.peek()) return SIGNED_OUT;
  }
}

/** Sends a call like `ask`, whether or not the user is signed in. */
export async function askOnce<Value>(call: Call, abort?: AbortSignal): Promise<Answer<Value>> {
  let status: number | undefined;
  function gone() {
    if (!abort?.aborted) failedRequests.value++;
    return { error: UNREACHABLE, isUnreachable: true };
  }
  try {
    const response = await fetch(urlOf(call.path), {
      method: methodOf(call),
      body: bodyOf(call),
      headers: { ...LITERAL_IDS, ...idempotencyKey(call), ...endMarkWish(call), ...call.headers },
      signal: abort,
      cache: "no-store",
    });
    status = response.status;
    const { headers } = response;
    if (response.ok || status === call.acceptedStatus)
      return { status, headers, value: (await readBody(response, call.as)) as Value };
    const refusal: Refusal | null = await response.json().catch(() => null);
    if (!refusal && GATEWAY_STATUSES.includes(status)) return gone();
    const { Message, IndexDefinitionProperty: property, ProblematicText: text } = refusal ?? {};
    const faultyPart = property && text ? { property, text } : undefined;
    return { status, headers, faultyPart, error: Message || `The server responded with status ${status}.` };
  } catch {
    if (status && !GATEWAY_STATUSES.includes(status))
      return { status, error: `The response, with status ${status}, cannot be read.` };
    return gone();
  }
}

const early = new Map<string, Promise<Answer<unknown>>>();

/** Sends a call now, for the first `useAnswer` that makes it. */
export const askEarly = (call: Call) => void early.set(JSON.stringify(call), ask(call));

/**
 * Sends a call and returns its response. It sends the call again after `refresh`, when `version` changes and, while the
 * page is visible, every `everyMs`. While the server does not respond, the last value stays beside the error. A call
 * that is no longer needed is cancelled, which also ends its query. An undefined call sends nothing.
 */
export function useAnswer<Value>(call: Call | undefined, everyMs?: number, version?: unknown): Answer<Value> {
  const key = JSON.stringify(call);
  const [last, setLast] = useState<{ key: string; answer: Answer<Value> }>();
  useLayoutEffect(() => {
    if (!call) return;
    const controller = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    async function poll(isFirst: boolean) {
      if (isFirst || !document.hidden) {
        const sent = early.get(key) as Promise<Answer<Value>> | undefined;
        early.delete(key);
        const answer = await (sent ?? ask<Value>(call!, controller.signal));
        if (controller.signal.aborted) return;
        const keepsValue = answer.isUnreachable || answer === SIGNED_OUT;
        setLast((before) => ({
          key,
          answer: keepsValue && before?.key === key ? { ...before.answer, ...answer } : answer,
        }));
      }
      if (everyMs) timer = setTimeout(poll, everyMs, false);
    }
    poll(true);
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [key, round.value, everyMs, version]);
  return call && last?.key === key ? last.answer : {};
}
