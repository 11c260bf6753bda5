// The page of one task: its state and actions and, for ETL and CDC, its failed documents and its verification.
import { WithCommands } from "../../parts/Backquoted";
import { Empty, Heading, Pending } from "../../parts/basics";
import { Facts } from "../../parts/display";
import { linkWithin, route, useLeave } from "../../route";
import { may } from "../../session";
import { FailedDocuments } from "./FailedDocuments";
import { isPipeline, KINDS } from "./kinds";
import { errorOf, isAddressed, Lag, LastSuccess, State, targetOf, useTasks, type WatchedTask } from "./status";
import { TaskButtons } from "./TaskButtons";
import { Verification } from "./Verification";

const VERIFIABLE = ["RavenEtl", "SqlEtl", "CdcSink"];
const TARGET_TITLES: Record<string, string> = { Subscription: "Query", CdcSink: "Source" };

function nodeOf({ ResponsibleNode, MentorNode, PinToMentorNode }: WatchedTask): string {
  const node = ResponsibleNode.NodeTag ?? "none";
  if (!MentorNode) return node;
  return `${node} (${PinToMentorNode ? "pinned to" : "prefers"} ${MentorNode})`;
}

function Details({ database, task }: { database: string; task: WatchedTask }) {
  const leave = useLeave();
  const { TaskType: type } = task;
  const error = errorOf(task);
  const target = targetOf(task);
  return (
    <>
      <Heading title={task.TaskName} note={KINDS[type]?.title ?? type}>
        <TaskButtons database={database} task={task} onDeleted={() => leave(linkWithin("databases/tasks"))} />
      </Heading>
      <Facts
        facts={{
          State: <State task={task} />,
          Node: nodeOf(task),
          [type === "Backup" ? "Run" : "Lag"]: <Lag task={task} />,
          "Last success": <LastSuccess task={task} />,
          ...(!error && { "Last error": "none" }),
        }}
      />
      {target && (
        <p>
          <span class="quiet">{TARGET_TITLES[type] ?? "Target"}:</span> <code>{target}</code>
        </p>
      )}
      {error && (
        <section class="error wrapping" aria-label="Last error">
          <strong>Last error:</strong> <WithCommands text={error} />
        </section>
      )}
      {isPipeline(type) && <FailedDocuments database={database} task={task} />}
      {VERIFIABLE.includes(type) && may("admin") && <Verification database={database} task={task} />}
    </>
  );
}

export function TaskDetails({ database }: { database: string }) {
  const { given } = route.value;
  const answer = useTasks(database);
  const task = answer.value?.find((task) => isAddressed(task, given));
  if (task) return <Details key={given.id} database={database} task={task} />;
  return (
    <>
      <Heading title="Task" />
      {answer.value ? (
        <Empty title="This task no longer exists">
          <p>
            <a href={linkWithin("databases/tasks")}>Show the tasks</a>
          </p>
        </Empty>
      ) : (
        <Pending answer={answer} />
      )}
    </>
  );
}
