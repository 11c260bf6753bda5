// All tasks of a database in one list, with its connection strings and the restore of backups.
import { useEffect, useState } from "preact/hooks";
import { count, counted, size } from "../../format";
import { parseTimespan } from "../../formValues";
import { Action } from "../../parts/Action";
import { chosenTab, Empty, Heading, lazy, Tabs } from "../../parts/basics";
import { Ago, Badge, Loaded, seconds } from "../../parts/display";
import { List } from "../../parts/List";
import { link, linkWithin, replace, route } from "../../route";
import { databasePath, POLL_MS, pathOf, post, useAnswer } from "../../server";
import { may } from "../../session";
import type { Instance, TaskStatus } from "../cluster/topology";
import { Connections } from "./Connections";
import { isPipeline, KINDS, permissionFor, type Task } from "./kinds";
import { Restore } from "./Restore";

const BackupOnce = lazy(async () => (await import("./BackupEditor")).BackupOnce);

/** A task with the statuses from its responsible node: one for each script of an ETL task, and none for a backup. */
type Row = Task & { statuses: TaskStatus[]; nodeError?: string };

const mayChange = (task: Task) => may(task.IsServerWide ? "operator" : permissionFor(task.TaskType));

const errorOf = (row: Row) => row.statuses.find((status) => status.Failure)?.Failure ?? row.Error ?? row.nodeError;

const folderOf = (task: Task) =>
  Object.values(task.DestinationStatus ?? {}).find((destination) => destination.BackupDirectory)?.BackupDirectory;

/** Returns the latest time at which a task succeeded, or at which a backup was found to be up to date. */
function lastSuccess(row: Row): string | undefined {
  const checked = Object.values(row.DestinationStatus ?? {}).map((destination) => destination.CurrentAt);
  return [
    row.LastFullBackup,
    row.LastIncrementalBackup,
    ...checked,
    ...row.statuses.map((status) => status.LastSuccess),
  ]
    .filter(Boolean)
    .toSorted()
    .at(-1);
}

/** Shows the state of a task and its node. A problem takes precedence over the usual state. */
function State({ row }: { row: Row }) {
  const has = (state: string) => row.statuses.some((status) => status.State === state);
  const {
    OnGoingBackup: running,
    ResponsibleNode: { NodeTag: node },
  } = row;
  const trouble =
    row.TaskState === "Disabled"
      ? "disabled"
      : has("Stopped")
        ? "stopped"
        : row.nodeError
          ? "unknown"
          : errorOf(row) && (has("Active") ? "has errors" : "failing");
  const usual = running
    ? "running"
    : has("Active")
      ? "active"
      : row.TaskType === "Backup"
        ? "scheduled"
        : row.TaskType === "Subscription"
          ? "no worker"
          : "waiting";
  return (
    <>
      <Badge text={trouble || usual} isBad={Boolean(trouble)} isPlain={!running && !has("Active")} />
      {node && <small>on node {node}</small>}
    </>
  );
}

/** Shows how far a task is behind. For a backup, it shows the progress or the time of the next run. */
function Lag({ row }: { row: Row }) {
  const { OnGoingBackup: running, NextBackup: next, statuses } = row;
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
  return (
    <>
      {lag ? counted(lag, row.TaskType === "Replication" ? "etag" : "document") : !age && "none"}
      {age > 0 && <small>{seconds(age)}</small>}
    </>
  );
}

function Buttons({ database, row }: { database: string; row: Row }) {
  const { TaskId: id, TaskName: name, TaskType: type } = row;
  const path = type === "Subscription" ? "subscription-tasks" : "admin/tasks";
  const isDisabled = row.TaskState === "Disabled";
  const backUp = (isFullBackup: boolean) =>
    post(databasePath(database, "admin/backup/database", { taskId: id, isFullBackup }));
  const failed = row.statuses.reduce((sum, status) => sum + (status.Failed ?? 0), 0);
  const running =
    type === "Backup" &&
    !isDisabled &&
    (row.OnGoingBackup ? (
      <Action
        key="stop"
        label="Postpone"
        title={`Stop and postpone ${name}?`}
        fields={[{ name: "delay", label: "For", value: "1h", required: true }]}
        call={({ delay }) =>
          post(
            pathOf("admin/backup-task/delay", { database, taskId: id, duration: parseTimespan("The delay", delay)! }),
          )
        }
      />
    ) : (
      <Action
        key="start"
        label="Back up now"
        title={`Run ${name} now`}
        done="The backup has started."
        call={({ extent }) => backUp(extent === "Full")}
        fields={[{ name: "extent", label: "Extent", options: row.LastFullBackup ? ["Incremental", "Full"] : ["Full"] }]}
      />
    ));
  if (!mayChange(row)) return null;
  if (row.IsServerWide) return <>{running}</>;
  return (
    <>
      {running}
      {failed > 0 && (
        <Action
          label="Retry"
          title={`Retry the ${count(failed)} failed documents of ${name}?`}
          fields={[{ name: "discard", type: "checkbox", label: "Forget them instead" }]}
          call={({ discard }) =>
            post(databasePath(database, "admin/etl/retry", { configurationName: name, discard: Boolean(discard) }))
          }
        />
      )}
      {isPipeline(type) && (
        <Action
          label="Reset"
          title={`Start ${name} again from the beginning?`}
          call={{ method: "RESET", path: databasePath(database, "admin/etl", { configurationName: name }) }}
        >
          <p>It processes all its data again.</p>
        </Action>
      )}
      <Action
        label={isDisabled ? "Enable" : "Disable"}
        done={`${name} is ${isDisabled ? "enabled" : "disabled"}.`}
        call={post(databasePath(database, `${path}/state`, { key: id, type, disable: !isDisabled }))}
      />
      <Action
        label="Delete"
        kind="danger"
        title={`Delete the task ${name}?`}
        call={{ method: "DELETE", path: databasePath(database, path, { id, type }) }}
      >
        <p>Its progress is lost. What it has written is kept.</p>
      </Action>
    </>
  );
}

function TaskList({ database }: { database: string }) {
  const answer = useAnswer<{ OngoingTasks: Task[] }>({ path: databasePath(database, "tasks") }, POLL_MS);
  const instances = useAnswer<{ Nodes: Instance[] }>({ path: databasePath(database, "instances") }, POLL_MS).value
    ?.Nodes;
  // A user who opens the backups of a database that has no backup task is taken to the editor of a new one.
  const wantsBackup =
    route.value.page === "databases/backups" &&
    may("admin") &&
    answer.value?.OngoingTasks.every((task) => task.TaskType !== "Backup");
  useEffect(() => void (wantsBackup && replace(linkWithin("databases/tasks/edit", { type: "Backup" }))), [wantsBackup]);
  function rowOf(task: Task): Row {
    const instance = instances?.find((instance) => instance.Tag === task.ResponsibleNode.NodeTag);
    return {
      ...task,
      nodeError: instance?.Error ?? undefined,
      statuses: instance?.Tasks?.filter((status) => status.TaskId === task.TaskId) ?? [],
    };
  }
  /** Shows the name of a task, linked to its editor if the user may change it, with its type and its target. */
  function named(task: Task) {
    const target =
      task.Address ??
      task.Query ??
      (task.DestinationUrl ? `${task.DestinationDatabase} at ${task.DestinationUrl}` : folderOf(task));
    const editor = task.IsServerWide
      ? link("server", { view: "Backups" })
      : linkWithin("databases/tasks/edit", { type: task.TaskType, id: String(task.TaskId) });
    return (
      <>
        {mayChange(task) ? <a href={editor}>{task.TaskName}</a> : task.TaskName}{" "}
        {task.IsEncrypted && <Badge text="encrypted" isPlain />}
        <small>
          {KINDS[task.TaskType]?.title ?? task.TaskType}
          {target && `: ${target.slice(0, 160)}`}
        </small>
      </>
    );
  }
  return (
    <Loaded answer={answer}>
      {({ OngoingTasks: tasks }) => (
        <>
          {tasks.length > 0 && (
            <List
              label="Tasks"
              rows={tasks.map(rowOf)}
              keyOf={(task) => `${task.TaskType} ${task.TaskId}`}
              columns={[
                {
                  title: "Task",
                  kind: "wrap",
                  sort: (task) => task.TaskName,
                  cell: (task) => (
                    <>
                      {named(task)}
                      {errorOf(task) && <p class="trouble">{errorOf(task)}</p>}
                    </>
                  ),
                },
                { title: "State", cell: (task) => <State row={task} /> },
                { title: "Lag", cell: (task) => <Lag row={task} /> },
                { title: "Last success", cell: (task) => (lastSuccess(task) ? <Ago utc={lastSuccess(task)} /> : "–") },
                ...(may("write")
                  ? [
                      {
                        title: "Actions",
                        kind: "actions" as const,
                        cell: (task: Row) => <Buttons database={database} row={task} />,
                      },
                    ]
                  : []),
              ]}
            />
          )}
          {!tasks.some((task) => task.TaskType === "Backup") && (
            <Empty title="This database has no scheduled backup">
              <p>
                <strong>A replica is not a backup.</strong> A deleted or expired document disappears from every replica.
                A backup keeps the earlier state.
              </p>
              {may("admin") && (
                <p>
                  <a href={linkWithin("databases/tasks/edit", { type: "Backup" })}>Schedule a backup</a>
                </p>
              )}
            </Empty>
          )}
        </>
      )}
    </Loaded>
  );
}

export function Tasks({ database }: { database: string }) {
  const [isBackingUp, setBackingUp] = useState(false);
  const views = {
    Tasks: TaskList,
    ...(may("admin") && { "Connection strings": Connections }),
    ...(may("operator") && { Restore }),
  } as Record<string, typeof TaskList>;
  const View = views[chosenTab(Object.keys(views))];
  return (
    <>
      <Heading title="Tasks">
        {may("admin") && (
          <button type="button" onClick={() => setBackingUp(true)}>
            Back up once
          </button>
        )}
        {may("write") && (
          <a class="button primary" href={linkWithin("databases/tasks/edit")}>
            New task
          </a>
        )}
      </Heading>
      {isBackingUp && <BackupOnce database={database} onClose={() => setBackingUp(false)} />}
      <Tabs names={Object.keys(views)} />
      <View database={database} />
    </>
  );
}
