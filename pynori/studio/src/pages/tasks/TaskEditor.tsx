// Chooses the type of a new task, or shows the editor for a type.
import type { ComponentType } from "preact";
import { Heading } from "../../parts/basics";
import { linkWith, route } from "../../route";
import { may } from "../../session";
import { BackupEditor } from "./BackupEditor";
import { CaptureEditor } from "./CaptureEditor";
import { EtlEditor } from "./EtlEditor";
import { type EditorProps, KINDS, permissionFor } from "./kinds";
import { ReplicationEditor, SubscriptionEditor } from "./simpleEditors";

/** The editor for each type of task. All other types are ETL tasks, which use EtlEditor. */
const EDITORS: Record<string, ComponentType<EditorProps> | undefined> = {
  Backup: BackupEditor,
  Replication: ReplicationEditor,
  Subscription: SubscriptionEditor,
  CdcSink: CaptureEditor,
};

export function TaskEditor({ database }: { database: string }) {
  const { type = "", id } = route.value.given;
  const kind = Object.hasOwn(KINDS, type) ? KINDS[type] : undefined;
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
  const Editor = EDITORS[type] ?? EtlEditor;
  return (
    <>
      <Heading title={kind.title} note={kind.purpose} />
      <Editor key={`${type} ${id}`} database={database} type={type} id={id} />
    </>
  );
}
