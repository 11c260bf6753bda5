// A folder or a bucket, as backups, restores and Parquet files name it.
import type { FieldSpec, Values } from "../../parts/actions";

export type Bucket = Record<string, string | boolean | null | undefined>;

const BUCKET_FIELDS: FieldSpec[] = [
  { name: "BucketName", label: "Bucket", required: true },
  { name: "RemoteFolderName", label: "Folder in the bucket" },
  { name: "AwsRegionName", label: "Region", placeholder: "us-east-1" },
  { name: "CustomServerUrl", label: "Endpoint", placeholder: "Amazon S3" },
  { name: "AwsAccessKey", label: "Access key" },
  { name: "AwsSecretKey", label: "Secret key", type: "password" },
];

export const PLACES = [["Local", "A folder of the server"], ["S3", "An S3 bucket"]] as const;

export const bucketFields = (bucket?: Bucket | null) => BUCKET_FIELDS.map((each) => ({ ...each, value: String(bucket?.[each.name] ?? "") }));

export const bucketOf = (values: Values, earlier?: Bucket | null): Bucket =>
  ({ ...earlier, ...Object.fromEntries(BUCKET_FIELDS.map(({ name }) => [name, values[name]?.trim() || null])) });
