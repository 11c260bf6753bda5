// The form fields for a folder or an S3 bucket, which backups, restores, snapshots and Parquet tasks share.
import { useState } from "preact/hooks";
import { checkbox } from "../../formValues";
import { Copy, Problem } from "../../parts/basics";
import { Loaded } from "../../parts/display";
import { Field, type FieldSpec, type Values } from "../../parts/Field";
import { useTest } from "../../parts/Test";
import { post } from "../../server";

export type Bucket = Record<string, string | boolean | null | undefined>;

export interface Destinations {
  LocalSettings?: { FolderPath?: string; Disabled?: boolean } | null;
  S3Settings?: Bucket | null;
  BackupEncryptionSettings?: { EncryptionMode: string; Key?: string | null } | null;
}

const KEY_SIZE_BYTES = 32;

const BUCKET_FIELDS: FieldSpec[] = [
  { name: "BucketName", label: "Bucket", required: true },
  { name: "RemoteFolderName", label: "Folder in the bucket" },
  { name: "AwsRegionName", label: "Region", placeholder: "us-east-1" },
  { name: "CustomServerUrl", label: "Endpoint", placeholder: "Amazon S3" },
  { name: "AwsAccessKey", label: "Access key" },
  { name: "AwsSecretKey", label: "Secret key", type: "password" },
  { name: "ForcePathStyle", label: "The bucket is in the path, not in the host name", type: "checkbox" },
];

export const PLACES = [
  ["Local", "A folder of the server"],
  ["S3", "An S3 bucket"],
] as const;

export const bucketFields = (bucket?: Bucket | null) =>
  BUCKET_FIELDS.map((field) => ({ ...field, value: String(bucket?.[field.name] || "") }));

const settingOf = ({ type }: FieldSpec, value = "") => (type === "checkbox" ? Boolean(value) : value.trim() || null);

export const bucketOf = (values: Values, earlier?: Bucket | null): Bucket => ({
  ...earlier,
  ...Object.fromEntries(BUCKET_FIELDS.map((field) => [field.name, settingOf(field, values[field.name])])),
});

/** Returns the form fields for a folder (type "Local") or a bucket, filled in from `known`. */
export const placeFields = (type: string, known?: Destinations, folder?: Partial<FieldSpec>): FieldSpec[] =>
  type === "Local"
    ? [{ name: "folder", label: "Folder", value: known?.LocalSettings?.FolderPath, ...folder }]
    : bucketFields(known?.S3Settings);

/** Converts the values of `placeFields` to a destination, which is empty if no folder was given. */
export const placeOf = (type: string, values: Values): Destinations =>
  type !== "Local"
    ? { S3Settings: bucketOf(values) }
    : values.folder.trim()
      ? { LocalSettings: { FolderPath: values.folder.trim() } }
      : {};

/** Returns the encryption settings for a typed key, or null if none was typed. */
export const keyOf = (typed = "") => (typed.trim() ? { EncryptionMode: "UseProvidedKey", Key: typed.trim() } : null);

interface Props {
  draft: Destinations;
  change: (changed: Destinations) => void;
}

/**
 * Lets the user choose how backups are encrypted, and generates a key if they get their own. `isEncrypted` tells
 * whether the database is encrypted, and is undefined for a task that belongs to no single database.
 */
function Encryption({
  draft: { BackupEncryptionSettings: settings },
  change,
  isEncrypted,
}: Props & { isEncrypted?: boolean }) {
  const [storedKey] = useState(settings?.Key);
  const { EncryptionMode: mode = "", Key: key } = settings ?? {};
  const usual =
    isEncrypted === undefined ? "As the data is encrypted" : isEncrypted ? "With the key of the database" : "None";
  const fresh = () => btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(KEY_SIZE_BYTES))));
  const choose = (chosen: string) =>
    change({
      BackupEncryptionSettings:
        chosen === "UseProvidedKey" ? keyOf(storedKey ?? fresh()) : chosen ? { EncryptionMode: chosen } : null,
    });
  return (
    <>
      <Field
        label="Encryption"
        value={mode === "UseDatabaseKey" || (mode === "None" && !isEncrypted) ? "" : mode}
        onChange={choose}
        options={[
          ["", usual],
          ["UseProvidedKey", "With a key of its own"],
          ...(isEncrypted ? [["None", "None, although the database is encrypted"] as const] : []),
        ]}
      />
      {mode === "UseProvidedKey" && (
        <div class="bar key">
          <div class="grow">
            <Field
              label="Key"
              required
              type={key === storedKey ? "password" : "text"}
              value={key ?? ""}
              hint="Keep a copy elsewhere. Without it, nobody can restore these files."
              onChange={(Key) => change({ BackupEncryptionSettings: { EncryptionMode: mode, Key } })}
            />
          </div>
          <Copy label="Copy the key" text={key ?? ""} />
        </div>
      )}
    </>
  );
}

/** Where backups go, with a test of that, and how they are encrypted. */
export function DestinationFields(props: Props & { testPath: string; isEncrypted?: boolean }) {
  const {
    draft: { LocalSettings: local, S3Settings: bucket, BackupEncryptionSettings },
    change,
  } = props;
  const [hasFolder, hasBucket] = [local && !local.Disabled, bucket && !bucket.Disabled];
  // The settings of a destination are remembered while its box is unticked, and come back when it is ticked again.
  const [kept, keep] = useState({ local, bucket });
  const test = useTest<{ Success: boolean; Error?: string | null; Messages?: string[] }>("Test the destination", () =>
    post(props.testPath, { LocalSettings: local, S3Settings: bucket, BackupEncryptionSettings }),
  );
  return (
    <>
      <Field
        label="To a folder of the server"
        {...checkbox(hasFolder)}
        onChange={(value) => {
          keep({ ...kept, local: local ?? kept.local });
          change({ LocalSettings: value ? { ...kept.local, Disabled: false } : null });
        }}
      />
      {local && hasFolder && (
        <Field
          label="Folder"
          required
          value={local.FolderPath ?? ""}
          placeholder="/var/backups/pynori"
          hint="On the node that makes the backup. Use another disk than that of the data."
          onChange={(FolderPath) => change({ LocalSettings: { ...local, FolderPath } })}
        />
      )}
      <Field
        label="To an S3 bucket"
        {...checkbox(hasBucket)}
        onChange={(value) => {
          keep({ ...kept, bucket: bucket ?? kept.bucket });
          change({ S3Settings: value ? { ...kept.bucket, Disabled: false } : null });
        }}
      />
      {hasBucket && (
        <div class="columns">
          {bucketFields(bucket).map((field) => (
            <Field
              {...field}
              onChange={(value) => change({ S3Settings: { ...bucket, [field.name]: settingOf(field, value) } })}
            />
          ))}
        </div>
      )}
      <div class="bar">{test.button}</div>
      {test.answer && (
        <Loaded key={test.runCount} answer={test.answer}>
          {(told) =>
            told.Success ? (
              told.Messages?.map((message) => (
                <p class="note" role="status">
                  {message}
                </p>
              ))
            ) : (
              <Problem error={told.Error} />
            )
          }
        </Loaded>
      )}
      <Encryption {...props} />
    </>
  );
}
