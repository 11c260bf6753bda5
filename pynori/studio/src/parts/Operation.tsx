// A long operation of a database or of the server: its progress, a button that cancels it, and its end.
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { count, size } from "../format";
import { databasePath, pathOf, refresh, useAnswer } from "../server";
import { Action } from "./actions";
import { Problem } from "./basics";

const POLL_MS = 400;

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
  /** What is shown after success. */
  children?: (result: Result) => ComponentChildren;
}

function Watched<Result>({ id, database, label, onEnd, children }: Props<Result>) {
  const [ended, setEnded] = useState<OperationState<Result>>();
  const path = database ? databasePath(database, "operations/state", { id }) : pathOf("operations/state", { id });
  const kill = database ? databasePath(database, "operations/kill", { id }) : pathOf("admin/operations/kill", { id });
  const { value, error, status } = useAnswer<OperationState<Result>>(ended ? undefined : { path }, POLL_MS);
  useEffect(() => {
    if (!value || value.Status === "InProgress") return;
    setEnded(value);
    refresh();
    onEnd?.(value);
  }, [value?.Status]);
  if (ended?.Status === "Faulted") return <Problem error={`${label} failed: ${ended.Result?.Message ?? ended.Result?.Error}`} />;
  if (ended?.Status === "Canceled") return <p class="note" role="status">{label} was cancelled. What it had done is kept.</p>;
  if (ended) return <div class="note" role="status">{children?.(ended.Result!) ?? `${label} is complete.`}</div>;
  const { BytesRead, BytesTotal, Processed = BytesRead, Total = BytesTotal, Message } = value?.Progress ?? {};
  return (
    <div class="bar note">
      <span>{label}</span>
      {Total ? <progress class="grow" aria-label={label} max={Total} value={Processed} /> : <progress class="grow" aria-label={label} />}
      <span class="quiet">{(status !== 404 && error) || (Total ? [Processed ?? 0, Total].map(BytesTotal ? size : count).join(" of ") : Message)}</span>
      <Action label="Cancel" call={{ method: "POST", path: kill }} done="The operation was asked to stop." />
    </div>
  );
}

export const Operation = <Result,>(props: Props<Result>) => <Watched key={props.id} {...props} />;
