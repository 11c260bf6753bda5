// The nodes of a database, as the list of databases gives them.

interface Placed {
  NodeTag: string;
  NodeUrl?: string;
  /** The member that feeds a promotable or a rehab. */
  ResponsibleNode?: string;
}

export type GroupNode = Placed & { role: "Member" | "Promotable" | "Rehab" };

export interface GroupInfo {
  Name: string;
  IsEncrypted: boolean;
  NodesTopology: Record<"Members" | "Promotables" | "Rehabs", Placed[]> & {
    Status: Record<string, { LastStatus: string; LastError?: string }>;
    PriorityOrder?: string[];
    /** Tags, or "*" for all nodes. */
    PausedReplication: string[];
    DynamicNodesDistribution: boolean;
  };
}

export const nodesOf = ({ NodesTopology: topology }: GroupInfo): GroupNode[] =>
  (["Member", "Promotable", "Rehab"] as const).flatMap((role) =>
    topology[`${role}s`].map((each) => ({ ...each, role })),
  );
