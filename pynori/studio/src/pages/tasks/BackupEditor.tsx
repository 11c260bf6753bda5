// The editor of a backup task: destinations, schedule and retention.
import { Field } from "../../parts/actions";
import { databasePath } from "../../server";
import { may } from "../../session";
import { useDraft } from "../operations/draft";
import { post, timespanOf, timespanText } from "../operations/shared";
import { type Bucket, bucketFields } from "./destination";
import type { Common, EditorProps } from "./kinds";
import { TaskFrame } from "./TaskFrame";

const DAYS = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

interface Backup extends Common {
  BackupType?: string;
  FullBackupFrequency?: string | null;
  IncrementalBackupFrequency?: string | null;
  TimeZone?: string | null;
  LocalSettings?: { FolderPath?: string; Disabled?: boolean } | null;
  S3Settings?: Bucket | null;
  RetentionPolicy?: { Disabled?: boolean; MinimumBackupAgeToKeep?: string | null } | null;
  BackupEncryptionSettings?: { EncryptionMode: string } | null;
}

/** The common cron expressions in words. */
function sentence(cron?: string | null): string {
  const text = cron?.trim().replace(/\s+/g, " ");
  if (!text) return "Never.";
  const [, step] = /^\*(?:\/(\d+))? \* \* \* \*$/.exec(text) ?? [text, "none"];
  if (step !== "none") return step ? `Every ${step} minutes.` : "Every minute.";
  const [, minute, hour, day] = /^([0-5]?\d) (\*|[01]?\d|2[0-3]) \* \* ([*0-7])$/.exec(text) ?? [];
  if (!minute || (hour === "*" && day !== "*")) return "A cron expression: minute, hour, day, month, weekday.";
  return hour === "*" ? `Every hour, at minute ${minute}.` : `Every ${DAYS[Number(day)] ?? "day"} at ${hour.padStart(2, "0")}:${minute.padStart(2, "0")}.`;
}

export function BackupEditor({ stored, ...props }: EditorProps<Backup>) {
  const first: Backup = stored ?? {
    Name: "", BackupType: "Backup", FullBackupFrequency: "0 2 * * *", IncrementalBackupFrequency: "0 * * * *", LocalSettings: { FolderPath: "" },
    TimeZone: Intl.DateTimeFormat().resolvedOptions().timeZone, RetentionPolicy: { MinimumBackupAgeToKeep: "14d" },
  };
  const [{ keep, ...draft }, change] = useDraft({ ...first, keep: first.RetentionPolicy?.Disabled ? "" : timespanText(first.RetentionPolicy?.MinimumBackupAgeToKeep ?? "") });
  const { LocalSettings: local, S3Settings: bucket } = draft;
  const [hasFolder, hasBucket] = [local && !local.Disabled, bucket && !bucket.Disabled];
  function call() {
    const age = timespanOf("The time to keep backups", keep);
    return post(databasePath(props.database, "admin/periodic-backup"), { ...draft, RetentionPolicy: { ...draft.RetentionPolicy, Disabled: !age, MinimumBackupAgeToKeep: age } });
  }
  const cron = (label: string, name: "FullBackupFrequency" | "IncrementalBackupFrequency") =>
    <Field label={label} value={draft[name] ?? ""} hint={sentence(draft[name])} onChange={(value) => change({ [name]: value || null })} />;
  if (!may("operator") && (stored?.S3Settings || stored?.BackupEncryptionSettings?.EncryptionMode === "UseProvidedKey")) {
    return <p class="note">This task has keys that your certificate may not read, so only an operator can edit it.</p>;
  }
  return (
    <TaskFrame {...props} draft={draft} change={change} call={call}>
      <Field label="To a folder of the server" type="checkbox" value={hasFolder ? "true" : ""} onChange={(value) => change({ LocalSettings: value ? { ...first.LocalSettings, Disabled: false } : null })} />
      {local && hasFolder && <Field label="Folder" required value={local.FolderPath ?? ""} placeholder="/var/backups/pynori" hint="On the node that runs the task. Use another disk than that of the data." onChange={(FolderPath) => change({ LocalSettings: { ...local, FolderPath } })} />}
      <Field label="To an S3 bucket" type="checkbox" value={hasBucket ? "true" : ""} onChange={(value) => change({ S3Settings: value ? { ...first.S3Settings, Disabled: false } : null })} />
      {hasBucket && <div class="columns">{bucketFields(bucket).map((each) => <Field {...each} onChange={(value) => change({ S3Settings: { ...bucket, [each.name]: value || null } })} />)}</div>}
      <div class="columns">
        {cron("Full backups", "FullBackupFrequency")}
        {cron("Incremental backups", "IncrementalBackupFrequency")}
        <Field label="Time zone" value={draft.TimeZone ?? ""} placeholder="the server's" onChange={(value) => change({ TimeZone: value || null })} />
        <Field label="Keep backups for" value={keep} placeholder="ever" onChange={(value) => change({ keep: value })} />
      </div>
      <Field label="Type" value={draft.BackupType ?? "Backup"} onChange={(BackupType) => change({ BackupType })}
        options={[["Backup", "Backup: smaller; a restore rebuilds the indexes"], ["Snapshot", "Snapshot: with the indexes; faster to restore"]]} />
    </TaskFrame>
  );
}
