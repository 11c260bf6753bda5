// The nodes of the cluster and what each of them reports about a database, and the parts that choose or link a node.
import type { ComponentChildren } from "preact";
import { Argument } from "../../parts/display";
import { useAnswer } from "../../server";
import { nodeTag } from "../../session";

export interface Topology {
  Leader?: string | null;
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
      SilentForMs?: number | null;
      EntriesBehind?: number | null;
      Gossip?: { ReachedBy: string[]; RoundTripMs?: number | null };
    }
  >;
}

export const useTopology = (everyMs?: number) => useAnswer<Topology>({ path: "cluster/topology" }, everyMs);

export interface TaskStatus {
  TaskId: number;
  State: string;
  Failure?: string | null;
  Failed?: number;
  Lag?: number | null;
  LagSeconds?: number | null;
  LastSuccess?: string | null;
}

export interface Link {
  To: string;
  IsInternal: boolean;
  IsConnected: boolean;
  LagEtags: number;
  LagSeconds: number;
  Failure?: string | null;
}

/** A node's part of `/instances`. With an error it has only its tag and its address. */
export interface Instance {
  Tag: string;
  Error?: string | null;
  Documents?: number | null;
  Indexes?: { Name: string; IsStale: boolean; LagSeconds: number }[];
  Links?: Link[];
  Tasks?: TaskStatus[];
}

/** Turns typed text into a node's URL. Users also paste the address of its Studio, or leave out the scheme. */
export const addressOf = (typed: string) =>
  typed
    .trim()
    .replace(/^(?!\w+:\/\/)/, `${location.protocol}//`)
    .replace(/\/studio(\/.*)?$/, "");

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
