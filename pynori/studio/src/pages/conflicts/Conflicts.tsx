// The conflicts page: open conflicts, resolved ones, and the rules that resolve them.
import { useMemo, useRef, useState } from "preact/hooks";
import { counted } from "../../format";
import { chosenTab, documentLink, Empty, Heading, Moment, Pager, Pending, Tabs } from "../../parts/basics";
import { List } from "../../parts/List";
import { linkWith, linkWithin, paging, route } from "../../route";
import { databasePath, useAnswer } from "../../server";
import { may } from "../../session";
import { useUnsaved } from "../../unsaved";
import { RevisionList } from "../documents/Revisions";
import { LateMerge } from "./LateMerge";
import { Merge, type MergeDraft } from "./Merge";
import { Rules } from "./Rules";
import { versionsCall, versionsOf } from "./versions";

const VIEWS = ["Open", "Resolved", "Rules"];
const PAGE_SIZE = 100;
const POLL_MS = 3_000;

/** Lists the documents that are in conflict. It fetches one more than a page to learn whether a next page exists. */
function Open({ database }: { database: string }) {
  const path = databasePath(database, "replication/conflicts", { start: paging().start, pageSize: PAGE_SIZE + 1 });
  const answer = useAnswer<{ Results: { Id: string; ConflictsPerDocument: number; LastModified: string }[] }>(
    { path },
    POLL_MS,
  );
  const rows = answer.value?.Results;
  if (!rows) return <Pending answer={answer} />;
  return (
    <>
      <List
        label="Conflicts"
        rows={rows.slice(0, PAGE_SIZE)}
        columns={[
          { title: "Document", cell: ({ Id }) => <a href={linkWithin("databases/conflicts", { id: Id })}>{Id}</a> },
          { title: "Versions", kind: "number", cell: (conflict) => conflict.ConflictsPerDocument },
          { title: "Last modified", cell: (conflict) => <Moment utc={conflict.LastModified} /> },
        ]}
      >
        <Empty title="There are no conflicts">
          <p>One arises when two nodes change a document before either has the other's change.</p>
        </Empty>
      </List>
      {rows.length > 1 && may("admin") && (
        <p class="quiet">
          A <a href={linkWith({ view: "Rules" })}>rule</a> resolves all of them at once, and those to come.
        </p>
      )}
      <Pager size={PAGE_SIZE} hasMore={rows.length > PAGE_SIZE} />
    </>
  );
}

/** Polls the conflicting versions of one document, and shows the editor that merges them. */
function Conflict({ database, id }: { database: string; id: string }) {
  const answer = useAnswer<string>(versionsCall(database, id), POLL_MS);
  const last = useRef<string | undefined>(undefined); // a poll that fails must not close the editor
  const response = answer.value ?? last.current;
  last.current = response;
  const versions = useMemo(() => versionsOf(response ?? "{}"), [response]);
  const [draft, setDraft] = useState<MergeDraft>();
  useUnsaved(Boolean(draft));
  function content() {
    if (!response) return <Pending answer={answer} />;
    if (versions.length)
      return <Merge database={database} id={id} versions={versions} draft={draft} onDraft={setDraft} />;
    if (draft) return <LateMerge database={database} id={id} draft={draft} onDraft={setDraft} />;
    return (
      <Empty title="This document is not in conflict">
        <p>
          <a href={documentLink(id)}>Open it</a>
        </p>
      </Empty>
    );
  }
  return (
    <>
      <Heading title={id} note={versions.length ? `${counted(versions.length, "version")} in conflict` : ""} />
      {content()}
    </>
  );
}

export function Conflicts({ database }: { database: string }) {
  const { id } = route.value.given;
  const view = chosenTab(VIEWS);
  if (id) return <Conflict key={id} database={database} id={id} />;
  return (
    <>
      <Heading title="Conflicts" />
      <Tabs names={VIEWS} />
      {view === "Open" ? (
        <Open database={database} />
      ) : view === "Rules" ? (
        <Rules database={database} />
      ) : (
        <RevisionList
          database={database}
          kind="resolved"
          empty="A resolved conflict is listed here, with its versions as revisions."
        />
      )}
    </>
  );
}
