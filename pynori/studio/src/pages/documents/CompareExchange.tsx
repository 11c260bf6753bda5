// The compare-exchange values of a database. A change holds only if the value still has the index that was shown.
import { useState } from "preact/hooks";
import { dateOf, toLocalInput } from "../../format";
import { type Json, type JsonObject, metadata, stringify } from "../../json";
import { jsonProblem } from "../../jsonText";
import { Action } from "../../parts/Action";
import { Empty, Heading, Moment, Pager, Pending } from "../../parts/basics";
import { Dialog } from "../../parts/Dialog";
import { Field, type Values } from "../../parts/Field";
import { Form } from "../../parts/Form";
import { Editor } from "../../parts/heavy";
import { List } from "../../parts/List";
import { linkWith, paging, replace, route } from "../../route";
import { databasePath, useAnswer } from "../../server";
import { may } from "../../session";

const PAGE_SIZE = 100;

interface Entry {
  Key: string;
  Index: number;
  Value: JsonObject | null;
}

const NEW: Entry = { Key: "", Index: 0, Value: { Object: "" } };

const storedValue = (entry: Entry): Json => entry.Value?.Object ?? null;

/** Returns an error message if the server rejected a change because the value had changed in the meantime. */
const refusal = ({ Successful, Value }: { Successful: boolean; Value: JsonObject | null }) =>
  !Successful &&
  `Nothing was changed, because someone else was first. The key now has ${Value ? `the value ${stringify(Value.Object)}` : "no value"}.`;

/** Shows the dialog that edits a value and its expiration. An entry without a key is a new one. */
function Change({ database, entry, onClose }: { database: string; entry: Entry; onClose: () => void }) {
  const [text, setText] = useState(stringify(storedValue(entry), ""));
  const expiry = {
    name: "expires",
    label: "Expires",
    type: "datetime-local",
    value: toLocalInput(+dateOf(metadata(entry.Value, "@expires"))),
    hint: "In local time. Empty: never.",
  };
  function call({ key = entry.Key, expires }: Values) {
    const problem = jsonProblem(text);
    if (problem) throw new Error(`The value is not valid JSON (a string needs quotes): ${problem.message}`);
    const { "@expires": before, ...kept } = (entry.Value?.["@metadata"] ?? {}) as JsonObject;
    // An expiration that was not edited keeps its stored text, which is more precise than the input.
    if (expires) kept["@expires"] = expires === expiry.value ? before : new Date(expires).toISOString();
    const body = `{"Object": ${text}${Object.keys(kept).length ? `, "@metadata": ${stringify(kept)}` : ""}}`;
    return { method: "PUT", path: databasePath(database, "cmpxchg", { key, index: entry.Index }), body };
  }
  return (
    <Dialog title={entry.Key || "New value"} onClose={onClose}>
      <Form
        label="Save"
        fields={entry.Key ? [expiry] : [{ name: "key", label: "Key", required: true }, expiry]}
        call={call}
        check={refusal}
        onDone={onClose}
      >
        <Editor label="Value" language="json" value={text} onChange={setText} lines={5} />
      </Form>
    </Dialog>
  );
}

export function CompareExchange({ database }: { database: string }) {
  const { prefix = "" } = route.value.given;
  const [edited, setEdited] = useState<Entry>();
  const path = databasePath(database, "cmpxchg", {
    startsWith: prefix,
    start: paging().start,
    pageSize: PAGE_SIZE + 1,
  });
  const answer = useAnswer<{ Results: Entry[] }>({ path, as: "exact" });
  const entries = answer.value?.Results;
  const buttons = (entry: Entry) =>
    may("write") && (
      <>
        <button type="button" onClick={() => setEdited(entry)}>
          Edit
        </button>
        <Action
          label="Delete"
          kind="danger"
          title={`Delete the compare-exchange value ${entry.Key}?`}
          check={refusal}
          call={{ method: "DELETE", path: databasePath(database, "cmpxchg", { key: entry.Key, index: entry.Index }) }}
        />
      </>
    );
  return (
    <>
      <Heading title="Compare-exchange">
        {may("write") && (
          <button type="button" class="primary" onClick={() => setEdited(NEW)}>
            New value
          </button>
        )}
      </Heading>
      <Field
        label="Keys that begin with"
        value={prefix}
        onChange={(value) => replace(linkWith({ prefix: value, start: "" }))}
      />
      {!entries ? (
        <Pending answer={answer} />
      ) : (
        <List
          label="Values"
          rows={entries.slice(0, PAGE_SIZE)}
          keyOf={(entry) => entry.Key}
          columns={[
            { title: "Key", cell: (entry) => entry.Key },
            {
              title: "Value",
              kind: "wrap",
              cell: (entry) => <code>{stringify(storedValue(entry)).slice(0, 1_000)}</code>,
            },
            { title: "Index", kind: "number", cell: (entry) => entry.Index },
            {
              title: "Expires",
              cell: ({ Value }) => metadata(Value, "@expires") && <Moment utc={metadata(Value, "@expires")} />,
            },
            { title: "Actions", kind: "actions", cell: buttons },
          ]}
        >
          <Empty title="There are no values here">
            <p>The whole cluster agrees on a compare-exchange value, so it can reserve a name or hold a lock.</p>
          </Empty>
        </List>
      )}
      <Pager size={PAGE_SIZE} hasMore={(entries?.length ?? 0) > PAGE_SIZE} />
      {edited && <Change database={database} entry={edited} onClose={() => setEdited(undefined)} />}
    </>
  );
}
