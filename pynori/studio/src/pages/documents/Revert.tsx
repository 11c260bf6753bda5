// Reverts a document to a revision, from a dialog that names all that the revert changes.
import { useMemo, useRef } from "preact/hooks";
import { dateOf } from "../../format";
import { type Json, type JsonObject, metadata, parse } from "../../json";
import { membersOf } from "../../jsonText";
import { Pending } from "../../parts/basics";
import { Dialog } from "../../parts/Dialog";
import { Diff } from "../../parts/Diff";
import { Form } from "../../parts/Form";
import { perform } from "../../parts/performing";
import { useStoredDefinition } from "../../parts/storedDefinition";
import { go, linkWithin } from "../../route";
import { type Answer, ask, type Call, databasePath, POLL_MS, post, useAnswer } from "../../server";
import { type Carried, carriedBy, effectsOfRevert } from "./carried";
import type { TabProps } from "./Document";
import type { Stored } from "./editing";
import { keeps, type Rules, ruleFor } from "./revisionRules";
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

interface Counters {
  Counters: ({ CounterName: string; TotalValue: Json } | null)[];
}

const countersCall = (database: string, id: string): Call => ({
  path: databasePath(database, "counters", { docId: id }),
  as: "exact",
});

function carriedWith(stored: Stored, { Counters }: Counters): Carried {
  const values = Counters.flatMap((counter) => (counter ? [[counter.CounterName, counter.TotalValue]] : []));
  return carriedBy(stored.head, Object.fromEntries(values));
}

/** Follows the present version. Its counters are read separately, since an increment does not change the document. */
export function usePresentVersion({ database, id, stored }: TabProps) {
  const answer = useAnswer<Counters>(stored && countersCall(database, id), POLL_MS, stored);
  if (!stored) return { answer, version: NO_VERSION };
  return { answer, version: answer.value && { text: stored.text, carried: carriedWith(stored, answer.value) } };
}

interface Props extends TabProps {
  /** The metadata of the revision. */
  head: JsonObject;
  onClose: () => void;
}

const collectionOf = (head: JsonObject) => metadata(head, "@collection") || "@empty";

/** Says whether a revision will keep the present version, so that the revert can be undone. */
function Outlook({ database, id, stored, head, carried }: Props & { stored: Stored; carried: Carried }) {
  const path = databasePath(database, "revisions", { id, pageSize: 1 });
  const newest = useAnswer<{ Results: JsonObject[] }>({ path, as: "exact" }, undefined, stored).value?.Results[0];
  const rules = useStoredDefinition<Rules>({ database, kind: "revisions" }).stored;
  if (!newest || !rules) return <p class="note warning">It is not known yet whether this can be undone.</p>;
  const [rule, ruleAfterwards] = [stored.head, head].map((version) => ruleFor(rules.Definition, collectionOf(version)));
  const isMoved = collectionOf(stored.head) !== collectionOf(head);
  const ageMs = Date.now() - +dateOf(metadata(stored.head, "@last-modified"));
  // A move to another collection is a deletion and a put, each of which may make a revision.
  const isKept = isMoved
    ? !rule?.PurgeOnDelete && keeps(rule, ageMs, 2) && keeps(ruleAfterwards, ageMs, 2)
    : keeps(rule, ageMs, 1);
  if (!isKept) {
    return (
      <p class="error">
        This cannot be undone: the rule for revisions does not keep the present version, its attachments or its
        counters.
      </p>
    );
  }
  // A version that is a revision already has the values that its counters had when it was saved.
  const saved = vectorOf(newest) === vectorOf(stored.head) ? carriedBy(newest).counters : carried.counters;
  const unsaved = [...carried.counters].filter(([name, value]) => saved.get(name) !== value).map(([name]) => name);
  return (
    <>
      <p>The present version is kept as a revision, with its attachments{unsaved.length ? "" : " and counters"}.</p>
      {unsaved.length > 0 && (
        <p class="error">No revision has the present value of these counters: {unsaved.join(", ")}.</p>
      )}
    </>
  );
}

export function RevertDialog(props: Props) {
  const { database, id, stored, head, onClose } = props;
  const { answer, versions } = useRevisions(database, [head]);
  const present = usePresentVersion(props);
  const reportedCounters = useRef<string[]>([]); // a busy counter never stands still

  /** Reads the counters again, because the change vector in the condition does not cover them. */
  async function send(label: string, call: Call, left: AbortSignal): Promise<Answer<unknown>> {
    if (!stored) return perform(label, call);
    const { value, error } = await ask<Counters>({ ...countersCall(database, id), isPartOfChange: true }, left);
    if (left.aborted) return { error: "Cancelled. Nothing was reverted." };
    if (!value) return { error };
    const shown = present.version!.carried.counters;
    const changed = [...carriedWith(stored, value).counters]
      .filter(([name, total]) => shown.get(name) !== total && !reportedCounters.current.includes(name))
      .map(([name]) => name);
    if (!changed.length) return perform(label, call);
    reportedCounters.current.push(...changed);
    return {
      error: `Nothing was reverted, because these counters have just changed: ${changed.join(", ")}. If you confirm again, their latest increments are lost.`,
    };
  }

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
  const movesCollection = stored && collectionOf(stored.head) !== collectionOf(head);
  const expires = metadata(head, "@expires");
  const hasExpired = +dateOf(expires) <= Date.now();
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
        send={isOfConflict ? undefined : send}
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
        {expires && (
          <p class="error">
            This revision {hasExpired ? "has expired" : "expires"} (@expires: {expires}). Where expiration is turned on,
            the document is deleted {hasExpired ? "soon after the revert" : "then"}, and no revision keeps its time
            series. To avoid that, copy the JSON without @expires instead.
          </p>
        )}
        {movesCollection && (
          <p class="error">
            The revision belongs to another collection, so the document is deleted first, with its time series.
          </p>
        )}
        {!stored && !isOfConflict && <p>Counters get the values of this revision.</p>}
        {!stored && <p>The time series of a deleted document do not come back.</p>}
        {stored && <Outlook {...props} stored={stored} carried={present.version.carried} />}
      </Form>
    </Dialog>
  );
}
