// The compare-exchange values of a database. A change holds only if the value still has the index that was shown.
import { useMemo, useState } from "preact/hooks";
import { dateOf, toLocalInput } from "../../format";
import { type JsonObject, stringify } from "../../json";
import { jsonProblem, membersOf, objectOf, pretty } from "../../jsonText";
import { Action } from "../../parts/Action";
import { Empty, Heading, Moment, Pager, Pending } from "../../parts/basics";
import { Clash } from "../../parts/Clash";
import { Dialog } from "../../parts/Dialog";
import { Field, type Values } from "../../parts/Field";
import { Form } from "../../parts/Form";
import { Editor } from "../../parts/heavy";
import { List } from "../../parts/List";
import { linkWith, paging, replace, route } from "../../route";
import { databasePath, POLL_MS, useAnswer } from "../../server";
import { may } from "../../session";
import { resultsOf } from "./stored";

const PAGE_SIZE = 100;

interface Entry {
  Key: string;
  /** 0 for a key that has no value. */
  Index: number;
  /** The JSON texts of the value and of its metadata, which keep digits and the order of members. */
  text: string;
  metadata: Map<string, string>;
}

const NEW: Entry = { Key: "", Index: 0, text: '""', metadata: new Map() };

function entryOf(result: string): Entry {
  const { Key, Index, Value } = JSON.parse(result);
  const members = membersOf(Value ? membersOf(result).get("Value") : undefined);
  return { Key, Index, text: members.get("Object") ?? "null", metadata: membersOf(members.get("@metadata")) };
}

const expiryOf = (entry: Entry): string => JSON.parse(entry.metadata.get("@expires") ?? "null") ?? "";

const withMetadata = (text: string, metadata: Entry["metadata"]) =>
  metadata.size ? `${text}\n@metadata: ${pretty(objectOf(metadata))}` : text;

/** Returns an error message if the server rejected a change because the value had changed in the meantime. */
const refusal = ({ Successful, Value }: { Successful: boolean; Value: JsonObject | null }) =>
  !Successful &&
  `Nothing was changed, because someone else was first. The key now has ${Value ? `the value ${stringify(Value.Object)}` : "no value"}.`;

interface ChangeProps {
  database: string;
  /** The entry when the dialog was opened. One without a key is new. */
  opened: Entry;
  onClose: () => void;
}

/** Shows the dialog that edits a value and its expiration. */
function Change({ database, opened, onClose }: ChangeProps) {
  const [text, setText] = useState(pretty(opened.text));
  const [replaced, setReplaced] = useState(opened); // the entry that a save expects
  const path = databasePath(database, "cmpxchg", { key: opened.Key });
  const now = useAnswer<string>(opened.Key ? { path, as: "text" } : undefined, POLL_MS);
  const [stored] = useMemo(
    () =>
      resultsOf(now.value || "{}")
        .map(entryOf)
        .filter((entry) => entry.Index > 0),
    [now.value],
  );
  const hasClash = (Boolean(now.value) || now.status === 404) && (stored?.Index ?? 0) !== replaced.Index;
  const expiry = {
    name: "expires",
    label: "Expires",
    type: "datetime-local",
    value: toLocalInput(+dateOf(expiryOf(replaced))),
    hint: "In local time. Empty: never.",
  };
  /** Returns the metadata of a value that replaces an entry. */
  function metadataAfter(entry: Entry, expires: string) {
    const metadata = new Map(entry.metadata);
    // An expiration that was not edited keeps its stored text, which is more precise than the input.
    if (expires !== expiry.value) metadata.delete("@expires");
    if (expires !== expiry.value && expires) metadata.set("@expires", JSON.stringify(new Date(expires)));
    return metadata;
  }
  function call({ key = opened.Key, expires }: Values) {
    const problem = jsonProblem(text);
    if (problem) throw new Error(`The value is not valid JSON (a string needs quotes): ${problem.message}`);
    const metadata = metadataAfter(replaced, expires);
    const body = `{"Object": ${text}${metadata.size ? `, "@metadata": ${objectOf(metadata)}` : ""}}`;
    return { method: "PUT", path: databasePath(database, "cmpxchg", { key, index: replaced.Index }), body };
  }
  return (
    <Dialog title={opened.Key || "New value"} onClose={onClose}>
      <Form
        label="Save"
        fields={opened.Key ? [expiry] : [{ name: "key", label: "Key", required: true }, expiry]}
        call={call}
        check={refusal}
        done="The value was saved."
        onDone={onClose}
      >
        {({ expires }) => (
          <>
            <Editor label="Value" language="json" value={text} onChange={setText} lines={5} />
            {hasClash && (
              <Clash
                noun="value"
                stored={stored && withMetadata(pretty(stored.text), stored.metadata)}
                mine={withMetadata(text, metadataAfter(stored ?? replaced, expires))}
                onKeep={() => setReplaced(stored ?? { ...replaced, Index: 0 })}
                onDiscard={onClose}
              />
            )}
          </>
        )}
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
  const answer = useAnswer<string>({ path, as: "text" });
  const entries = useMemo(() => (answer.value ? resultsOf(answer.value).map(entryOf) : undefined), [answer.value]);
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
          done="The value was deleted."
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
              cell: (entry) => <code>{entry.text.slice(0, 1_000)}</code>,
            },
            { title: "Index", kind: "number", cell: (entry) => entry.Index },
            {
              title: "Expires",
              cell: (entry) => expiryOf(entry) && <Moment utc={expiryOf(entry)} />,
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
      {edited && <Change database={database} opened={edited} onClose={() => setEdited(undefined)} />}
    </>
  );
}
