// What the documents of a collection look like: each field with its types, its share and its values.
import { useMemo } from "preact/hooks";
import { DEPTH_MAX, FIELDS_MAX, type FieldSummary, fieldsOf } from "../../fields";
import { counted } from "../../format";
import { compareNumbers, isNumber, type JsonObject } from "../../json";
import { Pending } from "../../parts/basics";
import { textOf } from "../../parts/columns";
import { List } from "../../parts/List";
import { useAnswer } from "../../server";
import { isShortened, type PageCall } from "./pagesOf";

const SAMPLE_SIZE = 1_000;
const EXAMPLES = 3;

/** Describes the values of a field: the range of numbers or dates, or else the most common values. */
function summary({ types, values }: FieldSummary): string {
  const numbers = values.filter(isNumber);
  if (numbers.length && numbers.length === values.length) {
    const least = numbers.reduce((one, other) => (compareNumbers(one, other) <= 0 ? one : other));
    const greatest = numbers.reduce((one, other) => (compareNumbers(one, other) > 0 ? one : other));
    return `${least} to ${greatest}`;
  }
  const texts = values.map(textOf).sort();
  if (types.get("timestamp") === texts.length) return `${texts[0].slice(0, 10)} to ${texts.at(-1)!.slice(0, 10)}`;
  const counts = new Map<string, number>();
  for (const text of texts) counts.set(text, (counts.get(text) ?? 0) + 1);
  const commonest = [...counts]
    .sort(([, one], [, other]) => other - one)
    .slice(0, EXAMPLES)
    .map(([text]) => text.slice(0, 40));
  return commonest.join(", ") + (counts.size > EXAMPLES ? `, … (${counted(counts.size, "different value")})` : "");
}

/** Names the types of a field's values. If there are several, each gets its percentage. */
function types(field: FieldSummary): string {
  const all = [...field.types].sort(([, one], [, other]) => other - one);
  const total = all.reduce((sum, [, occurrences]) => sum + occurrences, 0);
  return all
    .map(([type, occurrences]) =>
      all.length > 1 ? `${type} ${Number(((100 * occurrences) / total).toPrecision(3))} %` : type,
    )
    .join(", ");
}

/** Describes the first `size` documents that `pageCall` lists. `noun` says which those are. */
export function Schema({ pageCall, size, noun }: { pageCall: PageCall; size: number; noun: string }) {
  const answer = useAnswer<{ Results: JsonObject[] }>(pageCall(0, Math.min(size, SAMPLE_SIZE)));
  const rows = answer.value?.Results;
  const fields = useMemo(() => fieldsOf(rows ?? [], DEPTH_MAX, Infinity), [rows]);
  if (!rows) return <Pending answer={answer} />;
  return (
    <>
      <p class="quiet">
        The fields of the {counted(rows.length, noun)}, down to {DEPTH_MAX} levels.
        {fields.length >= FIELDS_MAX && ` Only the first ${FIELDS_MAX} fields are listed.`}
        {rows.some(isShortened) && " Of large documents, only the beginning was read."}
      </p>
      <List
        label="Fields"
        rows={fields}
        columns={[
          { title: "Field", cell: (field) => <code>{field.path}</code>, sort: (field) => field.path },
          { title: "Types", cell: types, sort: types },
          {
            title: "In documents",
            kind: "number",
            sort: (field) => field.holders.size,
            cell: ({ holders }) => (
              <>
                {Math.floor((1_000 * holders.size) / rows.length) / 10} %{" "}
                <progress aria-hidden max={rows.length} value={holders.size} />
              </>
            ),
          },
          { title: "Values", kind: "wrap", cell: summary },
        ]}
      />
    </>
  );
}
