// The documents in conflict, and for one of them its versions side by side with a proposed merge.
import { useMemo, useRef, useState } from "preact/hooks";
import { counted } from "../../format";
import { Action, Form } from "../../parts/actions";
import { Empty, Heading, Moment, Pager, Pending, Tabs, Vector, chosenTab, documentLink } from "../../parts/basics";
import { Diff } from "../../parts/Diff";
import { Editor } from "../../parts/heavy";
import { List } from "../../parts/List";
import { go, linkWithin, paging, route } from "../../route";
import { databasePath, useAnswer } from "../../server";
import { may } from "../../session";
import { RevisionList } from "../documents/Revisions";
import { checked, merged } from "../documents/stored";
import { Rules } from "./Rules";
import { type Version, versionsCall, versionsOf } from "./versions";

const VIEWS = ["Open", "Resolved", "Rules"];
const PAGE_SIZE = 100;
const POLL_MS = 3_000;

function Open({ database }: { database: string }) {
  const path = databasePath(database, "replication/conflicts", { start: paging().start, pageSize: PAGE_SIZE + 1 });
  const answer = useAnswer<{ Results: { Id: string; ConflictsPerDocument: number; LastModified: string }[] }>({ path }, POLL_MS);
  const rows = answer.value?.Results;
  if (!rows) return <Pending answer={answer} />;
  return (
    <>
      <List
        label="Conflicts" rows={rows.slice(0, PAGE_SIZE)}
        columns={[
          { title: "Document", cell: ({ Id }) => <a href={linkWithin("databases/conflicts", { id: Id })}>{Id}</a> },
          { title: "Versions", kind: "number", cell: (each) => each.ConflictsPerDocument },
          { title: "Last modified", cell: (each) => <Moment utc={each.LastModified} /> },
        ]}
      >
        <Empty title="There are no conflicts"><p>One arises when two nodes change a document before either has the other's change.</p></Empty>
      </List>
      <Pager size={PAGE_SIZE} hasMore={rows.length > PAGE_SIZE} />
    </>
  );
}

function Merge({ database, id, versions }: { database: string; id: string; versions: Version[] }) {
  const proposal = useMemo(() => merged(versions.toSorted((one, other) => other.modified.localeCompare(one.modified)).flatMap((each) => each.text ?? [])), []);
  const [text, setText] = useState(proposal.text);
  const path = databasePath(database, "docs", { id });
  const leave = () => go(linkWithin("databases/conflicts"));
  const title = (index: number) => `Version ${index + 1}${versions[index].text ? "" : " (deleted)"}`;
  const deletion = (
    <Action label="Delete the document" kind="danger" title={`Delete all versions of ${id}?`} call={{ method: "DELETE", path }} onDone={leave} />
  );
  return (
    <>
      <div class="columns">
        {versions.map((each, index) => (
          <div class="bar note">
            <strong>{title(index)}</strong><Vector text={each.vector} /><span class="quiet grow"><Moment utc={each.modified} /></span>
            {each.text && may("write") && <button type="button" onClick={() => setText(each.text!)}>Use version {index + 1}</button>}
          </div>
        ))}
      </div>
      {versions.slice(1).map((each, index) => (
        <div class="sample"><Diff before={versions[0].text ?? ""} after={each.text ?? ""} titles={[title(0), title(index + 1)]} /></div>
      ))}
      {may("write") && (
        <>
          <div class="bar"><h2 class="grow">Proposed merge</h2>{deletion}</div>
          <Form label="Resolve and save" call={() => ({ method: "PUT", path, body: checked(text) })} done="The conflict is resolved." onDone={leave}>
            <p>
              It has the fields of all versions.
              {proposal.clashes.length > 0 && (
                <> They differ in <mark>{proposal.clashes.join(", ")}</mark>, where it takes the latest value, or the items of all arrays.</>
              )}
            </p>
            <Editor label="Merged document" language="json" value={text} onChange={setText} />
          </Form>
        </>
      )}
    </>
  );
}

function Conflict({ database, id }: { database: string; id: string }) {
  const answer = useAnswer<string>(versionsCall(database, id), POLL_MS);
  const last = useRef<string>(); // a poll that fails must not close the editor
  const response = (last.current = answer.value ?? last.current);
  const versions = useMemo(() => versionsOf(response ?? "{}"), [response]);
  return (
    <>
      <Heading title={id} note={versions.length ? `${counted(versions.length, "version")} in conflict` : ""} />
      {!response ? <Pending answer={answer} />
        : versions.length ? <Merge key={versions.map((each) => each.vector).join()} database={database} id={id} versions={versions} />
        : <Empty title="This document is not in conflict"><p><a href={documentLink(id)}>Open it</a></p></Empty>}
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
      {view === "Open" ? <Open database={database} /> : view === "Rules" ? <Rules database={database} />
        : <RevisionList database={database} kind="resolved" empty="A resolved conflict is listed here, with its versions as revisions." />}
    </>
  );
}
