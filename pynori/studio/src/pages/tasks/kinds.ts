// The types of tasks, and a task as the server lists it.
import type { Need } from "../../session";

/** The type of a connection string. */
export type StringType = "Raven" | "Sql" | "Olap" | "Queue";

export interface Kind {
  title: string;
  purpose: string;
  /** The field of the database record with the definitions. */
  list?: string;
  stringType?: StringType;
}

export const KINDS: Record<string, Kind> = {
  Backup: { title: "Backup", list: "PeriodicBackups", purpose: "Write full and incremental backups on a schedule." },
  Replication: {
    title: "External replication",
    list: "ExternalReplications",
    stringType: "Raven",
    purpose: "Send every change to another database.",
  },
  Subscription: { title: "Subscription", purpose: "Deliver the documents of a query to a worker, at least once." },
  RavenEtl: {
    title: "ETL to a database",
    list: "RavenEtls",
    stringType: "Raven",
    purpose: "Transform documents for another Pynori or RavenDB database.",
  },
  SqlEtl: {
    title: "ETL to SQL",
    list: "SqlEtls",
    stringType: "Sql",
    purpose: "Keep tables of PostgreSQL, MySQL or SQLite up to date.",
  },
  OlapEtl: {
    title: "ETL to Parquet",
    list: "OlapEtls",
    stringType: "Olap",
    purpose: "Write files for analytics to a folder or a bucket.",
  },
  QueueEtl: {
    title: "ETL to a queue",
    list: "QueueEtls",
    stringType: "Queue",
    purpose: "Publish messages to Kafka or RabbitMQ.",
  },
  CdcSink: {
    title: "Change data capture",
    list: "CdcSinks",
    stringType: "Sql",
    purpose: "Follow tables of PostgreSQL as documents.",
  },
};

export const permissionFor = (type: string): Need => (type === "Subscription" ? "write" : "admin");

/** Tells whether a task is ETL or change data capture, which can be reset to start from the beginning. */
export const isPipeline = (type: string) => type.endsWith("Etl") || type === "CdcSink";

export interface Task {
  TaskId: number;
  TaskName: string;
  TaskType: string;
  TaskState: string;
  Error?: string | null;
  ResponsibleNode: { NodeTag?: string; NodeUrl?: string };
  MentorNode?: string | null;
  PinToMentorNode?: boolean;
  Address?: string;
  DestinationDatabase?: string;
  DestinationUrl?: string;
  Query?: string;
  IsEncrypted?: boolean;
  IsServerWide?: boolean;
  LastFullBackup?: string | null;
  LastIncrementalBackup?: string | null;
  NextBackup?: { DateTime: string; IsFull: boolean } | null;
  OnGoingBackup?: { SizeInBytes: number; Documents: { ReadCount: number } } | null;
  DestinationStatus?: Record<
    string,
    { BackupDirectory?: string | null; ChainSizeInBytes: number | null; CurrentAt?: string | null }
  >;
}

/** What all definitions have. An editor keeps the properties that it has no field for. */
export interface Common {
  TaskId?: number;
  Name: string;
  ConnectionStringName?: string;
  /** Of an ETL task to a queue. It follows from the connection string. */
  BrokerType?: string;
  MentorNode?: string | null;
  PinToMentorNode?: boolean;
  AllowEtlOnNonEncryptedChannel?: boolean;
}

export interface EditorProps {
  database: string;
  type: string;
  /** Is absent for a new task. */
  id?: string;
}

/** Returns the options of `useDefinitionDraft` that all editors of tasks share. */
export const taskOptions = ({ database, type, id }: EditorProps) => ({
  noun: "task",
  source: id ? { database, kind: type === "Subscription" ? "subscription" : "task", name: id } : undefined,
});
