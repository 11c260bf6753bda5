// Lists the backups in a folder or a bucket, and restores one as a new database.
import { useState } from "preact/hooks";
import { count } from "../../format";
import { Action, Field, Form, type Values } from "../../parts/actions";
import { Empty, Moment } from "../../parts/basics";
import { List } from "../../parts/List";
import { Operation, type Started } from "../../parts/Operation";
import { link } from "../../route";
import { databasePath, pathOf, useAnswer } from "../../server";
import { Badge, post } from "../operations/shared";
import { PLACES, bucketFields, bucketOf } from "./destination";

interface Point {
  DateTime: string;
  FileName: string;
  DatabaseName: string;
  IsIncremental: boolean;
  IsSnapshotRestore: boolean;
  IsEncrypted: boolean;
  Documents?: number;
}

type Scheduled = { PeriodicBackups: { LocalSettings?: { FolderPath?: string } }[] };

function RestoreButton({ point, source, onStarted }: { point: Point; source: object; onStarted: (id: number, name: string) => void }) {
  const call = ({ name, key, tasks }: Values) => post("admin/restore/database", {
    ...source, DatabaseName: name.trim(), LastFileNameToRestore: point.FileName, DisableOngoingTasks: !tasks, StartOngoingTasks: Boolean(tasks),
    ...(key?.trim() && { EncryptionKey: key.trim(), BackupEncryptionSettings: { EncryptionMode: "UseProvidedKey", Key: key.trim() } }),
  });
  return (
    <Action<Started> label="Restore" title={`Restore ${point.DatabaseName} as a new database`} call={call} done="The restore has started."
      onDone={(started, { name }) => onStarted(started.OperationId, name.trim())} fields={[
        { name: "name", label: "Name of the new database", value: `${point.DatabaseName}-restored`, required: true },
        ...(point.IsEncrypted ? [{ name: "key", label: "Encryption key", type: "password", hint: "The key of the backup. It also encrypts the new database." }] : []),
        { name: "tasks", type: "checkbox", label: "Start its tasks", hint: "They write to the same targets as those of the original." },
      ]}><p>It has the state of <Moment utc={point.DateTime} />.</p></Action>
  );
}

export function Restore({ database }: { database?: string }) {
  const record = useAnswer<Scheduled>(database ? { path: databasePath(database, "admin/record") } : undefined).value;
  const folder = record?.PeriodicBackups.map((each) => each.LocalSettings?.FolderPath).find(Boolean);
  const [type, setType] = useState("Local");
  const [found, setFound] = useState<{ points: Point[]; source: object }>();
  const [started, setStarted] = useState<{ id: number; name: string }>();
  const isLocal = type === "Local";
  return (
    <>
      <div class="box narrow">
        <Field label="The backups are in" options={PLACES} value={type} onChange={setType} />
        <Form<{ List: Point[] }> key={type} label="List backups" fields={isLocal ? [{ name: "folder", label: "Folder", value: folder, required: true }] : bucketFields()}
          call={(values) => post(pathOf("admin/restore/points", { type }), isLocal ? { FolderPath: values.folder } : bucketOf(values))}
          onDone={({ List: points }, values) => setFound({ points, source: isLocal ? { Type: type, BackupLocation: values.folder } : { Type: type, Settings: bucketOf(values) } })} />
      </div>
      {started && (
        <Operation id={started.id} label={`The restore of ${started.name}`}>
          {() => <p>The database <a href={link("databases/documents", { database: started.name })}>{started.name}</a> was restored.</p>}
        </Operation>
      )}
      {found && (
        <List label="Backups" rows={found.points} keyOf={(each) => each.FileName} columns={[
          { title: "State of", cell: (each) => <Moment utc={each.DateTime} /> },
          { title: "Database", cell: (each) => each.DatabaseName },
          { title: "Type", cell: (each) => <>{each.IsIncremental ? "incremental" : each.IsSnapshotRestore ? "snapshot" : "full"} {each.IsEncrypted && <Badge text="encrypted" isPlain />}</> },
          { title: "Documents", kind: "number", cell: (each) => each.Documents != null && count(each.Documents) },
          { title: "Actions", kind: "actions", cell: (each) => <RestoreButton point={each} source={found.source} onStarted={(id, name) => setStarted({ id, name })} /> },
        ]}><Empty title="There are no backups"><p>Give the folder that the backup task names.</p></Empty></List>
      )}
    </>
  );
}
