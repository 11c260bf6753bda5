// The editor of a backup task: destinations, schedule and retention. And a backup without a task.
import { useState } from "preact/hooks";
import { checkbox, formatOptionalTimespan, parseCount, parseTimespan } from "../../formValues";
import { Dialog } from "../../parts/Dialog";
import { useDefinitionDraft } from "../../parts/definitionDraft";
import { Field } from "../../parts/Field";
import { Form } from "../../parts/Form";
import { Operation, type Started } from "../../parts/Operation";
import { databasePath, post } from "../../server";
import { may } from "../../session";
import { DestinationFields, type Destinations } from "./destination";
import { type Common, type EditorProps, taskOptions } from "./kinds";
import { Schedule } from "./Schedule";
import { TaskFrame, useGroup } from "./TaskFrame";

export interface Backup extends Common, Destinations {
  BackupType?: string;
  FullBackupFrequency?: string | null;
  IncrementalBackupFrequency?: string | null;
  TimeZone?: string | null;
  IncludeSecrets?: boolean | null;
  RetentionPolicy?: {
    Disabled?: boolean;
    MinimumBackupAgeToKeep?: string | null;
    MinimumBackupCountToKeep?: number | null;
  } | null;
}

const TYPES = [
  ["Backup", "Backup: smaller; a restore rebuilds the indexes"],
  ["Snapshot", "Snapshot: with the indexes; faster to restore"],
] as const;

export const newBackup = (): Backup => ({
  Name: "",
  BackupType: "Backup",
  FullBackupFrequency: "0 2 * * *",
  IncrementalBackupFrequency: "0 * * * *",
  LocalSettings: { FolderPath: "" },
  TimeZone: Intl.DateTimeFormat().resolvedOptions().timeZone,
  RetentionPolicy: { MinimumBackupAgeToKeep: "14.00:00:00" },
});

/** The retention is held as typed text, and parsed only when the definition is saved. */
export type BackupDraft = Backup & { retention: { isOn: boolean; age: string; count: string } };

export function backupDraft(backup = newBackup()): BackupDraft {
  const policy = backup.RetentionPolicy;
  const age = formatOptionalTimespan(policy?.MinimumBackupAgeToKeep);
  const count = String(policy?.MinimumBackupCountToKeep || "");
  return { ...backup, retention: { isOn: Boolean(policy) && !policy!.Disabled, age, count } };
}

export function backupDefinition({ retention, ...backup }: BackupDraft): Backup {
  const age = parseTimespan("The time to keep backups", retention.age);
  const count = parseCount("The number of backups", retention.count);
  return {
    ...backup,
    RetentionPolicy: {
      ...backup.RetentionPolicy,
      Disabled: !retention.isOn,
      MinimumBackupAgeToKeep: age,
      MinimumBackupCountToKeep: count,
    },
  };
}

interface FieldsProps {
  draft: BackupDraft;
  change: (changed: Partial<BackupDraft>) => void;
  testPath: string;
  isEncrypted?: boolean;
  isOnlyFull?: boolean;
}

function SecretsField({ isOn, onChange }: { isOn?: boolean | null; onChange: (isOn: boolean) => void }) {
  return (
    <Field
      label="Include the passwords and keys of tasks"
      {...checkbox(isOn)}
      hint="An encrypted backup always has them. Without them, a restore disables the tasks that need them."
      onChange={(value) => onChange(Boolean(value))}
    />
  );
}

/** Shows the fields that backup tasks and snapshot schedules share. */
export function BackupFields({ draft, change, ...options }: FieldsProps) {
  const kept = draft.retention;
  const keep = (changed: Partial<typeof kept>) => change({ retention: { ...kept, isOn: true, ...changed } });
  return (
    <>
      <DestinationFields draft={draft} change={change} {...options} />
      {!options.isOnlyFull && (
        <SecretsField isOn={draft.IncludeSecrets} onChange={(IncludeSecrets) => change({ IncludeSecrets })} />
      )}
      <Schedule
        label={options.isOnlyFull ? "Snapshots" : "Full backups"}
        value={draft.FullBackupFrequency}
        onChange={(value) => change({ FullBackupFrequency: value })}
      />
      {!options.isOnlyFull && (
        <Schedule
          label="Incremental backups"
          value={draft.IncrementalBackupFrequency}
          onChange={(value) => change({ IncrementalBackupFrequency: value })}
        />
      )}
      <Field label="Delete old backups" {...checkbox(kept.isOn)} onChange={(value) => keep({ isOn: Boolean(value) })} />
      <div class="columns">
        <Field
          label="Keep backups for"
          value={kept.age}
          placeholder="ever"
          hint="Such as 14d."
          onChange={(age) => keep({ age })}
        />
        <Field label="Keep at least this many full ones" value={kept.count} onChange={(count) => keep({ count })} />
        <Field
          label="Time zone"
          value={draft.TimeZone ?? ""}
          placeholder="the server's"
          onChange={(value) => change({ TimeZone: value || null })}
        />
        {!options.isOnlyFull && (
          <Field
            label="Type"
            value={draft.BackupType ?? "Backup"}
            options={TYPES}
            onChange={(BackupType) => change({ BackupType })}
          />
        )}
      </div>
    </>
  );
}

/** Returns the options of `DestinationFields` for a database. */
function useTarget(database: string) {
  return {
    testPath: databasePath(database, "admin/backup/test"),
    isEncrypted: Boolean(useGroup(database)?.IsEncrypted),
  };
}

export function BackupEditor(props: EditorProps) {
  const editing = useDefinitionDraft({
    ...taskOptions(props),
    toDraft: backupDraft,
    toDefinition: backupDefinition,
    call: (backup: Backup, stored?: Backup) =>
      post(databasePath(props.database, "admin/periodic-backup"), { ...backup, TaskId: stored?.TaskId }),
  });
  const target = useTarget(props.database);
  const stored = editing.opened;
  if (
    !may("operator") &&
    (stored?.S3Settings || stored?.BackupEncryptionSettings?.EncryptionMode === "UseProvidedKey")
  ) {
    return <p class="note">This task has keys that you may not read, so only an operator can edit it.</p>;
  }
  return (
    <TaskFrame {...props} editing={editing}>
      <BackupFields draft={editing.draft} change={editing.change} {...target} />
    </TaskFrame>
  );
}

/** Shows the dialog for a single backup on this node. Unlike saving a task, this needs no majority of the cluster. */
export function BackupOnce({ database, onClose }: { database: string; onClose: () => void }) {
  const [draft, setDraft] = useState<Destinations & { BackupType: string; IncludeSecrets?: boolean }>({
    BackupType: "Backup",
    LocalSettings: { FolderPath: "" },
  });
  const [started, setStarted] = useState<Started>();
  const target = useTarget(database);
  const change = (changed: Partial<typeof draft>) => setDraft((last) => ({ ...last, ...changed }));
  return (
    <Dialog title={`Back up ${database} once, on this node`} onClose={onClose}>
      {started ? (
        <Operation<{ Messages: string[] }>
          id={started.OperationId}
          database={database}
          label={`The backup of ${database}`}
        >
          {({ Messages: messages }) => <>The backup is complete. {messages.join(". ")}</>}
        </Operation>
      ) : (
        <Form<Started> label="Back up" call={post(databasePath(database, "admin/backup"), draft)} onDone={setStarted}>
          <DestinationFields draft={draft} change={change} {...target} />
          <SecretsField isOn={draft.IncludeSecrets} onChange={(IncludeSecrets) => change({ IncludeSecrets })} />
          <Field
            label="Type"
            value={draft.BackupType}
            options={TYPES}
            onChange={(BackupType) => change({ BackupType })}
          />
        </Form>
      )}
    </Dialog>
  );
}
