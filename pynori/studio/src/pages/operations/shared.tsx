// What the pages for administration have in common.
import type { ComponentChildren } from "preact";
import { dateOf, duration } from "../../format";
import { Field } from "../../parts/actions";
import { Pending } from "../../parts/basics";
import { linkWith, replace, route } from "../../route";
import { type Answer, type Call, useAnswer } from "../../server";
import { nodeTag } from "../../session";
import "./administration.css";

export const POLL_MS = 2_000;

export interface Topology {
  Leader?: string;
  NodeTag: string;
  CurrentState: string;
  CurrentTerm: number;
  Quorum: number;
  Topology: Record<"AllNodes" | "Members" | "Promotables" | "Watchers", Record<string, string>>;
  Status: Record<string, { Connected: boolean; SilentForMs?: number; EntriesBehind?: number; ErrorDetails?: string }>;
}

export const useTopology = (everyMs?: number) => useAnswer<Topology>({ path: "cluster/topology" }, everyMs);

export interface TaskStatus {
  TaskId: number;
  State: string;
  Failure?: string;
  Failed?: number;
  Lag?: number;
  LagSeconds?: number;
  LastSuccess?: string;
}

export interface Link {
  To: string;
  IsInternal: boolean;
  IsConnected: boolean;
  LagEtags: number;
  LagSeconds: number;
  Failure?: string;
}

/** A node's part of `/instances`. With an error it has only its tag and its address. */
export interface Instance {
  Tag: string;
  Error?: string;
  Documents?: number;
  Indexes?: { Name: string; IsStale: boolean; LagSeconds: number }[];
  Links?: Link[];
  Tasks?: TaskStatus[];
}

export const post = (path: string, body?: object): Call => ({ method: "POST", path, body });

export const seconds = (value: number) => duration(value * 1_000);

export const words = (text: string) => text.split(/[\n,]/).map((each) => each.trim()).filter(Boolean);

/** The number in a field, or null if it is empty. */
export function numberOf(label: string, text: string): number | null {
  if (!text.trim()) return null;
  if (!/^\d{1,15}$/.test(text.trim())) throw new Error(`${label} must be a whole number, got '${text}'.`);
  return Number(text);
}

const UNIT_SECONDS: Record<string, number> = { s: 1, m: 60, min: 60, h: 3_600, d: 86_400 };

/** "14d", "90 min" or the server's own form "14.00:00:00", as the server reads it; null if the field is empty. */
export function timespanOf(label: string, given: string): string | null {
  const text = given.trim();
  if (!text || /^(\d+\.)?\d\d:\d\d:\d\d(\.\d+)?$/.test(text)) return text || null;
  const [, amount, unit] = /^(\d{1,7}) ?(s|m|min|h|d)$/.exec(text) ?? [];
  if (!unit) throw new Error(`${label} must be a duration such as 30m, 12h or 14d, got '${text}'.`);
  const total = Number(amount) * UNIT_SECONDS[unit];
  return `${Math.floor(total / 86_400)}.${new Date((total % 86_400) * 1_000).toISOString().slice(11, 19)}`;
}

/** The reverse of `timespanOf`. */
export const timespanText = (given?: string) => given?.replace(/^(\d+)\.00:00:00$/, "$1d") ?? "";

export function Loaded<Value>({ answer, children }: { answer: Answer<Value>; children: (value: Value) => ComponentChildren }) {
  return answer.value ? <>{children(answer.value)}</> : <Pending answer={answer} />;
}

export const Badge = ({ text, isBad, isPlain }: { text: string; isBad?: boolean; isPlain?: boolean }) => (
  <span class={isBad ? "badge warning" : isPlain ? "badge plain" : "badge"}>{text}</span>
);

export function Facts({ facts }: { facts: Record<string, ComponentChildren> }) {
  return <dl class="facts box">{Object.entries(facts).map(([name, value]) => <div><dt>{name}</dt><dd>{value ?? "–"}</dd></div>)}</dl>;
}

export function Ago({ utc }: { utc?: string | null }) {
  if (!utc) return <span class="quiet">never</span>;
  const ms = Date.now() - dateOf(utc).getTime();
  const text = Math.abs(ms) < 5_000 ? "just now" : ms > 0 ? `${duration(ms)} ago` : `in ${duration(-ms)}`;
  return <time dateTime={utc} title={`${dateOf(utc).toLocaleString()} (${utc})`}>{text}</time>;
}

export const Clock = ({ utc }: { utc: string }) => <time dateTime={utc} title={utc}>{dateOf(utc).toLocaleTimeString()}</time>;

/** A field whose value is an argument of the address. */
export function Argument({ name, otherwise = "", ...rest }: { name: string; otherwise?: string; label: string; options?: string[]; placeholder?: string }) {
  return <Field {...rest} value={route.value.given[name] ?? otherwise} onChange={(value) => replace(linkWith({ [name]: value }))} />;
}

export function NodeChoice() {
  const tags = Object.keys(useTopology().value?.Topology.AllNodes ?? {});
  return tags.length > 1 ? <Argument name="node" label="Node" options={tags} otherwise={nodeTag.value} /> : null;
}

/** The rows that contain the address's `filter`. */
export function filtered<Row>(rows: readonly Row[], textOf: (row: Row) => string): Row[] {
  const wanted = route.value.given.filter?.toLowerCase() ?? "";
  return rows.filter((each) => textOf(each).toLowerCase().includes(wanted));
}

/** The Studio of another node. Its address comes from the cluster, so only HTTP is linked. */
export const studioOf = (url: string | undefined, hash: string) => (url && /^https?:\/\//.test(url) ? `${url}/studio/index.html${hash}` : undefined);
