// Chooses the page of the manual that explains what is on the screen.
import type { PageEntry } from "./pages";
import type { Arguments } from "./route";

export const FIRST_GUIDE = "index.md";

/** The tabs and the types of tasks that have a guide of their own. */
const GUIDES_BY_TOPIC = new Map(
  Object.entries({
    Attachments: "attachments.md",
    Backup: "backup.md",
    Backups: "backup.md",
    CdcSink: "cdc.md",
    Certificates: "security.md",
    Clients: "client-settings.md",
    Counters: "counters.md",
    Expiration: "expiration.md",
    Limits: "tenants.md",
    OlapEtl: "etl-parquet.md",
    QueueEtl: "etl-queues.md",
    RavenEtl: "etl-documents.md",
    Replication: "replication.md",
    Restore: "restore.md",
    Revisions: "revisions.md",
    "Running queries": "slow-queries.md",
    Schemas: "schemas.md",
    Settings: "settings.md",
    "Slow queries": "slow-queries.md",
    Snapshots: "key-value-operations.md",
    SqlEtl: "etl-sql.md",
    Subscription: "subscriptions.md",
    "Time series": "time-series.md",
    Tokens: "tokens.md",
  }),
);

export const guideOf = (entry: PageEntry | undefined, { view, type }: Arguments) =>
  GUIDES_BY_TOPIC.get(view ?? type ?? "") ?? entry?.guide ?? FIRST_GUIDE;
