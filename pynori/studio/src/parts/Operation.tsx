// A long operation of a database or of the server: its progress, a button that cancels it, and its end.
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { count, size } from "../format";
import { route } from "../route";
import { databasePath, pathOf, refresh, useAnswer } from "../server";
import { Action } from "./Action";
import { Problem } from "./basics";
import { background, dropBackground } from "./performing";

const POLL_MS = 400;
const ENDED_SHOWN_MS = 6_000;

/** The response of a request that starts an operation. */
export interface Started {
  OperationId: number;
  OperationNodeTag?: string;
}

export interface OperationState<Result> {
  Status: "InProgress" | "Completed" | "Faulted" | "Canceled";
  Progress?: { Processed?: number; Total?: number; BytesRead?: number; BytesTotal?: number; Message?: string };
  Result?: Result & { Message?: string; Error?: string };
}

interface Props<Result> {
  id: number;
  /** Absent for an operation of the server. */
  database?: string;
  label: string;
  onEnd?: (state: OperationState<Result>) => void;
  /** Says what remains of an operation that failed or was cancelled after so many items. */
  describePart?: (processed: number) => string;
  /** What is shown after success. */
  children?: (result: Result) => ComponentChildren;
}

/** Polls an operation, and shows its progress until it ends and then its result. */
function Watched<Result>({ id, database, label, onEnd, describePart, children }: Props<Result>) {
  const [ended, setEnded] = useState<OperationState<Result>>();
  const path = database ? databasePath(database, "operations/state", { id }) : pathOf("operations/state", { id });
  const kill = database ? databasePath(database, "operations/kill", { id }) : pathOf("admin/operations/kill", { id });
  const { value, error, status } = useAnswer<OperationState<Result>>(ended ? undefined : { path }, POLL_MS);
  const hasBegun = useRef(false);
  hasBegun.current ||= Boolean(value);
  useEffect(() => {
    if (!value || value.Status === "InProgress") return;
    setEnded(value);
    refresh();
    onEnd?.(value);
  }, [value?.Status]);
  const part = describePart?.(ended?.Progress?.Processed ?? 0);
  if (ended?.Status === "Faulted")
    return (
      <Problem
        error={[`${label} failed: ${ended.Result?.Message ?? ended.Result?.Error}`, part].filter(Boolean).join("\n")}
      />
    );
  if (ended?.Status === "Canceled")
    return (
      <p class="note" role="status">
        {label} was cancelled. {part ?? "What it had done is kept."}
      </p>
    );
  if (status === 404 && hasBegun.current)
    return (
      <Problem
        error={`${label} is no longer known to this node, which may have been restarted. What it had done is kept.`}
      />
    );
  if (ended)
    return (
      <div class="note" role="status">
        {children?.(ended.Result!) ?? `${label} is complete.`}
      </div>
    );
  const { BytesRead, BytesTotal, Processed = BytesRead, Total = BytesTotal, Message } = value?.Progress ?? {};
  return (
    <div class="bar note">
      <span>{label}</span>
      {Total ? (
        <progress class="grow" aria-label={label} max={Total} value={Processed} />
      ) : (
        <progress class="grow" aria-label={label} />
      )}
      <span class="quiet">
        {(status !== 404 && error) ||
          (Total ? [Processed ?? 0, Total].map(BytesTotal ? size : count).join(" of ") : Message)}
      </span>
      <Action label="Cancel" call={{ method: "POST", path: kill }} done="The operation was asked to stop." />
    </div>
  );
}

/** Shows an operation. If the user leaves the page before it ends, its progress moves to the notices. */
function Followed<Result>(props: Props<Result>) {
  const hasEnded = useRef(false);
  useLayoutEffect(() => {
    const place = () =>
      JSON.stringify([route.value.page, ...["database", "collection", "query"].map((name) => route.value.given[name])]);
    const begun = place();
    const key = `${props.database} ${props.id}`;
    const onEnd = ({ Status }: OperationState<Result>) =>
      Status !== "Faulted" && setTimeout(dropBackground, ENDED_SHOWN_MS, key);
    const moved = (
      <Watched
        id={props.id}
        database={props.database}
        label={props.label}
        describePart={props.describePart}
        onEnd={onEnd}
      />
    );
    return () => {
      const hasLeftPage = place() !== begun;
      if (hasLeftPage && !hasEnded.current) background.value = { ...background.value, [key]: moved };
    };
  }, []);
  return (
    <Watched
      {...props}
      onEnd={(state) => {
        hasEnded.current = true;
        props.onEnd?.(state);
      }}
    />
  );
}

/** Shows the progress of an operation. The key makes it start afresh for another id. */
export const Operation = <Result,>(props: Props<Result>) => <Followed key={props.id} {...props} />;
