// Browses the key-value service by prefix. A change or deletion succeeds only if the key has the version that was shown.
import { useMemo, useRef, useState } from "preact/hooks";
import { isSame } from "../../definitions";
import { duration, size } from "../../format";
import { parseCount } from "../../formValues";
import { Action } from "../../parts/Action";
import { download, Empty } from "../../parts/basics";
import { Clash } from "../../parts/Clash";
import { Dialog } from "../../parts/Dialog";
import { Loaded } from "../../parts/display";
import { useKept } from "../../parts/draft";
import { Field, type FieldSpec, type Values } from "../../parts/Field";
import { Form, valuesOf } from "../../parts/Form";
import { List } from "../../parts/List";
import { IS_NEW } from "../../parts/storedDefinition";
import { go, linkWith, replace, route } from "../../route";
import { type Call, pathOf, useAnswer } from "../../server";
import { may } from "../../session";
import { chooseNamespace, chosenNamespace, NamespaceChoice, scopeOf } from "./namespaces";

const PAGE_KEYS = 100;
const PREVIEW_LENGTH = 200;

/** A key with its value. A key or value that is not valid UTF-8 comes in the field that ends with _base64. */
interface Entry {
  key?: string;
  key_base64?: string;
  value?: string;
  value_base64?: string;
  version: { term: number; index: number };
  ttl_ms?: number;
}

const bytesOf = (base64: string) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));

/** Percent-encodes a key for a URL. This form can also hold keys that are not UTF-8. */
const escapedKey = ({ key, key_base64: packed }: Entry) =>
  packed
    ? Array.from(bytesOf(packed), (byte) => `%${byte.toString(16).padStart(2, "0")}`).join("")
    : encodeURIComponent(key!);

const nameOf = (entry: Entry) => entry.key ?? escapedKey(entry);

/** Returns the header that makes a request fail unless the key still has the version that was shown. */
const condition = ({ version }: Entry) => ({ "If-Match": `"${version.term}-${version.index}"` });

function pathOfKey(namespace: string, escaped: string, ttlMs?: number): string {
  if (escaped === "." || escaped === "..")
    throw new Error("A browser cannot address the keys . and ..; use the command line.");
  return pathOf(`kv/${escaped}`, { namespace: namespace || undefined, ttl_ms: ttlMs });
}

const valueFields = (entry?: Entry): FieldSpec[] => [
  { name: "value", label: "Value", type: "textarea", value: entry?.value },
  {
    name: "ttl",
    label: "Expires after, in seconds",
    placeholder: "never",
    value: entry?.ttl_ms ? String(Math.ceil(entry.ttl_ms / 1_000)) : "",
  },
];

/** Builds the request that stores a key. */
function put(
  namespace: string,
  escaped: string,
  value: string,
  ttlMs: number | undefined,
  headers: Record<string, string>,
): Call {
  const path = pathOfKey(namespace, escaped, ttlMs);
  return { method: "PUT", path, body: value, headers: { ...headers, "Content-Type": "application/octet-stream" } };
}

const ttlMsOf = ({ ttl }: Values) => (parseCount("The expiration", ttl) ?? 0) * 1_000 || undefined;

const withExpiration = (value: string, ttlMs?: number | null) =>
  ttlMs ? `${value}\n(expires in ${duration(ttlMs)})` : value;

const OUTDATED = "Nothing was changed, because someone else has changed or deleted the key.";

interface ChangeProps {
  namespace: string;
  /** The key when the dialog was opened, and as the list has it now. */
  entry: Entry;
  listed?: Entry;
  /** When the list was loaded, in milliseconds since 1970. */
  listedAt: number;
  isDeletion: boolean;
  onClose: () => void;
}

/** Shows the dialog that edits or deletes one key. */
function Change({ namespace, entry, listed, listedAt, isDeletion, onClose }: ChangeProps) {
  const escaped = escapedKey(entry);
  const [expected, setExpected] = useState<Entry | undefined>(entry);
  const [lifetime, setLifetime] = useState({ ms: entry.ttl_ms, seenAt: listedAt });
  const fields = valueFields({ ...entry, ttl_ms: lifetime.ms });
  const isTtlEdited = (values: Values) => values.ttl !== valuesOf(fields).ttl;
  function keepMine() {
    setExpected(listed);
    // A key that is gone may have expired, so the lifetime in the form begins anew.
    setLifetime(listed ? { ms: listed.ttl_ms, seenAt: listedAt } : { ms: lifetime.ms, seenAt: Date.now() });
  }
  /** Describes the key as a save after "Keep mine" would store it. */
  function describeMine(values: Values): string {
    if (isTtlEdited(values)) return withExpiration(values.value, Number(values.ttl) * 1_000);
    return withExpiration(values.value, listed ? listed.ttl_ms : lifetime.ms);
  }
  function save(values: Values): Call {
    // An expiration that was not edited stays at its time.
    const keepsExpiration = lifetime.ms && !isTtlEdited(values);
    const ttlMs = keepsExpiration ? Math.max(1, lifetime.seenAt + lifetime.ms! - Date.now()) : ttlMsOf(values);
    return put(namespace, escaped, values.value, ttlMs, expected ? condition(expected) : IS_NEW);
  }
  return (
    <Dialog title={isDeletion ? `Delete the key ${nameOf(entry)}?` : `Edit ${nameOf(entry)}`} onClose={onClose}>
      {expected && (
        <p class="quiet">
          This applies only while the key has the version {expected.version.term}-{expected.version.index}.
        </p>
      )}
      {isDeletion ? (
        <Form
          label="Delete"
          kind="danger"
          done="The key was deleted."
          ifOutdated={OUTDATED}
          onDone={onClose}
          call={() => ({ method: "DELETE", path: pathOfKey(namespace, escaped), headers: condition(entry) })}
        />
      ) : (
        <Form label="Save" done="The key was saved." ifOutdated={OUTDATED} onDone={onClose} fields={fields} call={save}>
          {(values) =>
            !isSame(listed?.version, expected?.version) && (
              <Clash
                noun="key"
                stored={listed && withExpiration(listed.value ?? "(binary)", listed.ttl_ms)}
                mine={describeMine(values)}
                onKeep={keepMine}
                onDiscard={onClose}
              />
            )
          }
        </Form>
      )}
    </Dialog>
  );
}

/** Lists one page of the keys that begin with a prefix. */
function KeysOf({ namespace }: { namespace: string }) {
  const { prefix = "", after = "" } = route.value.given;
  const [changed, setChanged] = useState<Pick<ChangeProps, "entry" | "isDeletion">>();
  // `after` is the last key of the previous page. It is already percent-encoded, so it is checked and added as it is.
  const start = /^[\w%.!~*'()-]+$/.test(after) ? `&start_after=${after}` : "";
  const answer = useAnswer<{ entries: Entry[]; more: boolean }>({
    path: pathOf("kv", { namespace: namespace || undefined, prefix, limit: PAGE_KEYS }) + start,
  });
  const listedAt = useMemo(Date.now, [answer.value]);
  const entries = useKept(answer.value)?.entries;
  const mayWrite = may("write", scopeOf(namespace));
  const buttons = (entry: Entry) => (
    <>
      {/* A text area would change carriage returns. */}
      {mayWrite && entry.value !== undefined && !entry.value.includes("\r") ? (
        <button type="button" onClick={() => setChanged({ entry, isDeletion: false })}>
          Edit
        </button>
      ) : (
        <button type="button" onClick={() => download("value", entry.value ?? bytesOf(entry.value_base64!))}>
          Download
        </button>
      )}
      {mayWrite && (
        <button type="button" class="danger" onClick={() => setChanged({ entry, isDeletion: true })}>
          Delete
        </button>
      )}
    </>
  );
  return (
    <>
      <Loaded answer={answer}>
        {({ entries, more }) => (
          <>
            <List
              label="Keys"
              rows={entries}
              keyOf={escapedKey}
              columns={[
                { title: "Key", cell: (entry) => <bdi title={nameOf(entry)}>{nameOf(entry)}</bdi> },
                {
                  title: "Value",
                  cell: (entry) =>
                    entry.value === undefined ? (
                      <span class="quiet">binary, {size(atob(entry.value_base64!).length)}</span>
                    ) : (
                      <bdi>{entry.value.slice(0, PREVIEW_LENGTH)}</bdi>
                    ),
                },
                { title: "Version", cell: ({ version }) => `${version.term}-${version.index}` },
                { title: "Expires in", cell: (entry) => entry.ttl_ms && duration(entry.ttl_ms) },
                { title: "Actions", kind: "actions", cell: buttons },
              ]}
            >
              <Empty title={prefix ? "No key begins with this prefix" : "No keys"}>
                <p>
                  Store one with New key, or with <code>pynori kv put</code>.
                </p>
              </Empty>
            </List>
            <div class="bar">
              {after && (
                <button type="button" onClick={() => go(linkWith({ after: "" }))}>
                  First page
                </button>
              )}
              {more && entries.length > 0 && (
                <button type="button" onClick={() => go(linkWith({ after: escapedKey(entries.at(-1)!) }))}>
                  Next page
                </button>
              )}
            </div>
          </>
        )}
      </Loaded>
      {changed && (
        <Change
          {...changed}
          namespace={namespace}
          listedAt={listedAt}
          listed={entries?.find((entry) => escapedKey(entry) === escapedKey(changed.entry))}
          onClose={() => setChanged(undefined)}
        />
      )}
    </>
  );
}

/** Shows the button that stores a new key, and then opens the namespace of that key. */
function NewKey({ namespace }: { namespace: string }) {
  const target = useRef(namespace);
  function save(values: Values): Call {
    target.current = values.namespace.trim().toLowerCase();
    return put(target.current, encodeURIComponent(values.key), values.value, ttlMsOf(values), IS_NEW);
  }
  return (
    <Action
      label="New key"
      submit="Save"
      kind="primary"
      done="The key was saved."
      fields={[
        { name: "key", label: "Key", required: true },
        ...valueFields(),
        { name: "namespace", label: "Namespace", value: namespace, placeholder: "none" },
      ]}
      call={save}
      onDone={() => chooseNamespace(target.current)}
      ifOutdated="Not saved: this key exists. Edit it in the list."
    />
  );
}

export function Keys() {
  const namespace = chosenNamespace();
  return (
    <>
      <div class="bar filters">
        <NamespaceChoice />
        <Field
          label="Prefix"
          value={route.value.given.prefix}
          onChange={(prefix) => replace(linkWith({ prefix, after: "" }))}
        />
        <span class="grow" />
        {may("write", scopeOf(namespace)) && <NewKey namespace={namespace} />}
      </div>
      <KeysOf key={namespace} namespace={namespace} />
    </>
  );
}
