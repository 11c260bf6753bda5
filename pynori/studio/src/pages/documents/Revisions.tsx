// Shows, compares and restores a document's revisions, and lists the deleted documents that have revisions.
import { useState } from "preact/hooks";
import { type JsonObject, metadata } from "../../json";
import { Action } from "../../parts/Action";
import { chosenTab, Empty, Heading, Moment, Pager, Pending, Tabs, Vector } from "../../parts/basics";
import { Diff } from "../../parts/Diff";
import { Editor } from "../../parts/heavy";
import { List } from "../../parts/List";
import { linkWith, linkWithin, paging, route } from "../../route";
import { databasePath, useAnswer } from "../../server";
import { may } from "../../session";
import { carriedLines } from "./carried";
import type { TabProps } from "./Document";
import {
  isDeletion,
  NO_VERSION,
  RevertDialog,
  usePresentVersion,
  useRevisions,
  type Version,
  vectorOf,
} from "./Revert";

const PAGE_SIZE = 50;
const COMPARISONS = ["Its changes", "Compared with now", "Whole revision"];

const comparedText = ({ text, carried }: Version) => text + carriedLines(carried);

/**
 * Shows a revision compared with the one before it, compared with the present document, or whole. `head` and `earlier`
 * hold only the metadata of the two revisions.
 */
function Comparison({ head, earlier, ...props }: TabProps & { head: JsonObject; earlier?: JsonObject }) {
  const { answer, versions } = useRevisions(props.database, earlier ? [head, earlier] : [head]);
  const present = usePresentVersion(props);
  const way = chosenTab(COMPARISONS, "compare");
  function content() {
    if (!versions) return <Pending answer={answer} />;
    const [text, before] = [versions[0], versions[1] ?? NO_VERSION].map(comparedText);
    if (way === "Its changes")
      return <Diff before={before} after={text} titles={["The revision before", "This revision"]} />;
    if (way === "Whole revision") {
      const carried = carriedLines(versions[0].carried).trim();
      return (
        <>
          <Editor label="Revision" language="json" value={versions[0].text} />
          {carried && <pre class="note">{carried}</pre>}
        </>
      );
    }
    if (!present.version) return <Pending answer={present.answer} />;
    return <Diff before={text} after={comparedText(present.version)} titles={["This revision", "The document now"]} />;
  }
  return (
    <div class="stack">
      <Tabs names={COMPARISONS} argument="compare" label="Comparison" keepsPage />
      {content()}
    </div>
  );
}

/** Lists the revisions of a document beside a comparison of the chosen one. */
export function Revisions(props: TabProps) {
  const { database, id, stored } = props;
  const path = databasePath(database, "revisions", {
    id,
    start: paging().start,
    pageSize: PAGE_SIZE + 1,
    metadataOnly: true,
  });
  const answer = useAnswer<{ Results: JsonObject[] }>({ path }, undefined, stored);
  const [reverted, setReverted] = useState<JsonObject>();
  const heads = answer.value?.Results;
  if (!heads) return <Pending answer={answer} />;
  const index = Math.max(
    0,
    heads.findIndex((head) => vectorOf(head) === route.value.given.revision),
  );
  const keep = stored && (
    <div>
      <Action
        label="Keep a revision now"
        done="The present version is kept as a revision."
        needs="write"
        call={{
          path: databasePath(database, "bulk_docs"),
          body: { Commands: [{ Type: "ForceRevisionCreation", Id: id }] },
        }}
      />
    </div>
  );
  const revert = (head: JsonObject) =>
    isDeletion(head) ? (
      <span class="badge warning">deleted</span>
    ) : stored && vectorOf(head) === vectorOf(stored.head) ? (
      <span class="badge plain">current</span>
    ) : (
      may("write") && (
        <button type="button" onClick={() => setReverted(head)}>
          Revert
        </button>
      )
    );
  if (!heads.length) {
    const settings = may("admin") ? (
      <a href={linkWithin("databases/settings", { view: "Revisions" })}>settings of the database</a>
    ) : (
      "settings of the database"
    );
    return (
      <Empty title="This document has no revisions">
        <p>The {settings} switch revisions on for a collection.</p>
        {keep}
      </Empty>
    );
  }
  return (
    <div class="beside">
      <div class="stack">
        <List
          label="Revisions"
          rows={heads.slice(0, PAGE_SIZE)}
          keyOf={vectorOf}
          columns={[
            {
              title: "Saved",
              cell: (head) => (
                <a href={linkWith({ revision: vectorOf(head) })} aria-current={head === heads[index]}>
                  <Moment utc={metadata(head, "@last-modified")} />
                </a>
              ),
            },
            { title: "Version", cell: (head) => <Vector text={vectorOf(head)} /> },
            { title: "Action", kind: "actions", cell: revert },
          ]}
        />
        <Pager size={PAGE_SIZE} hasMore={heads.length > PAGE_SIZE} />
        {keep}
      </div>
      <Comparison {...props} head={heads[index]} earlier={heads[index + 1]} />
      {reverted && <RevertDialog {...props} head={reverted} onClose={() => setReverted(undefined)} />}
    </div>
  );
}

/** Lists the revisions of deleted documents ("bin") or of resolved conflicts ("resolved"), of the whole database. */
export function RevisionList({ database, kind, empty }: { database: string; kind: "bin" | "resolved"; empty: string }) {
  const path = databasePath(database, `revisions/${kind}`, {
    start: paging().start,
    pageSize: PAGE_SIZE + 1,
    metadataOnly: true,
  });
  const answer = useAnswer<{ Results: JsonObject[] }>({ path });
  const heads = answer.value?.Results;
  if (!heads) return <Pending answer={answer} />;
  const opener = (id: string) => <a href={linkWithin("databases/edit", { id, view: "Revisions" })}>{id}</a>;
  return (
    <>
      <List
        label="Documents"
        rows={heads.slice(0, PAGE_SIZE)}
        columns={[
          { title: "Document", cell: (head) => opener(metadata(head, "@id")) },
          {
            title: kind === "bin" ? "Deleted" : "Resolved",
            cell: (head) => <Moment utc={metadata(head, "@last-modified")} />,
          },
          { title: "Version", cell: (head) => <Vector text={vectorOf(head)} /> },
        ]}
      >
        <Empty title="There are none">
          <p>{empty}</p>
        </Empty>
      </List>
      <Pager size={PAGE_SIZE} hasMore={heads.length > PAGE_SIZE} />
    </>
  );
}

export const Deleted = ({ database }: { database: string }) => (
  <>
    <Heading title="Deleted documents" note="Open one to revert it to a revision" />
    <RevisionList database={database} kind="bin" empty="A deleted document is listed here if it has revisions." />
  </>
);
