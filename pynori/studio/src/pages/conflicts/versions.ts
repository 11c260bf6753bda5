// Requests the conflicting versions of a document, and works out which node wrote each of them.
import { membersOf } from "../../jsonText";
import { type Call, databasePath } from "../../server";
import { editable, resultsOf } from "../documents/stored";

export interface Version {
  /** The document as the editor shows it. It is absent if this version is a deletion. */
  text?: string;
  /** The document with all its metadata, as a merge script gets it. */
  whole: string;
  vector: string;
  modified: string;
}

export const versionsCall = (database: string, docId: string): Call => ({
  path: databasePath(database, "replication/conflicts", { docId }),
  as: "text",
});

export const versionsOf = (response: string): Version[] =>
  resultsOf(response).map((result) => {
    const members = membersOf(result);
    const whole = members.get("Doc")!;
    const [vector, modified] = ["ChangeVector", "LastModified"].map((name) => JSON.parse(members.get(name)!));
    return { text: whole === "null" ? undefined : editable(whole), whole, vector, modified };
  });

/** Splits a change vector into its entries, which have the form TAG:ETAG-DATABASE_ID. */
const entriesOf = (vector: string) =>
  [...vector.matchAll(/([^\s,:]+):(\d+)-([^\s,]+)/g)].map(([, tag, etag, id]) => ({ tag, etag: BigInt(etag), id }));

/** The tag of the node that wrote a version, if only one entry of its change vector is unknown to the other versions. */
export function writerOf(version: Version, all: Version[]): string | undefined {
  const known = all.filter((other) => other !== version).flatMap((other) => entriesOf(other.vector));
  const own = entriesOf(version.vector).filter(
    ({ id, etag }) => !known.some((entry) => entry.id === id && entry.etag >= etag),
  );
  return own.length === 1 ? own[0].tag : undefined;
}
