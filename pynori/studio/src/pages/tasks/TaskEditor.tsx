// Chooses the type of a new task, or loads the definition of one, and shows its editor.
import type { ComponentType } from "preact";
import { Heading, Pending } from "../../parts/basics";
import { useKept } from "../../parts/draft";
import { linkWith, route } from "../../route";
import { databasePath, useAnswer } from "../../server";
import { may } from "../../session";
import { BackupEditor } from "./BackupEditor";
import { CaptureEditor } from "./CaptureEditor";
import { EtlEditor } from "./EtlEditor";
import { type Common, type EditorProps, KINDS, permissionFor, type Task } from "./kinds";
import { ReplicationEditor, SubscriptionEditor } from "./simpleEditors";

/** The editor for each type of task. All other types are ETL tasks, which use EtlEditor. */
const EDITORS = {
  Backup: BackupEditor,
  Replication: ReplicationEditor,
  Subscription: SubscriptionEditor,
  CdcSink: CaptureEditor,
} as unknown as Record<string, ComponentType<EditorProps<Common>> | undefined>;

export function TaskEditor({ database }: { database: string }) {
  const { type = "", id } = route.value.given;
  const kind = Object.hasOwn(KINDS, type) ? KINDS[type] : undefined;
  const answer = useAnswer<Record<string, (Common & Partial<Task>)[]>>(
    kind && id ? { path: databasePath(database, kind.list ? "admin/record" : "tasks") } : undefined,
  );
  const found = answer.value?.[kind?.list ?? "OngoingTasks"].find(
    (task) => String(task.TaskId) === id && (task.TaskType ?? type) === type,
  );
  const stored = useKept(found && { ...found, Name: found.TaskName ?? found.Name }, `${type} ${id}`);
  if (!kind) {
    return (
      <>
        <Heading title="New task" />
        <ul class="cards">
          {Object.entries(KINDS)
            .filter(([name]) => may(permissionFor(name)))
            .map(([name, { title, purpose }]) => (
              <li>
                <h2>
                  <a href={linkWith({ type: name })}>{title}</a>
                </h2>
                <p class="quiet">{purpose}</p>
              </li>
            ))}
        </ul>
      </>
    );
  }
  const Editor = EDITORS[type] ?? (EtlEditor as ComponentType<EditorProps<Common>>);
  return (
    <>
      <Heading title={kind.title} note={kind.purpose} />
      {id && !stored ? (
        <Pending
          answer={
            answer.value ? { error: "This task no longer exists. Choose it again from the list of tasks." } : answer
          }
        />
      ) : (
        <Editor key={`${type} ${id}`} database={database} type={type} stored={stored} />
      )}
    </>
  );
}
