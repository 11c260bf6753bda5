// Snapshots of the key-value service: their schedules, and the files in a folder or a bucket.
import { useState } from "preact/hooks";
import { counted, size } from "../../format";
import { parseCount } from "../../formValues";
import { Action } from "../../parts/Action";
import { Empty, Moment } from "../../parts/basics";
import { DefinitionForm } from "../../parts/DefinitionForm";
import { useDefinitionDraft } from "../../parts/definitionDraft";
import { Ago, Badge, Loaded } from "../../parts/display";
import { Field, type Values } from "../../parts/Field";
import { Form } from "../../parts/Form";
import { List } from "../../parts/List";
import { Operation, type Started } from "../../parts/Operation";
import { linkWith, route, useLeave } from "../../route";
import { POLL_MS, pathOf, post, useAnswer } from "../../server";
import {
  type Backup,
  type BackupDraft,
  BackupFields,
  backupDefinition,
  backupDraft,
  newBackup,
} from "../tasks/BackupEditor";
import { type Destinations, keyOf, PLACES, placeFields, placeOf } from "../tasks/destination";
import { inWords } from "../tasks/Schedule";

/** A schedule of snapshots, as the server lists it. */
interface Planned {
  Name: string;
  FullBackupFrequency?: string;
  Destinations: string[];
  IsEncrypted: boolean;
  ResponsibleNode?: string;
  NextAt?: string;
  LastSuccessAt?: string;
  Error?: string;
}

const SHARD_FIELD = { name: "shard", label: "Only the shard", placeholder: "all shards" };

/** Converts the form's shard and encryption key to the fields of a snapshot or restore request. */
const chosen = ({ shard, key }: Values) => ({
  Shard: parseCount("The shard", shard),
  BackupEncryptionSettings: keyOf(key),
});

/** Edits the schedule with a name or, without one, a new schedule. */
function ScheduleEditor({ name }: { name?: string }) {
  const leave = useLeave();
  const editing = useDefinitionDraft<Backup, BackupDraft>({
    noun: "schedule",
    source: name ? { kind: "snapshot-schedule", name } : undefined,
    toDraft: (schedule) =>
      backupDraft(schedule ?? { ...newBackup(), Name: "Snapshot", IncrementalBackupFrequency: null }),
    toDefinition: backupDefinition,
    call: (schedule) => ({ method: "PUT", path: "admin/shards/schedules", body: schedule }),
  });
  const { draft, change } = editing;
  const close = () => leave(linkWith({ schedule: "", name: "" }));
  return (
    <div class="narrow">
      <DefinitionForm editing={editing} done="The schedule was saved." onDone={close} onCancel={close}>
        {name ? (
          <h2>{name}</h2>
        ) : (
          <Field label="Name" required value={draft.Name} onChange={(Name) => change({ Name })} />
        )}
        <BackupFields draft={draft} change={change} testPath="admin/backup/test" isOnlyFull />
      </DefinitionForm>
    </div>
  );
}

/**
 * Lists the snapshots in a folder or bucket, and lets the user take or restore one. It begins with `folder` or, without
 * one, with the node's default folder.
 */
function Files({ folder }: { folder?: string }) {
  const [type, setType] = useState("Local");
  const [given, setGiven] = useState<Destinations>();
  const place = given ?? (folder ? { LocalSettings: { FolderPath: folder } } : {});
  const [started, setStarted] = useState<{ id: number; label: string }>();
  const answer = useAnswer<{ Location: string; Snapshots: { Name: string; SizeBytes: number; At: string }[] }>(
    post("admin/shards/snapshots", place),
  );
  /** Returns a callback that shows the progress of the started operation under this label. */
  const watch =
    (label: string) =>
    ({ OperationId: id }: Started) =>
      setStarted({ id, label });
  return (
    <>
      <div class="bar">
        <h2 class="grow">
          Snapshots
          {answer.value && (
            <>
              {" "}
              in <code>{answer.value.Location}</code>
            </>
          )}
        </h2>
        <Action<Started>
          label="Take a snapshot"
          kind="primary"
          done="The snapshot has started."
          onResult={watch("The snapshot")}
          fields={[
            SHARD_FIELD,
            { name: "key", label: "Encrypt it with the key", type: "password", placeholder: "optional" },
          ]}
          call={(values) => post("admin/shards/snapshot", { ...place, ...chosen(values) })}
        />
      </div>
      <details class="box narrow">
        <summary>Another folder or bucket</summary>
        <div class="stack">
          <Field label="The snapshots are in" options={PLACES} value={type} onChange={setType} />
          <Form
            key={type}
            label="List snapshots"
            hasChanges={false}
            fields={placeFields(type, place, { placeholder: "the node's default folder" })}
            call={(values) => post("admin/shards/snapshots", placeOf(type, values))}
            onDone={(_, values) => setGiven(placeOf(type, values))}
          />
        </div>
      </details>
      {started && (
        <Operation<{ Shards: number }> {...started}>
          {({ Shards: shards }) => `${started.label} of ${counted(shards, "shard")} is complete.`}
        </Operation>
      )}
      <Loaded answer={answer}>
        {({ Snapshots: files }) => (
          <List
            label="Snapshots"
            rows={files.toReversed()}
            keyOf={(snapshot) => snapshot.Name}
            columns={[
              { title: "Taken", cell: (snapshot) => <Moment utc={snapshot.At} /> },
              { title: "File", kind: "wrap", cell: (snapshot) => snapshot.Name },
              { title: "Size", kind: "number", cell: (snapshot) => size(snapshot.SizeBytes) },
              {
                title: "Actions",
                kind: "actions",
                cell: ({ Name }) => (
                  <Action<Started>
                    label="Restore"
                    title={`Restore ${Name}?`}
                    done="The restore has started."
                    onResult={watch("The restore")}
                    fields={[
                      SHARD_FIELD,
                      { name: "key", label: "Key of the snapshot", type: "password", placeholder: "if it has its own" },
                      {
                        name: "replaces",
                        type: "checkbox",
                        label: "Overwrite shards that have keys",
                        hint: "All that was stored in them since the snapshot is lost.",
                      },
                    ]}
                    call={(values) =>
                      post("admin/shards/restore", {
                        ...place,
                        ...chosen(values),
                        Name,
                        Replace: Boolean(values.replaces),
                      })
                    }
                  />
                ),
              },
            ]}
          >
            <Empty title="There are no snapshots here">
              <p>Take one, or choose another folder or bucket.</p>
            </Empty>
          </List>
        )}
      </Loaded>
    </>
  );
}

/** Lists the schedules and, below them, the snapshots in the first local folder that a schedule writes to. */
function Overview() {
  return (
    <Loaded answer={useAnswer<{ Schedules: Planned[] }>({ path: "admin/shards/schedules" }, POLL_MS)}>
      {({ Schedules: schedules }) => (
        <>
          <div class="bar">
            <h2 class="grow">Schedules</h2>
            <a class="button" href={linkWith({ schedule: "new" })}>
              New schedule
            </a>
          </div>
          <List
            label="Schedules"
            rows={schedules}
            keyOf={(schedule) => schedule.Name}
            columns={[
              {
                title: "Schedule",
                kind: "wrap",
                cell: (schedule) => (
                  <>
                    {schedule.Name} {schedule.IsEncrypted && <Badge text="encrypted" isPlain />}
                    <small>{schedule.Destinations.join(", ")}</small>
                    {schedule.Error && <p class="trouble">Failed {schedule.Error}</p>}
                  </>
                ),
              },
              {
                title: "When",
                cell: ({ FullBackupFrequency: cron, NextAt: next }) => (
                  <>
                    {cron && (inWords(cron) ?? cron)}
                    <small>
                      {next ? (
                        <>
                          next <Ago utc={next} />
                        </>
                      ) : (
                        "disabled"
                      )}
                    </small>
                  </>
                ),
              },
              { title: "Node", cell: (schedule) => schedule.ResponsibleNode },
              { title: "Last success", cell: (schedule) => <Ago utc={schedule.LastSuccessAt} /> },
              {
                title: "Actions",
                kind: "actions",
                cell: ({ Name: name }) => (
                  <>
                    <a class="button" href={linkWith({ schedule: "edit", name })}>
                      Edit
                    </a>
                    <Action
                      done="The schedule was deleted."
                      label="Delete"
                      kind="danger"
                      title={`Delete the schedule ${name}?`}
                      call={{ method: "DELETE", path: pathOf("admin/shards/schedules", { name }) }}
                    >
                      <p>Its snapshots are kept.</p>
                    </Action>
                  </>
                ),
              },
            ]}
          >
            <p class="note">
              No snapshot is scheduled. A replica is not a backup: a deleted key disappears from every replica.
            </p>
          </List>
          <Files
            folder={schedules
              .flatMap((schedule) => schedule.Destinations)
              .find((destination) => destination.startsWith("/"))}
          />
        </>
      )}
    </Loaded>
  );
}

export function Snapshots() {
  const { schedule, name } = route.value.given;
  return schedule ? <ScheduleEditor key={name} name={name} /> : <Overview />;
}
