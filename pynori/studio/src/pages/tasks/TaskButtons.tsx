// The actions of a task, in its row of the list and on its page.
import { parseTimespan } from "../../formValues";
import { Action } from "../../parts/Action";
import { link, linkWithin } from "../../route";
import { databasePath, pathOf, post } from "../../server";
import { may } from "../../session";
import { isPipeline, permissionFor, type Task } from "./kinds";

interface Props {
  database: string;
  task: Task;
}

const RESET_EFFECTS: Record<string, string> = {
  CdcSink:
    "It gets a new replication slot and loads all tables again. That overwrites the mapped properties of its documents, and deletes documents that have no row.",
  QueueEtl: "It publishes a message for every document again, so consumers get duplicates.",
  OlapEtl: "It writes every document again, into new files beside the earlier ones.",
  SqlEtl: "It sends every document again. Insert-only tables get their rows a second time.",
  RavenEtl: "It sends every document again, which overwrites changes that were made to the copies.",
};

const DELETE_EFFECTS: Record<string, string> = {
  Backup: "No further backups are made. The files of earlier ones are kept.",
  Subscription: "Its workers get an error, and its position is lost.",
  CdcSink:
    "Its replication slot is dropped, and its changes to the set-up of PostgreSQL are undone. Its documents are kept.",
};

function BackupButton({ database, task }: Props) {
  const { TaskId: taskId, TaskName: name } = task;
  if (task.OnGoingBackup)
    return (
      <Action
        key="stop"
        label="Postpone"
        title={`Stop and postpone ${name}?`}
        done={`${name} is postponed.`}
        fields={[{ name: "delay", label: "For", value: "1h", required: true }]}
        call={({ delay }) =>
          post(pathOf("admin/backup-task/delay", { database, taskId, duration: parseTimespan("The delay", delay)! }))
        }
      />
    );
  return (
    <Action
      key="start"
      label="Back up now"
      title={`Run ${name} now`}
      done="The backup has started."
      call={({ extent }) =>
        post(databasePath(database, "admin/backup/database", { taskId, isFullBackup: extent === "Full" }))
      }
      fields={[{ name: "extent", label: "Extent", options: task.LastFullBackup ? ["Incremental", "Full"] : ["Full"] }]}
    />
  );
}

/** Shows the buttons that the user may use. A server-wide task is changed on the server's page. */
export function TaskButtons({ database, task, onDeleted }: Props & { onDeleted?: () => void }) {
  const { TaskId: id, TaskName: name, TaskType: type } = task;
  if (!may(task.IsServerWide ? "operator" : permissionFor(type))) return null;
  const path = type === "Subscription" ? "subscription-tasks" : "admin/tasks";
  const isDisabled = task.TaskState === "Disabled";
  const editor = task.IsServerWide
    ? link("server", { view: "Backups" })
    : linkWithin("databases/tasks/edit", { type, id: String(id) });
  return (
    <>
      <a class="button" href={editor}>
        Edit
      </a>
      {type === "Backup" && !isDisabled && <BackupButton database={database} task={task} />}
      {isPipeline(type) && (
        <Action
          label="Reset"
          title={`Start ${name} again from the beginning?`}
          done={
            isDisabled ? `${name} starts from the beginning once it is enabled.` : `${name} starts from the beginning.`
          }
          call={{ method: "RESET", path: databasePath(database, "admin/etl", { configurationName: name }) }}
        >
          <p>{RESET_EFFECTS[type]} Its list of failed documents is cleared.</p>
        </Action>
      )}
      {!task.IsServerWide && (
        <>
          <Action
            label={isDisabled ? "Enable" : "Disable"}
            done={`${name} is ${isDisabled ? "enabled" : "disabled"}.`}
            call={post(databasePath(database, `${path}/state`, { key: id, type, disable: !isDisabled }))}
          />
          <Action
            label="Delete"
            kind="danger"
            title={`Delete the task ${name}?`}
            done={`${name} is deleted.`}
            call={{ method: "DELETE", path: databasePath(database, path, { id, type }) }}
            onDone={onDeleted}
          >
            <p>{DELETE_EFFECTS[type] ?? "Its progress is lost. What it has written is kept."}</p>
          </Action>
        </>
      )}
    </>
  );
}
