// Lists the backups in a folder or a bucket, and restores one as a new database.
import { useState } from "preact/hooks";
import { count } from "../../format";
import { Action } from "../../parts/Action";
import { Empty, Moment } from "../../parts/basics";
import { Badge, Loaded } from "../../parts/display";
import { Field, type Values } from "../../parts/Field";
import { Form } from "../../parts/Form";
import { List } from "../../parts/List";
import { Operation, type Started } from "../../parts/Operation";
import { link, linkWith, replace, route } from "../../route";
import { databasePath, pathOf, post, useAnswer } from "../../server";
import { nodeTag } from "../../session";
import { useNodeTags } from "../cluster/topology";
import { type Destinations, keyOf, PLACES, placeFields, placeOf } from "./destination";

const SHOWN_STEP = 100;

/** A backup file, which stands for a state of the database that can be restored. */
interface Point {
  DateTime: string;
  FileName: string;
  DatabaseName: string;
  NodeTag: string;
  IsIncremental: boolean;
  IsSnapshotRestore: boolean;
  IsEncrypted: boolean;
  Documents?: number | null;
  Error?: string | null;
  Doubt?: string | null;
}

const listing = ({ LocalSettings: local, S3Settings: bucket }: Destinations) =>
  post(pathOf("admin/restore/points", { type: local ? "Local" : "S3" }), local ?? bucket!);

function RestoreButton({
  point,
  place,
  nodeTags,
  onStarted,
}: {
  point: Point;
  place: Destinations;
  nodeTags: string[];
  onStarted: (id: number, name: string) => void;
}) {
  const source = place.LocalSettings
    ? { Type: "Local", BackupLocation: place.LocalSettings.FolderPath }
    : { Type: "S3", Settings: place.S3Settings };
  const call = ({ name, key, isClear, tasks, copies }: Values) =>
    post("admin/restore/database", {
      ...source,
      DatabaseName: name.trim(),
      LastFileNameToRestore: point.FileName,
      DisableOngoingTasks: !tasks,
      StartOngoingTasks: Boolean(tasks),
      BackupEncryptionSettings: keyOf(key),
      InTheClear: Boolean(isClear),
      ReplicationFactor: copies ? Number(copies) : null,
    });
  const placement = {
    name: "copies",
    label: "Replication factor",
    options: [["", "As the original had"] as const, ...nodeTags.map((_, index) => `${index + 1}`)],
    hint: "It is restored on this node, and then copied to the others.",
  };
  const encryption = [
    {
      name: "key",
      label: "Key of the backup",
      type: "password",
      required: true,
      hint: "If the original was encrypted, this key also encrypts the new database.",
    },
    { name: "isClear", label: "Do not encrypt the new database", type: "checkbox" },
  ];
  return (
    <Action<Started>
      label="Restore"
      title={`Restore ${point.DatabaseName} as a new database`}
      call={call}
      done="The restore has started."
      onResult={(started, { name }) => onStarted(started.OperationId, name.trim())}
      fields={[
        { name: "name", label: "Name of the new database", value: `${point.DatabaseName}-restored`, required: true },
        ...(nodeTags.length > 1 ? [placement] : []),
        ...(point.IsEncrypted ? encryption : []),
        {
          name: "tasks",
          type: "checkbox",
          label: "Start its tasks",
          hint: "They write to the same targets as those of the original.",
        },
      ]}
    >
      <p>
        It has the state of <Moment utc={point.DateTime} />.
      </p>
    </Action>
  );
}

/** Lists the backups in one folder or bucket, and shows the progress of a restore. */
function Points({ place }: { place: Destinations }) {
  const [started, setStarted] = useState<{ id: number; name: string }>();
  const [shown, setShown] = useState(SHOWN_STEP);
  const nodeTags = useNodeTags() ?? [];
  const answer = useAnswer<{ List: Point[] }>(listing(place));
  return (
    <>
      {started && (
        <Operation id={started.id} label={`The restore of ${started.name}`}>
          {() => (
            <p>
              The database <a href={link("databases/documents", { database: started.name })}>{started.name}</a> was
              restored.
            </p>
          )}
        </Operation>
      )}
      {place.LocalSettings && nodeTags.length > 1 && (
        <p class="quiet">
          The folder is read on node {nodeTag.value}. For backups on the disk of another node, open its Studio.
        </p>
      )}
      <Loaded answer={answer}>
        {({ List: points }) => (
          <>
            <List
              label="Backups"
              rows={points.slice(0, shown)}
              keyOf={(point) => point.FileName}
              columns={[
                { title: "State of", cell: (point) => <Moment utc={point.DateTime} /> },
                {
                  title: "Database",
                  kind: "wrap",
                  cell: (point) => (
                    <>
                      {point.DatabaseName}
                      {(point.Error ?? point.Doubt) && <p class="trouble">{point.Error ?? point.Doubt}</p>}
                    </>
                  ),
                },
                { title: "Node", cell: (point) => point.NodeTag },
                {
                  title: "Type",
                  cell: (point) => (
                    <>
                      {point.IsIncremental ? "incremental" : point.IsSnapshotRestore ? "snapshot" : "full"}{" "}
                      {point.IsEncrypted && <Badge text="encrypted" isPlain />}
                    </>
                  ),
                },
                {
                  title: "Documents",
                  kind: "number",
                  cell: (point) => point.Documents != null && count(point.Documents),
                },
                {
                  title: "Actions",
                  kind: "actions",
                  cell: (point) => (
                    <RestoreButton
                      point={point}
                      place={place}
                      nodeTags={nodeTags}
                      onStarted={(id, name) => setStarted({ id, name })}
                    />
                  ),
                },
              ]}
            >
              <Empty title="There are no backups">
                <p>Give the folder that the backup task names. It must be readable on this node.</p>
              </Empty>
            </List>
            {points.length > shown && (
              <div class="bar">
                <button type="button" onClick={() => setShown(shown + SHOWN_STEP)}>
                  Show older ones
                </button>
              </div>
            )}
          </>
        )}
      </Loaded>
    </>
  );
}

/**
 * Lets the user choose a folder or bucket, by default the `scheduled` one, and lists its backups. A folder is kept in
 * the URL. A bucket is not, because its settings include secret keys.
 */
function Choice({ scheduled }: { scheduled?: Destinations }) {
  const { folder } = route.value.given;
  const [bucket, setBucket] = useState<Destinations>();
  const place = bucket ?? (folder ? { LocalSettings: { FolderPath: folder } } : scheduled);
  const [type, setType] = useState(place && !place.LocalSettings ? "S3" : "Local");
  function choose(_: unknown, values: Values) {
    setBucket(type === "S3" ? placeOf(type, values) : undefined);
    replace(linkWith({ folder: values.folder?.trim() }));
  }
  return (
    <>
      <div class="box narrow">
        <Field label="The backups are in" options={PLACES} value={type} onChange={setType} />
        <Form
          key={type}
          label="List backups"
          hasChanges={false}
          fields={placeFields(type, { ...scheduled, ...place }, { required: true })}
          call={(values) => listing(placeOf(type, values))}
          onDone={choose}
        />
      </div>
      {place && <Points place={place} />}
    </>
  );
}

/** Begins with the destination of the first backup task of the database or, without a database, of the server. */
export function Restore({ database }: { database?: string }) {
  const answer = useAnswer<{ PeriodicBackups?: Destinations[]; Results?: Destinations[] }>({
    path: database ? databasePath(database, "admin/record") : "admin/configuration/server-wide/tasks",
  });
  return (
    <Loaded answer={answer}>
      {({ PeriodicBackups, Results }) => (
        <Choice
          scheduled={(PeriodicBackups ?? Results)?.find(
            (backup) => backup.LocalSettings?.FolderPath || backup.S3Settings,
          )}
        />
      )}
    </Loaded>
  );
}
