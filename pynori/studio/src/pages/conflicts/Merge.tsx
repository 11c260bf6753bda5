// The versions of one document side by side, and the merge that will replace them.
import { useMemo } from "preact/hooks";
import { isSame } from "../../definitions";
import { jsonProblem, pretty } from "../../jsonText";
import { Action } from "../../parts/Action";
import { Moment, Vector } from "../../parts/basics";
import { Diff } from "../../parts/Diff";
import { Form } from "../../parts/Form";
import { Editor } from "../../parts/heavy";
import { List } from "../../parts/List";
import { linkWithin, useLeave } from "../../route";
import { databasePath } from "../../server";
import { may } from "../../session";
import { confirmDiscarding } from "../../unsaved";
import { mergeVersions, requireJsonObject } from "../documents/stored";
import { type Difference, differences, valueAt, withValue } from "./choices";
import { type Version, writerOf } from "./versions";

const [CHOICES_MAX, CHOICES_TEXT_LENGTH_MAX, VALUE_LENGTH_MAX] = [40, 200_000, 80];

/** Shows, for each field that differs, a button per version that puts that version's value into the merged text. */
function Choices({
  versions,
  text,
  onChange,
}: {
  versions: Version[];
  text: string;
  onChange: (text: string) => void;
}) {
  const kept = versions.filter((version) => version.text);
  const rows = useMemo(() => differences(kept.map((version) => version.text)).slice(0, CHOICES_MAX), [versions]);
  if (!rows.length || text.length > CHOICES_TEXT_LENGTH_MAX) return null;
  const isValid = !jsonProblem(text);
  function choice({ path, values }: Difference, index: number) {
    const [value, present] = [values[index], isValid ? valueAt(text, path) : undefined];
    const shown = value?.replace(/\n\s*/g, " ") ?? "no such field";
    return (
      <button
        type="button"
        class="choice"
        disabled={!isValid}
        aria-pressed={isValid && (value && pretty(value)) === (present && pretty(present))}
        onClick={() => onChange(withValue(text, path, value))}
      >
        {shown.length > VALUE_LENGTH_MAX ? `${shown.slice(0, VALUE_LENGTH_MAX)}…` : shown}
      </button>
    );
  }
  return (
    <List
      label="Fields that differ"
      rows={rows}
      columns={[
        { title: "Field", cell: (difference) => difference.path.join(".") },
        ...kept.map((version, index) => ({
          title: `Take from version ${versions.indexOf(version) + 1}`,
          kind: "wrap" as const,
          cell: (difference: Difference) => choice(difference, index),
        })),
      ]}
    />
  );
}

/** A merge that the user has edited, and the versions that were in conflict when that began. */
export interface MergeDraft {
  text: string;
  from: Version[];
}

interface Props {
  database: string;
  id: string;
  versions: Version[];
  draft?: MergeDraft;
  onDraft: (draft: MergeDraft) => void;
}

const OUTDATED = "Nothing was changed, because the versions of the document have changed. Compare them again.";

/** Compares the versions, and lets the user edit and save a proposed merge or delete the document. */
export function Merge({ database, id, versions, draft, onDraft }: Props) {
  const leave = useLeave();
  const proposal = useMemo(
    () =>
      mergeVersions(
        versions
          .toSorted((one, other) => other.modified.localeCompare(one.modified))
          .flatMap((version) => version.text ?? []),
      ),
    [versions],
  );
  const text = draft?.text ?? proposal.text;
  const seen = draft?.from ?? versions;
  const vectorsOf = (some: Version[]) => some.map((version) => version.vector).toSorted();
  const setText = (changed: string) => onDraft({ text: changed, from: seen });
  function replaceText(changed: string) {
    const isOwnWork = text !== proposal.text && !versions.some((version) => version.text === text);
    if (!isOwnWork || confirmDiscarding()) setText(changed);
  }
  const path = databasePath(database, "replication/conflicts", { docId: id, changeVector: vectorsOf(seen) });
  const close = () => leave(linkWithin("databases/conflicts"));
  const title = (index: number) => `Version ${index + 1}${versions[index].text ? "" : " (deleted)"}`;
  const writer = (version: Version) => writerOf(version, versions);
  return (
    <>
      <div class="columns">
        {versions.map((version, index) => (
          <div class="bar note">
            <strong>{title(index)}</strong>
            <Vector text={version.vector} />
            <span class="quiet grow">
              {writer(version) && `on node ${writer(version)}, `}
              <Moment utc={version.modified} />
            </span>
            {version.text && may("write") && (
              <button type="button" onClick={() => replaceText(version.text!)}>
                Use version {index + 1}
              </button>
            )}
          </div>
        ))}
      </div>
      {versions.slice(1).map((version, index) => (
        <div class="sample">
          <Diff before={versions[0].text ?? ""} after={version.text ?? ""} titles={[title(0), title(index + 1)]} />
        </div>
      ))}
      {may("write") && (
        <>
          <div class="bar">
            <h2 class="grow">Proposed merge</h2>
            <Action
              label="Delete the document"
              kind="danger"
              title={`Delete all versions of ${id}?`}
              call={{ method: "DELETE", path }}
              ifOutdated={OUTDATED}
              done="The document was deleted."
              onDone={close}
            />
          </div>
          <Form
            label="Resolve and save"
            call={() => ({ method: "PUT", path, body: requireJsonObject(text) })}
            done="The conflict is resolved."
            ifOutdated={OUTDATED}
            onDone={close}
          >
            {!isSame(vectorsOf(seen), vectorsOf(versions)) && (
              <div class="bar error" role="alert">
                <span class="grow">The versions have changed since you began. Compare them with your merge again.</span>
                <button type="button" onClick={() => onDraft({ text, from: versions })}>
                  Keep my merge
                </button>
              </div>
            )}
            <p>
              {versions.every((version) => version.text)
                ? "It has the fields of all versions."
                : "Saving it keeps the document, although one node has deleted it."}
              {proposal.clashes.length > 0 && (
                <>
                  {" "}
                  They differ in <mark>{proposal.clashes.join(", ")}</mark>, where it takes the latest value, or the
                  items of all arrays.
                </>
              )}
            </p>
            <p class="quiet">
              You decide only the JSON.{" "}
              {versions.every((version) => version.text)
                ? "Counters and time series are merged, and of two attachments with one name the later one is kept."
                : "The attachments, counters and time series that were deleted with the document do not come back."}
            </p>
            <div class="columns links">
              <Editor label="Merged document" language="json" value={text} onChange={setText} />
              <Choices versions={versions} text={text} onChange={setText} />
            </div>
          </Form>
        </>
      )}
    </>
  );
}
