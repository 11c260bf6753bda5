// Small parts that show a response, a state or a time, and filters whose values are kept in the URL.
import type { ComponentChildren } from "preact";
import { dateOf, duration } from "../format";
import { linkWith, replace, route } from "../route";
import type { Answer } from "../server";
import { hasUnsavedWork } from "../unsaved";
import { Pending, Problem } from "./basics";
import { useKept } from "./draft";
import { Field, type FieldSpec } from "./Field";
import "../administration.css";

export const seconds = (value: number) => duration(value * 1_000);

/**
 * Draws `children` with the value of a response. Until there is one, it shows "Loading" or the error. While the user
 * has unsaved work, a failed refresh leaves the last value in place, because `children` may hold that work.
 */
export function Loaded<Value>({
  answer,
  children,
}: {
  answer: Answer<Value>;
  children: (value: Value) => ComponentChildren;
}) {
  const last = useKept(answer.value);
  const value = answer.value ?? (answer.error && hasUnsavedWork() ? last : undefined);
  if (!value) return <Pending answer={answer} />;
  return (
    <>
      {!answer.value && <Problem error={answer.error} />}
      {children(value)}
    </>
  );
}

export const Badge = ({ text, isBad, isPlain }: { text: string; isBad?: boolean; isPlain?: boolean }) => (
  <span class={isBad ? "badge warning" : isPlain ? "badge plain" : "badge"}>{text}</span>
);

export function Facts({ facts }: { facts: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts box">
      {Object.entries(facts).map(([name, value]) => (
        <div>
          <dt>{name}</dt>
          <dd>{value ?? "–"}</dd>
        </div>
      ))}
    </dl>
  );
}

/** Shows a timestamp relative to now, as in "5 min ago" or "in 2 h". */
export function Ago({ utc }: { utc?: string | null }) {
  if (!utc) return <span class="quiet">never</span>;
  const ms = Date.now() - dateOf(utc).getTime();
  const text = Math.abs(ms) < 5_000 ? "just now" : ms > 0 ? `${duration(ms)} ago` : `in ${duration(-ms)}`;
  return (
    <time dateTime={utc} title={`${dateOf(utc).toLocaleString()} (${utc})`}>
      {text}
    </time>
  );
}

export const Clock = ({ utc }: { utc: string }) => (
  <time dateTime={utc} title={utc}>
    {dateOf(utc).toLocaleTimeString()}
  </time>
);

/** Shows a field whose value is kept in the URL under `name`. `otherwise` is its default. */
export function Argument({
  name,
  otherwise = "",
  ...rest
}: {
  name: string;
  otherwise?: string;
  label: string;
  options?: FieldSpec["options"];
  placeholder?: string;
}) {
  return (
    <Field
      {...rest}
      value={route.value.given[name] ?? otherwise}
      onChange={(value) => replace(linkWith({ [name]: value }))}
    />
  );
}

/** A column of figures, by which a list can be sorted. */
export const numberColumn = <Name extends string>(title: string, name: Name, format: (value: number) => string) => ({
  title,
  kind: "number" as const,
  sort: (row: Record<Name, number>) => row[name],
  cell: (row: Record<Name, number>) => (row[name] == null ? "–" : format(row[name])),
});

/** Returns the rows whose text contains the URL's `filter` argument, case-insensitively. */
export function filtered<Row>(rows: readonly Row[], textOf: (row: Row) => string): Row[] {
  const wanted = route.value.given.filter?.toLowerCase() ?? "";
  return rows.filter((row) => textOf(row).toLowerCase().includes(wanted));
}
