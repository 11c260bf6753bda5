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
    .map((item) => item.trim())
    .filter(Boolean);

/** Turns typed text into a node's URL. Users also paste the address of its Studio, or leave out the scheme. */
export const addressOf = (typed: string) =>
  typed
    .trim()
    .replace(/^(?!\w+:\/\/)/, `${location.protocol}//`)
    .replace(/\/studio(\/.*)?$/, "");

/** Parses a whole number from a form field, and returns null if it is empty. An error names the field by `label`. */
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

/**
 * Converts a duration such as "14d" or "90 min" to the server's form, as in "14.00:00:00", which it also accepts. It
 * returns null if the field is empty.
 */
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
  const total = Number(days) * 86_400 + rest.reduce((sum, part) => sum * 60 + Number(part), 0);
  const unit = ["d", "h", "m", "s"].find((candidate) => total % UNIT_SECONDS[candidate] === 0)!;
  return total ? `${total / UNIT_SECONDS[unit]}${unit}` : "";
}

/** Draws `children` with the value of a response. Until there is one, it shows "Loading" or the error. */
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

/** Shows a timestamp relative to now, as in "5 min ago" or "in 2 h". */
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

/** Shows a field whose value is kept in the URL under `name`. `otherwise` is its default. */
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

/** Returns the sorted tags of the cluster's nodes, or undefined until they are loaded. */
export function useNodeTags(): string[] | undefined {
  const nodes = useTopology().value?.Topology.AllNodes;
  return nodes && Object.keys(nodes).toSorted();
}

/** Lets the user choose a node, which is kept in the URL. It is hidden in a cluster of one node. */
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

/** Returns the properties that make a field a checkbox with this state. */
export const checkbox = (isOn?: unknown) => ({ type: "checkbox", value: isOn ? "true" : "" });

/** Returns the rows whose text contains the URL's `filter` argument, case-insensitively. */
export function filtered<Row>(rows: readonly Row[], textOf: (row: Row) => string): Row[] {
  const wanted = route.value.given.filter?.toLowerCase() ?? "";
  return rows.filter((row) => textOf(row).toLowerCase().includes(wanted));
}

/**
 * Opens the Studio of a node in a new tab. The URL comes from the cluster, so only HTTP and HTTPS are linked. The link
 * to this node is relative, because the browser may reach it through a proxy.
 */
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
