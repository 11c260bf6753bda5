// The backup tasks that apply to all databases, also to those created later.

import { joinList, splitList } from "../../formValues";
import { Action } from "../../parts/Action";
import { Empty } from "../../parts/basics";
import { DefinitionForm } from "../../parts/DefinitionForm";
import { useDefinitionDraft } from "../../parts/definitionDraft";
import { Badge, Loaded } from "../../parts/display";
import { Field } from "../../parts/Field";
import { List } from "../../parts/List";
import { linkWith, route, useLeave } from "../../route";
import { pathOf, post, useAnswer } from "../../server";
import { type Backup, type BackupDraft, BackupFields, backupDefinition, backupDraft } from "./BackupEditor";
import { inWords } from "./Schedule";

const ROOT = "admin/configuration/server-wide";

/** A backup task that applies to all databases. */
type Shared = Backup & { Disabled?: boolean; ExcludedDatabases?: string[] | null };

/** Edits the task with an id or, without one, a new task. */
function Editor({ id }: { id?: string }) {
  const leave = useLeave();
  const editing = useDefinitionDraft<Shared, BackupDraft & { excluded: string }>({
    noun: "task",
    source: id ? { kind: "backup", name: id } : undefined,
    toDraft: (task) => ({ ...backupDraft(task), excluded: joinList(task?.ExcludedDatabases) }),
    toDefinition: ({ excluded, ...draft }) => ({ ...backupDefinition(draft), ExcludedDatabases: splitList(excluded) }),
    call: (task, stored) => ({ method: "PUT", path: `${ROOT}/backup`, body: { ...task, TaskId: stored?.TaskId } }),
  });
  const { draft, change } = editing;
  const close = () => leave(linkWith({ task: "" }));
  return (
    <div class="narrow">
      <DefinitionForm editing={editing} done="The task was saved." onDone={close} onCancel={close}>
        <Field label="Name" value={draft.Name} placeholder="optional" onChange={(Name) => change({ Name })} />
        <BackupFields draft={draft} change={change} testPath="admin/backup/test" />
        <Field
          label="Except the databases"
          value={draft.excluded}
          hint="Separated by commas. Each of the others gets a folder of its own."
          onChange={(excluded) => change({ excluded })}
        />
      </DefinitionForm>
    </div>
  );
}

function Tasks({ tasks }: { tasks: Shared[] }) {
  const when = (cron?: string | null) => (cron ? (inWords(cron) ?? cron) : "never");
  const places = ({ LocalSettings: local, S3Settings: bucket }: Shared) =>
    [local?.FolderPath, bucket && `s3://${bucket.BucketName}`].filter(Boolean).join(", ");
  return (
    <>
      <List
        label="Backups of all databases"
        rows={tasks}
        keyOf={(task) => task.TaskId!}
        columns={[
          {
            title: "Task",
            kind: "wrap",
            cell: (task) => (
              <>
                <a href={linkWith({ task: String(task.TaskId) })}>{task.Name}</a>{" "}
                {task.Disabled && <Badge text="disabled" isBad />}
                <small>{places(task)}</small>
              </>
            ),
          },
          { title: "Full", cell: (task) => when(task.FullBackupFrequency) },
          { title: "Incremental", cell: (task) => when(task.IncrementalBackupFrequency) },
          { title: "Except", kind: "wrap", cell: (task) => task.ExcludedDatabases?.join(", ") },
          {
            title: "Actions",
            kind: "actions",
            cell: ({ Name: name, Disabled: isOff }) => (
              <>
                <Action
                  label={isOff ? "Enable" : "Disable"}
                  done={`${name} is ${isOff ? "enabled" : "disabled"}.`}
                  call={post(pathOf(`${ROOT}/state`, { name, disable: !isOff }))}
                />
                <Action
                  label="Delete"
                  kind="danger"
                  title={`Delete the task ${name} from all databases?`}
                  done="The task was deleted."
                  call={{ method: "DELETE", path: pathOf(`${ROOT}/task`, { name }) }}
                >
                  <p>Its backups are kept.</p>
                </Action>
              </>
            ),
          },
        ]}
      >
        <Empty title="No backup applies to all databases">
          <p>One that does also covers the databases that are created later.</p>
        </Empty>
      </List>
      <div class="bar">
        <a class="button primary" href={linkWith({ task: "new" })}>
          Schedule a backup of all databases
        </a>
        <span class="quiet">The Tasks page of each database shows how its backups went.</span>
      </div>
    </>
  );
}

export function ServerBackups() {
  const { task } = route.value.given;
  const answer = useAnswer<{ Results: Shared[] }>(task ? undefined : { path: `${ROOT}/tasks` });
  if (task) return <Editor key={task} id={task === "new" ? undefined : task} />;
  return <Loaded answer={answer}>{({ Results: tasks }) => <Tasks tasks={tasks} />}</Loaded>;
}
