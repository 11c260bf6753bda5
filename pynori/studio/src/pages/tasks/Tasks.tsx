// All tasks of a database in one list, with its connection strings and the restore of backups.
import { useEffect, useState } from "preact/hooks";
import { counted } from "../../format";
import { WithCommands } from "../../parts/Backquoted";
import { chosenTab, Empty, Heading, lazy, Tabs } from "../../parts/basics";
import { Badge, Loaded } from "../../parts/display";
import { List, type ListColumn } from "../../parts/List";
import { linkWithin, replace, route } from "../../route";
import { may } from "../../session";
import { Connections } from "./Connections";
import { KINDS } from "./kinds";
import { Restore } from "./Restore";
import {
  errorOf,
  failedCount,
  Lag,
  LastSuccess,
  State,
  targetOf,
  taskLink,
  useTasks,
  type WatchedTask,
} from "./status";
import { TaskButtons } from "./TaskButtons";

const TARGET_LENGTH_MAX = 160;

const BackupOnce = lazy(async () => (await import("./BackupEditor")).BackupOnce);

/** Shows the name of a task as a link to its page, with its type, its target and its trouble. */
function Summary({ task }: { task: WatchedTask }) {
  const target = targetOf(task);
  const error = errorOf(task);
  return (
    <>
      <a href={taskLink(task)}>{task.TaskName}</a> {task.IsEncrypted && <Badge text="encrypted" isPlain />}{" "}
      {failedCount(task) > 0 && (
        <a class="badge warning" href={taskLink(task)}>
          {counted(failedCount(task), "failed document")}
        </a>
      )}
      <small>
        {KINDS[task.TaskType]?.title ?? task.TaskType}
        {target && `: ${target.slice(0, TARGET_LENGTH_MAX)}`}
      </small>
      {error && (
        <p class="trouble">
          <WithCommands text={error} />
        </p>
      )}
    </>
  );
}

function TaskList({ database }: { database: string }) {
  const answer = useTasks(database);
  // A user who opens the backups of a database that has no backup task is taken to the editor of a new one.
  const wantsBackup =
    route.value.page === "databases/backups" &&
    may("admin") &&
    answer.value?.every((task) => task.TaskType !== "Backup");
  useEffect(() => {
    if (wantsBackup) replace(linkWithin("databases/tasks/edit", { type: "Backup" }));
  }, [wantsBackup]);
  const columns: ListColumn<WatchedTask>[] = [
    { title: "Task", kind: "wrap", sort: (task) => task.TaskName, cell: (task) => <Summary task={task} /> },
    {
      title: "State",
      cell: (task) => (
        <>
          <State task={task} />
          {task.ResponsibleNode.NodeTag && <small>on node {task.ResponsibleNode.NodeTag}</small>}
        </>
      ),
    },
    { title: "Lag", cell: (task) => <Lag task={task} /> },
    { title: "Last success", cell: (task) => <LastSuccess task={task} /> },
  ];
  if (may("write"))
    columns.push({
      title: "Actions",
      kind: "actions",
      cell: (task) => <TaskButtons database={database} task={task} />,
    });
  return (
    <Loaded answer={answer}>
      {(tasks) => (
        <>
          {tasks.length > 0 && <List label="Tasks" rows={tasks} keyOf={taskLink} columns={columns} />}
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
