// Reverts a document to a revision, from a dialog that names all that the revert changes.
import { useMemo } from "preact/hooks";
import { dateOf } from "../../format";
import { type Json, type JsonObject, metadata, parse } from "../../json";
import { membersOf } from "../../jsonText";
import { Pending } from "../../parts/basics";
import { Dialog } from "../../parts/Dialog";
import { Diff } from "../../parts/Diff";
import { Form } from "../../parts/Form";
import { go, linkWithin } from "../../route";
import { databasePath, POLL_MS, post, useAnswer } from "../../server";
import { type Carried, carriedBy, effectsOfRevert } from "./carried";
import type { TabProps } from "./Document";
import { editable, resultsOf } from "./stored";

/** One version of a document: what the editor would show, and its attachments and counters. */
export interface Version {
  text: string;
  carried: Carried;
}

export const NO_VERSION: Version = { text: "", carried: carriedBy() };

export const vectorOf = (head: JsonObject) => metadata(head, "@change-vector");
export const isDeletion = (head: JsonObject) => metadata(head, "@flags").includes("DeleteRevision");

/** Loads the revisions whose metadata `heads` have. A deletion gives NO_VERSION. */
export function useRevisions(database: string, heads: JsonObject[]) {
  const path = databasePath(database, "revisions", { changeVector: heads.map(vectorOf) });
  const answer = useAnswer<string>({ path, as: "text" });
  function versionOf(result: string, index: number): Version {
    if (result === "null" || isDeletion(heads[index])) return NO_VERSION;
    const head = { "@metadata": parse(membersOf(result).get("@metadata") ?? "{}") as Json };
    return { text: editable(result), carried: carriedBy(head) };
  }
  const versions = useMemo(() => (answer.value ? resultsOf(answer.value).map(versionOf) : undefined), [answer.value]);
  return { answer, versions };
}

/** Follows the present version. Its counters are read separately, since an increment does not change the document. */
export function usePresentVersion({ database, id, stored }: TabProps) {
  const call = { path: databasePath(database, "counters", { docId: id }), as: "exact" } as const;
  const answer = useAnswer<{ Counters: ({ CounterName: string; TotalValue: Json } | null)[] }>(
    stored && call,
    POLL_MS,
    stored,
  );
  if (!stored) return { answer, version: NO_VERSION };
  const counters = answer.value?.Counters.flatMap((counter) =>
    counter ? [[counter.CounterName, counter.TotalValue]] : [],
  );
  return {
    answer,
    version: counters && { text: stored.text, carried: carriedBy(stored.head, Object.fromEntries(counters)) },
  };
}

interface Props extends TabProps {
  /** The metadata of the revision. */
  head: JsonObject;
  onClose: () => void;
}

export function RevertDialog(props: Props) {
  const { database, id, stored, head, onClose } = props;
  const { answer, versions } = useRevisions(database, [head]);
  const present = usePresentVersion(props);
  const newestPath = databasePath(database, "revisions", { id, pageSize: 1, metadataOnly: true });
  const newest = useAnswer<{ Results: JsonObject[] }>({ path: newestPath }, undefined, stored).value?.Results[0];
  const title = `Revert ${id} to its revision of ${dateOf(metadata(head, "@last-modified")).toLocaleString()}?`;
  if (!versions || !present.version) {
    return (
      <Dialog title={title} isWide onClose={onClose}>
        <Pending answer={versions ? present.answer : answer} />
      </Dialog>
    );
  }
  // A version of a conflict does not say which attachments and counters it had, so the server leaves them alone.
  const isOfConflict = metadata(head, "@flags").includes("Conflicted");
  const effects = isOfConflict ? [] : effectsOfRevert(present.version.carried, versions[0].carried);
  const movesCollection = stored && metadata(stored.head, "@collection") !== metadata(head, "@collection");
  const body = {
    IdToChangeVector: { [id]: vectorOf(head) },
    ExpectedChangeVectors: { [id]: stored ? vectorOf(stored.head) : "" },
    KeepCurrent: true,
  };
  return (
    <Dialog title={title} isWide onClose={onClose}>
      <Form
        label="Revert"
        call={post(databasePath(database, "revisions/revert/docs"), body)}
        ifOutdated="Nothing was reverted, because someone else has just changed the document. Check the differences again."
        done="The document is reverted."
        onDone={() => {
          onClose();
          go(linkWithin("databases/edit", { id }));
        }}
      >
        <Diff
          before={present.version.text}
          after={versions[0].text}
          titles={["The JSON now", "The JSON of the revision"]}
        />
        {effects.length > 0 && (
          <ul aria-label="Attachments and counters">
            {effects.map((effect) => (
              <li>{effect}</li>
            ))}
          </ul>
        )}
        {movesCollection && (
          <p class="error">
            The revision belongs to another collection, so the document is deleted first, with its time series.
          </p>
        )}
        {stored && newest && (
          <p>
            {vectorOf(newest) === vectorOf(stored.head)
              ? "The present version is a revision too, and stays as long as the rules for revisions keep it. It has the values that the counters had when it was saved."
              : "The present version is kept as a revision, with its attachments and counters."}
          </p>
        )}
      </Form>
    </Dialog>
  );
}
