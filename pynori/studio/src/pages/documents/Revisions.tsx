// Shows, compares and restores a document's revisions, and lists the deleted documents that have revisions.
import { useMemo } from "preact/hooks";
import { dateOf } from "../../format";
import { type JsonObject, metadata } from "../../json";
import { Action } from "../../parts/Action";
import { chosenTab, Empty, Heading, Moment, Pager, Pending, Tabs, Vector } from "../../parts/basics";
import { Diff } from "../../parts/Diff";
import { Editor } from "../../parts/heavy";
import { List } from "../../parts/List";
import { go, linkWith, linkWithin, paging, route } from "../../route";
import { databasePath, useAnswer } from "../../server";
import { may } from "../../session";
import type { TabProps } from "./Document";
import { editable, resultsOf } from "./stored";

const PAGE_SIZE = 50;
const COMPARISONS = ["Its changes", "Compared with now", "Whole revision"];

const vectorOf = (head: JsonObject) => metadata(head, "@change-vector");
const isDeletion = (head: JsonObject) => metadata(head, "@flags").includes("DeleteRevision");

/**
 * Shows a revision compared with the one before it, compared with the present document, or whole. `head` and `earlier`
 * hold only the metadata of the two revisions.
 */
function Comparison({ database, stored, head, earlier }: TabProps & { head: JsonObject; earlier?: JsonObject }) {
  const heads = [head, earlier].filter((revision) => revision !== undefined);
  const answer = useAnswer<string>({
    path: databasePath(database, "revisions", { changeVector: heads.map(vectorOf) }),
    as: "text",
  });
  const [text, before = ""] = useMemo(
    () =>
      resultsOf(answer.value ?? "{}").map((result, index) =>
        result === "null" || isDeletion(heads[index]) ? "" : editable(result),
      ),
    [answer.value],
  );
  const way = chosenTab(COMPARISONS, "compare");
  return (
    <div class="stack">
      <Tabs names={COMPARISONS} argument="compare" label="Comparison" keepsPage />
      {!answer.value ? (
        <Pending answer={answer} />
      ) : way === COMPARISONS[0] ? (
        <Diff before={before} after={text} titles={["The revision before", "This revision"]} />
      ) : way === COMPARISONS[1] ? (
        <Diff before={text} after={stored?.text ?? ""} titles={["This revision", "The document now"]} />
      ) : (
        <Editor label="Revision" language="json" value={text} />
      )}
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
      <Action
        label="Revert"
        needs="write"
        title={`Revert ${id} to its revision of ${dateOf(metadata(head, "@last-modified")).toLocaleString()}?`}
        call={{
          path: databasePath(database, "revisions/revert/docs"),
          body: { IdToChangeVector: { [id]: vectorOf(head) } },
        }}
        onDone={() => go(linkWithin("databases/edit", { id }))}
        done="The document is reverted."
      >
        <p>The content of this revision replaces that of the document.</p>
      </Action>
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
