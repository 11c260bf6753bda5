// Compares the source and the target of a task, as `pynori etl verify` does, and shows the latest result.
import { count, counted } from "../../format";
import { Action } from "../../parts/Action";
import { documentLink, Problem } from "../../parts/basics";
import { Ago, Badge, Loaded } from "../../parts/display";
import type { FieldSpec, Values } from "../../parts/Field";
import { List } from "../../parts/List";
import { databasePath, post, useAnswer } from "../../server";
import type { Task } from "./kinds";

const POLL_MS = 1_000;

interface Report {
  Outcome: "Equal" | "Different" | "Incomplete";
  Checked: number;
  InFlight: number;
  Repaired: number;
  Counts: Record<string, number>;
  Differences: { Id: string; Kind: string; Detail: string; IsRepaired: boolean; Reason: string | null }[];
  Obstacles: string[];
  Notes: string[];
}

interface Latest {
  Description: { EndTime: string | null };
  State: { Status: string; Progress: { Checked: number } | null; Result: Report & { Message?: string } };
}

const VERDICTS = {
  Equal: "The target matches the source.",
  Different: "The target differs from the source.",
  Incomplete: "No difference is confirmed, but not everything could be compared.",
};

const FIELDS: FieldSpec[] = [
  {
    name: "repair",
    label: "Repair the differences",
    type: "checkbox",
    hint: "The task writes each differing document again. That overwrites the target's version, deletes what the source has deleted, and fires triggers and cascades. Data of which the source has no record is kept.",
  },
  { name: "ignore", label: "Columns or properties to ignore", type: "textarea", placeholder: "One in each line" },
];

const optionsOf = ({ repair, ignore }: Values) => ({
  Repair: Boolean(repair),
  Ignore: ignore
    .split("\n")
    .map((name) => name.trim())
    .filter(Boolean),
});

function Result({ report, endTime }: { report: Report; endTime: string | null }) {
  const figures = Object.entries({ ...report.Counts, repaired: report.Repaired, "still changing": report.InFlight })
    .filter(([, number]) => number)
    .map(([name, number]) => `${count(number)} ${name.toLowerCase()}`);
  const total = Object.values(report.Counts).reduce((sum, number) => sum + number, report.Repaired);
  return (
    <>
      <p class={report.Outcome === "Different" ? "error" : "note"} role="status">
        <strong>{VERDICTS[report.Outcome]}</strong> {counted(report.Checked, "document")} checked <Ago utc={endTime} />
        {figures.length > 0 && `: ${figures.join(", ")}`}.
      </p>
      {[...report.Obstacles, ...report.Notes].map((remark) => (
        <p class="quiet wrapping">{remark}</p>
      ))}
      {report.Differences.length > 0 && (
        <List
          label="Differences"
          rows={report.Differences}
          columns={[
            { title: "Document", cell: ({ Id }) => <a href={documentLink(Id)}>{Id}</a> },
            {
              title: "Finding",
              cell: ({ Kind, IsRepaired }) => (
                <Badge text={`${Kind.toLowerCase()}${IsRepaired ? ", repaired" : ""}`} isBad={!IsRepaired} />
              ),
            },
            {
              title: "Where",
              kind: "wrap",
              cell: ({ Detail, Reason }) => (
                <>
                  {Detail}
                  <small>{Reason}</small>
                </>
              ),
            },
          ]}
        />
      )}
      {total > report.Differences.length && <p class="quiet">The first {report.Differences.length} are listed.</p>}
    </>
  );
}

function Outcome({ latest, path }: { latest: Latest | null; path: string }) {
  if (!latest) return <p class="quiet">Verify compares the source and the target while both are in use.</p>;
  const { Status, Progress, Result: result } = latest.State;
  if (Status === "Completed") return <Result report={result} endTime={latest.Description.EndTime} />;
  if (Status === "Faulted") return <Problem error={`The verification failed: ${result.Message}`} />;
  if (Status === "Canceled") return <p class="note">The verification was cancelled. What it had repaired is kept.</p>;
  return (
    <div class="bar note">
      <span>{counted(Progress?.Checked ?? 0, "document")} checked</span>
      <progress class="grow" aria-label="The verification" />
      <Action<{ WasRunning: boolean }>
        label="Cancel"
        call={{ method: "DELETE", path }}
        check={({ WasRunning }) => !WasRunning && "The verification had already ended."}
        done="The verification was asked to stop."
      />
    </div>
  );
}

export function Verification({ database, task }: { database: string; task: Task }) {
  const path = databasePath(database, "admin/etl/verification", { configurationName: task.TaskName });
  const answer = useAnswer<{ Verification: Latest | null }>({ path }, POLL_MS);
  return (
    <>
      <div class="bar">
        <h2 class="grow">Verification</h2>
        <Action
          label="Verify"
          title={`Verify ${task.TaskName}`}
          disabled={answer.value?.Verification?.State.Status === "InProgress"}
          fields={FIELDS}
          call={(values) => post(path, optionsOf(values))}
          done="The verification has started. It goes on if you leave this page."
        >
          <p class="quiet">It reads all the task's data on both sides. Without a repair, it changes nothing.</p>
        </Action>
      </div>
      <Loaded answer={answer}>{({ Verification: latest }) => <Outcome latest={latest} path={path} />}</Loaded>
    </>
  );
}
