// The backup tasks of a database: what each has done and will do next, and buttons that run it now.
import { useEffect, useState } from "preact/hooks";
import { counted, shellWord, size } from "../format";
import { Empty, Heading, Moment, Pending } from "../parts/basics";
import { ask, databasePath, refresh, urlOf, useAnswer } from "../server";

const RUNNING_POLL_MS = 1_000;
const IDLE_POLL_MS = 10_000;

interface Task {
  TaskId: number;
  TaskName: string;
  TaskType: string;
  TaskState: string;
  Error?: string;
  IsEncrypted: boolean;
  ResponsibleNode: { NodeTag?: string };
  LastFullBackup?: string;
  LastIncrementalBackup?: string;
  NextBackup?: { DateTime: string; IsFull: boolean };
  OnGoingBackup?: { SizeInBytes: number; Documents: { ReadCount: number } };
  DestinationStatus: Record<string, { BackupDirectory?: string; ChainSizeInBytes: number }>;
}

const when = (utc?: string) => (utc ? <Moment utc={utc} /> : "none");

function Card({ database, task }: { database: string; task: Task }) {
  const { NextBackup: next, OnGoingBackup: running } = task;
  const [outcome, setOutcome] = useState<{ node?: string; error?: string }>({});
  const trouble = task.TaskState !== "Enabled" ? "disabled" : task.Error && "failed";
  const error = outcome.error ?? task.Error;
  async function start(isFull: boolean) {
    const path = databasePath(database, "admin/backup/database", { taskId: task.TaskId, isFullBackup: String(isFull) });
    const answer = await ask<{ ResponsibleNode: string }>({ path, body: "{}" });
    setOutcome({ node: answer.value?.ResponsibleNode, error: answer.error });
    refresh();
  }
  return (
    <li>
      <div class="bar">
        <h2 class="grow">{task.TaskName}</h2>
        {task.IsEncrypted && <span class="badge">encrypted</span>}
        <span class={trouble ? "badge warning" : "badge"}>{trouble || `on node ${task.ResponsibleNode.NodeTag}`}</span>
      </div>
      <dl>
        <div><dt>Last full backup</dt><dd>{when(task.LastFullBackup)}</dd></div>
        <div><dt>Last incremental backup</dt><dd>{when(task.LastIncrementalBackup)}</dd></div>
        <div><dt>Next backup{next && (next.IsFull ? ", full" : ", incremental")}</dt><dd>{when(next?.DateTime)}</dd></div>
        {Object.values(task.DestinationStatus).map((each) => each.BackupDirectory && (
          <div class="wide"><dt>Newest chain, {size(each.ChainSizeInBytes)}</dt><dd><code>{each.BackupDirectory}</code></dd></div>
        ))}
      </dl>
      {error && <pre class="error" role="alert">{error}</pre>}
      <div class="bar">
        <button class="primary" disabled={Boolean(running)} onClick={() => start(true)}>Back up now</button>
        <button disabled={Boolean(running) || !task.LastFullBackup} onClick={() => start(false)}>Back up changes</button>
        <span class="quiet" role="status">
          {running
            ? `Running: ${counted(running.Documents.ReadCount, "item")}, ${size(running.SizeInBytes)}`
            : outcome.node && `Node ${outcome.node} accepted the request.`}
        </span>
      </div>
    </li>
  );
}

export function Backups({ database }: { database: string }) {
  const answer = useAnswer<{ OngoingTasks: Task[] }>({ path: databasePath(database, "tasks") });
  const tasks = answer.value?.OngoingTasks.filter((each) => each.TaskType === "Backup");
  useEffect(() => {
    const timer = setTimeout(refresh, tasks?.some((each) => each.OnGoingBackup) ? RUNNING_POLL_MS : IDLE_POLL_MS);
    return () => clearTimeout(timer);
  }, [answer]);
  return (
    <>
      <Heading title="Backups" />
      <p class="quiet">
        <strong>A replica is not a backup.</strong> A deleted or expired document disappears from every replica, and from a
        delayed one after its delay. A backup keeps the earlier state.
      </p>
      {!tasks ? <Pending answer={answer} /> : tasks.length ? (
        <ul class="cards tasks">{tasks.map((each) => <Card key={each.TaskId} database={database} task={each} />)}</ul>
      ) : (
        <Empty title="This database has no scheduled backup">
          <p><code>pynori backup schedule {shellWord(urlOf(encodeURIComponent(database)))} FOLDER --keep-for 14d</code></p>
        </Empty>
      )}
    </>
  );
}
