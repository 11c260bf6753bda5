// The tasks of a database with what their nodes report, and the parts that show a task's state and lag.
import { counted, size } from "../../format";
import { Ago, Badge, seconds } from "../../parts/display";
import { useSteady } from "../../parts/steady";
import { type Arguments, linkWithin } from "../../route";
import { type Answer, databasePath, POLL_MS, useAnswer } from "../../server";
import type { Instance, TaskStatus } from "../cluster/topology";
import type { Task } from "./kinds";

/** A task with the statuses from its responsible node: one for each script of an ETL task, and none for a backup. */
export type WatchedTask = Task & {
  statuses: TaskStatus[];
  nodeError?: string;
  Configuration?: { FirstTaskId?: number };
};

/** Polls the tasks of a database and their statuses. This works on any node. */
export function useTasks(database: string): Answer<WatchedTask[]> {
  const answer = useSteady(useAnswer<{ OngoingTasks: Task[] }>({ path: databasePath(database, "tasks") }, POLL_MS));
  const instances = useAnswer<{ Nodes: Instance[] }>({ path: databasePath(database, "instances") }, POLL_MS).value
    ?.Nodes;
  function withStatuses(task: Task): WatchedTask {
    const instance = instances?.find(({ Tag }) => Tag === task.ResponsibleNode.NodeTag);
    return {
      ...task,
      nodeError: instance?.Error ?? undefined,
      statuses: instance?.Tasks?.filter((status) => status.TaskId === task.TaskId) ?? [],
    };
  }
  return { ...answer, value: answer.value?.OngoingTasks.map(withStatuses) };
}

/** Returns the id that stays when a task is saved. An ETL task gets a new `TaskId` each time. */
const lastingId = (task: WatchedTask) => String(task.Configuration?.FirstTaskId ?? task.TaskId);

/** Subscriptions are numbered apart from the other tasks, so their addresses name their type. */
const addressedType = (task: Task) => (task.TaskType === "Subscription" ? task.TaskType : undefined);

export const taskLink = (task: WatchedTask) =>
  linkWithin("databases/tasks/details", { type: addressedType(task), id: lastingId(task) });

/** Tells whether the arguments of an address name a task. Some alerts know only its present id. */
export const isAddressed = (task: WatchedTask, { type, id }: Arguments) =>
  type === addressedType(task) && (id === lastingId(task) || id === String(task.TaskId));

export const errorOf = (task: WatchedTask) =>
  task.statuses.find((status) => status.Failure)?.Failure ?? task.Error ?? task.nodeError;

export const failedCount = (task: WatchedTask) => task.statuses.reduce((sum, status) => sum + (status.Failed ?? 0), 0);

/** Returns what a task reads from or writes to. */
export function targetOf(task: Task): string | undefined {
  if (task.DestinationUrl) return `${task.DestinationDatabase} at ${task.DestinationUrl}`;
  const folders = Object.values(task.DestinationStatus ?? {}).map((destination) => destination.BackupDirectory);
  return task.Address ?? task.Query ?? folders.find(Boolean) ?? undefined;
}

/** Shows the latest time at which a task succeeded, or at which a backup was found to be up to date. */
export function LastSuccess({ task }: { task: WatchedTask }) {
  const times = [
    task.LastFullBackup,
    task.LastIncrementalBackup,
    ...Object.values(task.DestinationStatus ?? {}).map((destination) => destination.CurrentAt),
    ...task.statuses.map((status) => status.LastSuccess),
  ];
  const latest = times.filter(Boolean).toSorted().at(-1);
  return latest ? <Ago utc={latest} /> : <>–</>;
}

/** Shows the state of a task. A problem takes precedence over the usual state. */
export function State({ task }: { task: WatchedTask }) {
  const has = (state: string) => task.statuses.some((status) => status.State === state);
  if (task.TaskState === "Disabled") return <Badge text="disabled" isBad />;
  if (has("Stopped")) return <Badge text="stopped" isBad />;
  if (task.nodeError) return <Badge text="unknown" isBad />;
  if (errorOf(task)) return <Badge text={has("Active") ? "has errors" : "failing"} isBad />;
  if (task.OnGoingBackup) return <Badge text="running" />;
  if (has("Active")) return <Badge text="active" />;
  return <Badge text={{ Backup: "scheduled", Subscription: "no worker" }[task.TaskType] ?? "waiting"} isPlain />;
}

/** Shows how far a task is behind. For a backup, it shows the progress or the time of the next run. */
export function Lag({ task }: { task: WatchedTask }) {
  const { OnGoingBackup: running, NextBackup: next, statuses } = task;
  if (running)
    return (
      <>
        {counted(running.Documents.ReadCount, "item")}, {size(running.SizeInBytes)}
      </>
    );
  if (next)
    return (
      <>
        next <Ago utc={next.DateTime} />
        <small>{next.IsFull ? "full" : "incremental"}</small>
      </>
    );
  if (statuses.every((status) => status.Lag == null && status.LagSeconds == null)) return <>–</>;
  const lag = statuses.reduce((sum, status) => sum + (status.Lag ?? 0), 0);
  const age = Math.max(...statuses.map((status) => status.LagSeconds ?? 0));
  const amount = task.TaskType === "Replication" ? `up to ${counted(lag, "change")}` : counted(lag, "document");
  return (
    <>
      {lag ? amount : !age && "none"}
      {age > 0 && <small>{seconds(age)}</small>}
    </>
  );
}
