// The documents that an ETL task or a CDC sink has left out, and the buttons that retry or forget them.
import { useState } from "preact/hooks";
import { counted } from "../../format";
import { hasText } from "../../names";
import { Action } from "../../parts/Action";
import { documentLink } from "../../parts/basics";
import { Ago, Loaded } from "../../parts/display";
import { List, type ListColumn } from "../../parts/List";
import { databasePath, POLL_MS, post, useAnswer } from "../../server";
import { may } from "../../session";
import type { Task } from "./kinds";

const ROWS_SHOWN = 100;
const FILTERED_FROM = 10;

interface Failure {
  DocumentId: string;
  TransformationName: string;
  Step: string;
  Error: string;
  At: string;
  /** It waits for other documents, and is retried automatically. */
  IsWaiting?: boolean;
  /** A user has asked for a retry, which the task has not carried out yet. */
  IsDue: boolean;
}

interface Props {
  database: string;
  task: Task;
}

const retryCall = ({ database, task }: Props, given: { documentId?: string; discard?: boolean } = {}) =>
  post(databasePath(database, "admin/etl/retry", { configurationName: task.TaskName, ...given }));

function retryNotice(task: Task, subject: string): string {
  const when = task.TaskState === "Disabled" ? " once the task is enabled" : "";
  return `${subject} will be tried again${when}. What fails again stays on the list.`;
}

function stepOf({ Step, TransformationName }: Failure, task: Task): string {
  if (task.TaskType === "CdcSink") return Step === "Load" ? "when it was stored" : "when its row was mapped";
  return Step === "Load"
    ? `at the target, from the script ${TransformationName}`
    : `in the script ${TransformationName}`;
}

function Rows({ failures, ...props }: Props & { failures: Failure[] }) {
  const { task } = props;
  const [filter, setFilter] = useState("");
  const matching = failures.filter((failure) => hasText(`${failure.DocumentId} ${failure.Error}`, filter));
  const columns: ListColumn<Failure>[] = [
    { title: "Document", cell: ({ DocumentId }) => <a href={documentLink(DocumentId)}>{DocumentId}</a> },
    {
      title: "Error",
      kind: "wrap",
      cell: (failure) => (
        <>
          {failure.Error}
          <small>
            Failed {stepOf(failure, task)}.
            {failure.IsWaiting && " It waits for other documents, and is retried automatically."}
            {failure.IsDue && " A retry is pending."}
          </small>
        </>
      ),
    },
    { title: "Failed", cell: (failure) => <Ago utc={failure.At} /> },
  ];
  // A CDC sink reads all its failed rows again whenever it restarts, which a retry makes it do.
  if (may("admin") && task.TaskType !== "CdcSink")
    columns.push({
      title: "Actions",
      kind: "actions",
      cell: ({ DocumentId: documentId }) => (
        <Action label="Retry" call={retryCall(props, { documentId })} done={retryNotice(task, documentId)} />
      ),
    });
  return (
    <>
      {(filter || failures.length >= FILTERED_FROM) && (
        <div class="bar">
          <input
            type="search"
            aria-label="Filter by id or error"
            placeholder="Filter by id or error"
            value={filter}
            onInput={(event) => setFilter(event.currentTarget.value)}
          />
          {matching.length > ROWS_SHOWN && <span class="quiet">The first {ROWS_SHOWN} are shown.</span>}
        </div>
      )}
      <div class="bounded">
        <List
          label="Failed documents"
          rows={matching.slice(0, ROWS_SHOWN)}
          columns={columns}
          keyOf={(failure) => `${failure.TransformationName} ${failure.DocumentId}`}
        >
          <p class="quiet">{failures.length ? "None matches the filter." : "The task has left out no document."}</p>
        </List>
      </div>
    </>
  );
}

export function FailedDocuments(props: Props) {
  const { database, task } = props;
  const path = databasePath(database, "etl/failures", { configurationName: task.TaskName });
  const answer = useAnswer<{ Results: Failure[] }>({ path }, POLL_MS);
  const total = new Set(answer.value?.Results.map((failure) => failure.DocumentId)).size;
  return (
    <>
      <div class="bar">
        <h2 class="grow">{total ? counted(total, "failed document") : "Failed documents"}</h2>
        {total > 0 && may("admin") && (
          <>
            <Action label="Retry all" call={retryCall(props)} done={retryNotice(task, "The documents")} />
            <Action
              label="Forget all"
              kind="danger"
              title={`Forget the failed documents of ${task.TaskName}?`}
              done="The task will forget its failed documents."
              call={retryCall(props, { discard: true })}
            >
              <p>
                All of them, now {counted(total, "document")}, are taken off the list without another try. Each stays
                missing or out of date until it changes again.
                {task.TaskType === "CdcSink" && " Warnings that a collection may be stale are dismissed too."}
              </p>
            </Action>
          </>
        )}
      </div>
      <Loaded answer={answer}>{({ Results }) => <Rows {...props} failures={Results} />}</Loaded>
    </>
  );
}
