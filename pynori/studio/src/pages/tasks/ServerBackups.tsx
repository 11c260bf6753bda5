// The backup tasks that apply to all databases, also to those created later.

import { splitList } from "../../formValues";
import { Action } from "../../parts/Action";
import { Empty } from "../../parts/basics";
import { Badge, Loaded } from "../../parts/display";
import { useDraft } from "../../parts/draft";
import { Field } from "../../parts/Field";
import { Form } from "../../parts/Form";
import { List } from "../../parts/List";
import { leave, linkWith, route } from "../../route";
import { pathOf, post, useAnswer } from "../../server";
import { type Backup, newBackup, useBackup } from "./BackupEditor";
import { inWords } from "./Schedule";

const ROOT = "admin/configuration/server-wide";

/** A backup task that applies to all databases. */
type Shared = Backup & { Disabled?: boolean; ExcludedDatabases?: string[] | null };

function Editor({ stored }: { stored?: Shared }) {
  const { draft, change, made, fields } = useBackup<Shared>(stored ?? newBackup(), { testPath: "admin/backup/test" });
  const [{ excluded }, exclude] = useDraft({ excluded: stored?.ExcludedDatabases?.join(", ") ?? "" });
  const list = linkWith({ task: "" });
  return (
    <div class="narrow">
      <Form
        label="Save"
        done="The task was saved."
        onDone={() => leave(list)}
        buttons={
          <button type="button" onClick={() => leave(list)}>
            Cancel
          </button>
        }
        call={() => ({
          method: "PUT",
          path: `${ROOT}/backup`,
          body: { ...made(), ExcludedDatabases: splitList(excluded) },
        })}
      >
        <Field label="Name" value={draft.Name} placeholder="optional" onChange={(Name) => change({ Name })} />
        {fields}
        <Field
          label="Except the databases"
          value={excluded}
          hint="Separated by commas. Each of the others gets a folder of its own."
          onChange={(value) => exclude({ excluded: value })}
        />
      </Form>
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
                  call={post(pathOf(`${ROOT}/state`, { name, disable: !isOff }))}
                />
                <Action
                  label="Delete"
                  kind="danger"
                  title={`Delete the task ${name} from all databases?`}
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
  return (
    <Loaded answer={useAnswer<{ Results: Shared[] }>({ path: `${ROOT}/tasks` })}>
      {({ Results: tasks }) => {
        const stored = tasks.find((candidate) => String(candidate.TaskId) === task);
        return stored || task === "new" ? <Editor key={task} stored={stored} /> : <Tasks tasks={tasks} />;
      }}
    </Loaded>
  );
}
