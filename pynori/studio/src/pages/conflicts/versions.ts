// The versions of a document in conflict.
import { membersOf } from "../../jsonText";
import { type Call, databasePath } from "../../server";
import { editable, resultsOf } from "../documents/stored";

export interface Version {
  /** Absent for a deletion. */
  text?: string;
  /** With all metadata, as a merge script gets it. */
  whole: string;
  vector: string;
  modified: string;
}

export const versionsCall = (database: string, docId: string): Call =>
  ({ path: databasePath(database, "replication/conflicts", { docId }), as: "text" });

export const versionsOf = (response: string): Version[] => resultsOf(response).map((each) => {
  const members = membersOf(each);
  const whole = members.get("Doc")!;
  const [vector, modified] = ["ChangeVector", "LastModified"].map((name) => JSON.parse(members.get(name)!));
  return { text: whole === "null" ? undefined : editable(whole), whole, vector, modified };
});
