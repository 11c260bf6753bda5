// The editors of external replication and of subscriptions.
import { queryOf } from "../../format";
import { formatOptionalTimespan, parseTimespan } from "../../formValues";
import type { Json } from "../../json";
import { Empty, useFirstCollection } from "../../parts/basics";
import { useDefinitionDraft } from "../../parts/definitionDraft";
import { Loaded } from "../../parts/display";
import { Field } from "../../parts/Field";
import { Editor } from "../../parts/heavy";
import { JsonView } from "../../parts/JsonView";
import { useTest } from "../../parts/Test";
import { type Call, databasePath, post } from "../../server";
import { type Common, type EditorProps, taskOptions } from "./kinds";
import { TaskFrame } from "./TaskFrame";

const TEST_DOCUMENTS = 5;
const PRESENT_POSITIONS = [
  ["", "from where it is, if the query is the same"],
  ["DoNotChange", "from where it is, also with a new query"],
] as const;

interface Replication extends Common {
  DelayReplicationFor?: string | null;
}

export function ReplicationEditor(props: EditorProps) {
  const editing = useDefinitionDraft<Replication, Common & { DelayReplicationFor: string }>({
    ...taskOptions(props),
    toDraft: (task) => ({ Name: "", ...task, DelayReplicationFor: formatOptionalTimespan(task?.DelayReplicationFor) }),
    toDefinition: (draft) => ({ ...draft, DelayReplicationFor: parseTimespan("The delay", draft.DelayReplicationFor) }),
    call: (task, stored) =>
      post(databasePath(props.database, "admin/tasks/external-replication"), {
        Watcher: { ...task, TaskId: stored?.TaskId },
      }),
  });
  const { draft, change } = editing;
  return (
    <TaskFrame {...props} editing={editing}>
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

interface Subscription extends Common {
  Query: string;
  IncludeDeletions?: boolean;
}

type StoredSubscription = Omit<Subscription, "Name"> & { SubscriptionId: number; SubscriptionName: string };

/** `ChangeVector` says where the subscription goes on. It belongs to the request, and is not stored. */
type SubscriptionDraft = Subscription & { ChangeVector: string };

function subscriptionCall(database: string, subscription: Subscription, ChangeVector: string, Id?: number): Call {
  const MentorNode = subscription.MentorNode ?? ""; // in an update, null would keep the preferred node
  const body = { ...subscription, MentorNode, ChangeVector };
  if (!Id) return { method: "PUT", path: databasePath(database, "subscriptions"), body };
  return { ...post(databasePath(database, "subscriptions/update"), { ...body, Id }), acceptedStatus: 304 };
}

export function SubscriptionEditor(props: EditorProps) {
  const collection = useFirstCollection();
  const editing = useDefinitionDraft<Subscription, SubscriptionDraft, StoredSubscription>({
    ...taskOptions(props),
    partOf: ({ SubscriptionId: _, SubscriptionName, ...settings }) => ({ Name: SubscriptionName, ...settings }),
    toDraft: (subscription) => ({
      Name: "",
      Query: queryOf(collection),
      ...subscription,
      ChangeVector: subscription ? "" : "BeginningOfTime",
    }),
    toDefinition: ({ ChangeVector: _, ...subscription }) => ({ ...subscription, Name: subscription.Name.trim() }),
    carryOver: (merged, { ChangeVector }) => ({ ...merged, ChangeVector }),
    call: (subscription, stored, draft) =>
      subscriptionCall(props.database, subscription, draft.ChangeVector, stored?.SubscriptionId),
  });
  const { change, opened } = editing;
  const { Query, ChangeVector, IncludeDeletions } = editing.draft;
  const test = useTest<{ Results: Json[] }>("Test", () => ({
    ...post(databasePath(props.database, "subscriptions/try", { pageSize: TEST_DOCUMENTS }), { Query }),
    as: "exact",
  }));
  return (
    <>
      <TaskFrame {...props} editing={editing} buttons={test.button}>
        <div class="field">
          <strong>Query</strong>
          <Editor label="Query" language="rql" lines={4} value={Query} onChange={(text) => change({ Query: text })} />
        </div>
        <Field
          label="Send documents"
          value={ChangeVector}
          onChange={(value) => change({ ChangeVector: value })}
          options={[
            ...(opened ? PRESENT_POSITIONS : []),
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
        <Loaded key={test.runCount} answer={test.answer}>
          {({ Results: results }) =>
            results.length ? <JsonView value={results} /> : <Empty title="No document matches the query" />
          }
        </Loaded>
      )}
    </>
  );
}
