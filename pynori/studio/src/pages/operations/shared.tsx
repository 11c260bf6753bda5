// Components, hooks and parsers of form fields that the administration pages share.
import type { ComponentChildren } from "preact";
import { dateOf, duration } from "../../format";
import { Field, type FieldSpec } from "../../parts/actions";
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
  Drained: string[];
  Status: Record<
    string,
    {
      Connected: boolean;
      SilentForMs?: number;
      EntriesBehind?: number;
      Gossip?: { ReachedBy: string[]; RoundTripMs?: number };
    }
  >;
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

export const splitList = (text: string) =>
  text
    .split(/[\n,]/)
    .map((each) => each.trim())
    .filter(Boolean);

/** People also paste the address of a node's Studio, or leave out the scheme. */
export const addressOf = (typed: string) =>
  typed
    .trim()
    .replace(/^(?!\w+:\/\/)/, `${location.protocol}//`)
    .replace(/\/studio(\/.*)?$/, "");

/** The number in a field, or null if it is empty. */
export function parseCount(label: string, text: string): number | null {
  if (!text.trim()) return null;
  if (!/^\d{1,15}$/.test(text.trim())) throw new Error(`${label} must be a whole number, got '${text}'.`);
  return Number(text);
}

const UNIT_SECONDS: Record<string, number> = {
  s: 1,
  sec: 1,
  second: 1,
  m: 60,
  min: 60,
  minute: 60,
  h: 3_600,
  hour: 3_600,
  d: 86_400,
  day: 86_400,
  w: 604_800,
  week: 604_800,
};

/** "14d", "90 min" or the server's own form "14.00:00:00", as the server reads it; null if the field is empty. */
export function parseTimespan(label: string, given: string): string | null {
  const text = given.trim();
  if (!text || /^(\d+\.)?\d\d:\d\d:\d\d(\.\d+)?$/.test(text)) return text || null;
  const [, amount, unit] = /^(\d{1,7}) ?(?!ms$)([a-z]+?)s?$/.exec(text.toLowerCase()) ?? [];
  if (!Object.hasOwn(UNIT_SECONDS, unit ?? ""))
    throw new Error(`${label} must be a duration such as 30m, 12h or 14d, got '${text}'.`);
  const total = Number(amount) * UNIT_SECONDS[unit];
  return `${Math.floor(total / 86_400)}.${new Date((total % 86_400) * 1_000).toISOString().slice(11, 19)}`;
}

/** The reverse of `parseTimespan`. */
export function formatTimespan(given?: string | null): string {
  const [, days = "0", ...rest] = /^(?:(\d+)\.)?(\d\d):(\d\d):(\d\d)(?:\.0+)?$/.exec(given ?? "") ?? [];
  if (!rest.length) return given ?? "";
  const total = Number(days) * 86_400 + rest.reduce((sum, each) => sum * 60 + Number(each), 0);
  const unit = ["d", "h", "m", "s"].find((each) => total % UNIT_SECONDS[each] === 0)!;
  return total ? `${total / UNIT_SECONDS[unit]}${unit}` : "";
}

export function Loaded<Value>({
  answer,
  children,
}: {
  answer: Answer<Value>;
  children: (value: Value) => ComponentChildren;
}) {
  return answer.value ? children(answer.value) : <Pending answer={answer} />;
}

export const Badge = ({ text, isBad, isPlain }: { text: string; isBad?: boolean; isPlain?: boolean }) => (
  <span class={isBad ? "badge warning" : isPlain ? "badge plain" : "badge"}>{text}</span>
);

export function Facts({ facts }: { facts: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts box">
      {Object.entries(facts).map(([name, value]) => (
        <div>
          <dt>{name}</dt>
          <dd>{value ?? "–"}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Ago({ utc }: { utc?: string | null }) {
  if (!utc) return <span class="quiet">never</span>;
  const ms = Date.now() - dateOf(utc).getTime();
  const text = Math.abs(ms) < 5_000 ? "just now" : ms > 0 ? `${duration(ms)} ago` : `in ${duration(-ms)}`;
  return (
    <time dateTime={utc} title={`${dateOf(utc).toLocaleString()} (${utc})`}>
      {text}
    </time>
  );
}

export const Clock = ({ utc }: { utc: string }) => (
  <time dateTime={utc} title={utc}>
    {dateOf(utc).toLocaleTimeString()}
  </time>
);

/** A field whose value is an argument of the address. */
export function Argument({
  name,
  otherwise = "",
  ...rest
}: {
  name: string;
  otherwise?: string;
  label: string;
  options?: FieldSpec["options"];
  placeholder?: string;
}) {
  return (
    <Field
      {...rest}
      value={route.value.given[name] ?? otherwise}
      onChange={(value) => replace(linkWith({ [name]: value }))}
    />
  );
}

/** Undefined until they are known. */
export function useNodeTags(): string[] | undefined {
  const nodes = useTopology().value?.Topology.AllNodes;
  return nodes && Object.keys(nodes).toSorted();
}

export function NodeChoice({ offersAll }: { offersAll?: boolean }) {
  const tags = useNodeTags() ?? [];
  return tags.length > 1 ? (
    <Argument
      name="node"
      label="Node"
      options={offersAll ? [["", "All"], ...tags] : tags}
      otherwise={offersAll ? "" : nodeTag.value}
    />
  ) : null;
}

/** A column of figures, by which a list can be sorted. */
export const numberColumn = <Name extends string>(title: string, name: Name, format: (value: number) => string) => ({
  title,
  kind: "number" as const,
  sort: (row: Record<Name, number>) => row[name],
  cell: (row: Record<Name, number>) => (row[name] == null ? "–" : format(row[name])),
});

/** The value of a checkbox among fields. */
export const checkbox = (isOn?: unknown) => ({ type: "checkbox", value: isOn ? "true" : "" });

/** The rows that contain the address's `filter`. */
export function filtered<Row>(rows: readonly Row[], textOf: (row: Row) => string): Row[] {
  const wanted = route.value.given.filter?.toLowerCase() ?? "";
  return rows.filter((row) => textOf(row).toLowerCase().includes(wanted));
}

/** Opens the Studio of a node in a new tab. Its address comes from the cluster, so only HTTP is linked. This node may be behind a proxy. */
export function NodeLink({
  tag,
  url,
  hash,
  children,
}: {
  tag: string;
  url?: string;
  hash: string;
  children: ComponentChildren;
}) {
  const href =
    tag === nodeTag.value ? hash : url && /^https?:\/\//.test(url) ? `${url}/studio/index.html${hash}` : undefined;
  return (
    <a href={href} target="_blank" rel="noreferrer">
      {children}
    </a>
  );
}
