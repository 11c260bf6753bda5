// The nodes of a database, as the list of databases gives them.
import type { Database } from "../../server";

interface Placed {
  NodeTag: string;
  NodeUrl?: string;
  /** The member that feeds a promotable or a rehab. */
  ResponsibleNode?: string | null;
}

/**
 * A node of a database group. A member is up to date, a promotable is new and still catching up, and a rehab is a
 * former member that has failed or fallen behind.
 */
export type GroupNode = Placed & { role: "Member" | "Promotable" | "Rehab" };

export interface GroupInfo extends Database {
  IsSharded?: boolean;
  NodesTopology: Record<"Members" | "Promotables" | "Rehabs", Placed[]> & {
    Status: Record<string, { LastStatus: string; Detail?: string; LastError?: string | null }>;
    PriorityOrder?: string[];
    /** Tags, or "*" for all nodes. */
    PausedReplication: string[];
    DynamicNodesDistribution: boolean;
  };
}

/** Returns all nodes of a database in one list, each with its role. */
export const nodesOf = ({ NodesTopology: topology }: GroupInfo): GroupNode[] =>
  (["Member", "Promotable", "Rehab"] as const).flatMap((role) =>
    topology[`${role}s`].map((node) => ({ ...node, role })),
  );
