// The editors of external replication and of subscriptions.
import { queryOf } from "../../format";
import { formatTimespan, parseTimespan } from "../../formValues";
import type { Json } from "../../json";
import { Empty, useFirstCollection } from "../../parts/basics";
import { Loaded } from "../../parts/display";
import { useDraft } from "../../parts/draft";
import { Field } from "../../parts/Field";
import { Editor } from "../../parts/heavy";
import { JsonView } from "../../parts/JsonView";
import { useTest } from "../../parts/Test";
import { databasePath, post } from "../../server";
import type { Common, EditorProps } from "./kinds";
import { TaskFrame } from "./TaskFrame";

const TEST_DOCUMENTS = 5;

export function ReplicationEditor({ stored, ...props }: EditorProps<Common & { DelayReplicationFor?: string }>) {
  const [draft, change] = useDraft({
    Name: "",
    ...stored,
    DelayReplicationFor: formatTimespan(stored?.DelayReplicationFor),
  });
  const call = () =>
    post(databasePath(props.database, "admin/tasks/external-replication"), {
      Watcher: { ...draft, DelayReplicationFor: parseTimespan("The delay", draft.DelayReplicationFor) },
    });
  return (
    <TaskFrame {...props} draft={draft} change={change} call={call}>
      <Field
        label="Delay"
        placeholder="none"
        value={draft.DelayReplicationFor}
        onChange={(value) => change({ DelayReplicationFor: value })}
        hint="Such as 6h. A delayed replica gives time to notice a mistake."
      />
    </TaskFrame>
  );
}

export function SubscriptionEditor({
  stored,
  ...props
}: EditorProps<
  Common & { Query: string; Disabled?: boolean; IncludeDeletions?: boolean; ArchivedDataProcessingBehavior?: string }
>) {
  const collection = useFirstCollection();
  const [draft, change] = useDraft({
    Name: "",
    Query: queryOf(collection),
    ...stored,
    ChangeVector: stored ? "DoNotChange" : "BeginningOfTime",
  });
  const {
    TaskId: Id,
    Name,
    Query,
    ChangeVector,
    MentorNode,
    PinToMentorNode,
    Disabled,
    IncludeDeletions,
    ArchivedDataProcessingBehavior,
  } = draft;
  // In an update, null would keep the preferred node.
  const body = {
    Name: Name.trim() || null,
    Query,
    ChangeVector,
    MentorNode: MentorNode ?? "",
    PinToMentorNode: Boolean(PinToMentorNode),
    Disabled: Boolean(Disabled),
    IncludeDeletions: Boolean(IncludeDeletions),
    ArchivedDataProcessingBehavior: ArchivedDataProcessingBehavior ?? null,
  };
  const call = () =>
    Id
      ? { ...post(databasePath(props.database, "subscriptions/update"), { ...body, Id }), acceptedStatus: 304 }
      : { method: "PUT", path: databasePath(props.database, "subscriptions"), body };
  const test = useTest<{ Results: Json[] }>("Test", () => ({
    ...post(databasePath(props.database, "subscriptions/try", { pageSize: TEST_DOCUMENTS }), { Query }),
    as: "exact",
  }));
  return (
    <>
      <TaskFrame {...props} draft={draft} change={change} call={call} buttons={test.button}>
        <div class="field">
          <strong>Query</strong>
          <Editor label="Query" language="rql" lines={4} value={Query} onChange={(text) => change({ Query: text })} />
        </div>
        <Field
          label="Send documents"
          value={ChangeVector}
          onChange={(value) => change({ ChangeVector: value })}
          options={[
            ...(stored ? [["DoNotChange", "from where it is"] as const] : []),
            ["BeginningOfTime", "from the beginning"],
            ["LastDocument", "that change from now on"],
          ]}
        />
        <Field
          label="Send deletions too"
          type="checkbox"
          value={IncludeDeletions ? "true" : ""}
          onChange={(value) => change({ IncludeDeletions: Boolean(value) })}
        />
      </TaskFrame>
      {test.answer && (
        <Loaded answer={test.answer}>
          {({ Results: results }) =>
            results.length ? <JsonView value={results} /> : <Empty title="No document matches the query" />
          }
        </Loaded>
      )}
    </>
  );
}
