// What every editor shows when someone else has changed or deleted what the user is editing.
import { Diff } from "./Diff";

interface Props {
  /** What is edited, as in "document". */
  noun: string;
  /** The text of what is stored now. It is absent after a deletion. */
  stored?: string;
  mine: string;
  /** Is absent if the two cannot be merged. `clashes` are the paths that both have changed. */
  merge?: { clashes: string[]; apply: () => void };
  /** Makes the user's version a draft of what is stored now, so that saving it replaces that. */
  onKeep: () => void;
  onDiscard: () => void;
}

export function Clash({ noun, stored, mine, merge, onKeep, onDiscard }: Props) {
  return (
    <section class="stack clash" aria-label="Concurrent change">
      <div class="bar">
        <strong class="grow">
          Someone else has {stored === undefined ? "deleted" : "changed"} this {noun}.
        </strong>
        {merge && (
          <button type="button" class="primary" onClick={merge.apply}>
            Merge both changes
          </button>
        )}
        <button type="button" onClick={onKeep}>
          Keep mine
        </button>
        <button type="button" onClick={onDiscard}>
          Discard mine
        </button>
      </div>
      {merge?.clashes.length ? (
        <p>You both changed {merge.clashes.join(", ")}. A merge keeps your value there.</p>
      ) : null}
      {stored !== undefined && <Diff before={stored} after={mine} titles={["Stored now", "Your version"]} />}
    </section>
  );
}
