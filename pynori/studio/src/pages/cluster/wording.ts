// Puts the supervisor's decisions and reasons, which the server words for its log, into sentences for users.

export interface Decision {
  Date: string;
  Database: string;
  Node: string;
  Kind: string;
  /** The kind, the node and, after a colon, the reason. */
  Message: string;
}

/** What has happened to the node, for each kind of decision. */
const EVENTS: Record<string, string> = {
  Promote: "became a member",
  Demote: "went into rehab",
  Rotate: "is no longer the first member",
  Reorder: "is the first member again",
  Add: "is getting a copy",
  Retire: "is giving up its copy",
  Recall: "keeps its copy after all",
  Cancel: "keeps its copy",
  Delete: "no longer has a copy",
};

/** Rewords a reason for a place where the node is the subject. The server's subject is the database on that node. */
export const plainReason = (reason: string) =>
  reason.replace("its node has not responded", "it has been unreachable").replace("its node is ", "it is ");

export function describeDecision({ Node, Kind, Message }: Decision): string {
  const reason = Message.replace(/^.*?: /, "");
  const subject = [`Node ${Node}`, EVENTS[Kind]].filter(Boolean).join(" ");
  return `${subject}: ${plainReason(reason)}`;
}
