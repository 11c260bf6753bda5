// The attachments and the counters of a document.
import { useState } from "preact/hooks";
import { size } from "../../format";
import { ExactNumber, type Json, member } from "../../json";
import { Action } from "../../parts/Action";
import { Empty, Pending, Problem } from "../../parts/basics";
import { FileDrop } from "../../parts/FileDrop";
import { List } from "../../parts/List";
import { perform } from "../../parts/performing";
import { IS_NEW } from "../../parts/storedDefinition";
import { linkWith, route } from "../../route";
import { type Answer, ask, type Call, databasePath, urlOf, useAnswer } from "../../server";
import { may } from "../../session";
import type { Attachment } from "./carried";
import type { TabProps } from "./Document";

const TEXT_PREVIEW_SIZE_BYTES = 65_536;
const POLL_MS = 3_000;
const REPLACED = "Not deleted: someone else has replaced this attachment. Cancel, and look at it again.";

const MEDIA = { img: /^image\/|\.(png|jpe?g|gif|webp|avif|bmp)$/i, audio: /^audio\//i, video: /^video\//i };

/**
 * Shows an attachment. Images, audio and video use elements that run no script, not even that of an SVG file.
 * Everything else is shown as plain text, or not at all.
 */
function Preview({ path, attachment: { Name, ContentType, Size } }: { path: string; attachment: Attachment }) {
  const [isBroken, setBroken] = useState(false);
  const kind =
    Size &&
    !isBroken &&
    Object.entries(MEDIA).find(([, pattern]) => pattern.test(ContentType) || pattern.test(Name))?.[0];
  const headers = { Range: `bytes=0-${TEXT_PREVIEW_SIZE_BYTES - 1}` };
  const answer = useAnswer<string>(kind || !Size ? undefined : { path, headers, as: "text" });
  const [shared, label] = [
    { class: "preview", src: urlOf(path), onError: () => setBroken(true) },
    `Preview of ${Name}`,
  ];
  if (kind) {
    const player = { ...shared, controls: true, "aria-label": label };
    return (
      <div class="box">
        {kind === "img" ? (
          <img {...shared} alt={label} />
        ) : kind === "audio" ? (
          <audio {...player} />
        ) : (
          <video {...player} />
        )}
      </div>
    );
  }
  if (!Size) return <p class="note">{Name} is empty.</p>;
  if (answer.value === undefined) return <Pending answer={answer} />;
  if (/\0|^%PDF-/.test(answer.value)) return <p class="note">{Name} cannot be shown here. Download it to open it.</p>;
  return (
    <section class="panel json" tabIndex={0} aria-label="Preview">
      <pre>
        {answer.value}
        {Size > TEXT_PREVIEW_SIZE_BYTES && "…"}
      </pre>
    </section>
  );
}

/** Sends the deletion of an attachment on the condition that its content is the one with this hash. */
async function deleteUnchanged(label: string, call: Call, hash: string, left: AbortSignal): Promise<Answer<unknown>> {
  const { headers, error } = await ask({ method: "HEAD", path: call.path }, left);
  if (error || left.aborted) return { error: `Not deleted. ${error ?? ""}` };
  if (headers!.get("Attachment-Hash") !== hash) return { error: REPLACED };
  return perform(label, { ...call, headers: { "If-Match": headers!.get("ETag")! } });
}

function DeleteAttachment({ id, path, attachment }: { id: string; path: string; attachment: Attachment }) {
  // The hash is in the call, which an Action keeps as it was when its dialog was opened.
  const hashOf = (call: Call) => new URL(urlOf(call.path)).searchParams.get("hash")!;
  return (
    <Action
      label="Delete"
      kind="danger"
      needs="write"
      title={`Delete the attachment ${attachment.Name} of ${id}?`}
      done="The attachment was deleted."
      call={{ method: "DELETE", path: `${path}&hash=${encodeURIComponent(attachment.Hash)}` }}
      send={(label, call, left) => deleteUnchanged(label, call, hashOf(call), left)}
      ifOutdated={REPLACED}
    />
  );
}

/** Lists the attachments of a document, uploads new ones, and previews the chosen one. */
export function Attachments({ database, id, stored }: TabProps) {
  const attachments = (member(stored?.head["@metadata"], "@attachments") ?? []) as unknown as Attachment[];
  const [state, setState] = useState<{ sending?: string; error?: string }>({});
  const pathOf = (name: string, contentType?: string) =>
    databasePath(database, "attachments", { id, name, contentType });
  const chosen = attachments.find((attachment) => attachment.Name === route.value.given.name) ?? attachments[0];
  async function upload(files: File[]) {
    for (const file of files) {
      const isTaken = attachments.some((attachment) => attachment.Name.toLowerCase() === file.name.toLowerCase());
      if (isTaken && !confirm(`Replace the attachment ${file.name} of ${id}?`)) continue;
      setState({ sending: file.name });
      const { error, status } = await perform(
        "Attach",
        { method: "PUT", path: pathOf(file.name, file.type), body: file, headers: isTaken ? undefined : IS_NEW },
        `${file.name} is attached.`,
      );
      setState({
        error: status === 412 ? `Not attached: someone else has just attached a file named ${file.name}.` : error,
      });
      if (error) return;
    }
  }
  const buttons = (attachment: Attachment) => (
    <>
      <a class="button" href={urlOf(pathOf(attachment.Name))} download={attachment.Name}>
        Download
      </a>
      <DeleteAttachment id={id} path={pathOf(attachment.Name)} attachment={attachment} />
    </>
  );
  return (
    <>
      {may("write") && (
        <FileDrop many onFiles={upload}>
          {state.sending ? `Sending ${state.sending} …` : "Drop or choose files to attach"}
        </FileDrop>
      )}
      <Problem error={state.error} />
      <List
        label="Attachments"
        rows={attachments}
        keyOf={(attachment) => attachment.Name}
        columns={[
          {
            title: "Name",
            cell: ({ Name }) => (
              <a href={linkWith({ name: Name })} aria-current={Name === chosen?.Name}>
                {Name}
              </a>
            ),
          },
          { title: "Type", cell: (attachment) => attachment.ContentType },
          {
            title: "Size",
            kind: "number",
            cell: (attachment) => size(attachment.Size),
            sort: (attachment) => attachment.Size,
          },
          { title: "Actions", kind: "actions", cell: buttons },
        ]}
      >
        <Empty title="This document has no attachments" />
      </List>
      {chosen && (
        <Preview
          key={chosen.Hash}
          path={`${pathOf(chosen.Name)}&hash=${encodeURIComponent(chosen.Hash)}`}
          attachment={chosen}
        />
      )}
    </>
  );
}

interface Counter {
  CounterName: string;
  TotalValue: Json;
  CounterValues: Record<string, Json> | null;
}

/** Lists the counters of a document, and lets the user create, increment and delete them. */
export function Counters({ database, id, stored }: TabProps) {
  const answer = useAnswer<{ Counters: Counter[] }>(
    { path: databasePath(database, "counters", { docId: id, full: true }) },
    POLL_MS,
    stored,
  );
  const change = (Type: string, CounterName: string, Delta?: ExactNumber) => ({
    path: databasePath(database, "counters"),
    body: { Documents: [{ DocumentId: id, Operations: [{ Type, CounterName, Delta }] }] },
  });
  function increment(name: string, delta: string) {
    if (!/^[-+]?\d+$/.test(delta.trim())) throw new Error(`The amount must be a whole number, got ${delta}.`);
    return change("Increment", name, new ExactNumber(`${BigInt(delta)}`));
  }
  function create(name: string, delta: string) {
    const taken = answer.value?.Counters.find((counter) => counter?.CounterName.toLowerCase() === name.toLowerCase());
    if (taken) throw new Error(`The counter ${taken.CounterName} exists already. Use its button Increment.`);
    return increment(name, delta);
  }
  const amount = { name: "delta", label: "Amount", value: "1", hint: "A negative amount subtracts." };
  const buttons = ({ CounterName: name }: Counter) => (
    <>
      <Action
        label="Increment"
        needs="write"
        title={`Increment ${name}`}
        done="The counter was changed."
        fields={[amount]}
        call={({ delta }) => increment(name, delta)}
      />
      <Action
        label="Delete"
        kind="danger"
        needs="write"
        title={`Delete the counter ${name} of ${id}?`}
        done="The counter was deleted."
        call={change("Delete", name)}
      />
    </>
  );
  /** Lists how much each node has contributed to a counter. */
  const shares = ({ CounterValues }: Counter) =>
    Object.entries(CounterValues ?? {})
      .map(([node, value]) => `${node.split(/[-:]/)[0]}: ${value}`)
      .join(", ");
  if (!answer.value) return <Pending answer={answer} />;
  return (
    <>
      <List
        label="Counters"
        rows={answer.value.Counters.filter(Boolean)}
        keyOf={(counter) => counter.CounterName}
        columns={[
          { title: "Name", cell: (counter) => counter.CounterName },
          { title: "Value", kind: "number", cell: (counter) => `${counter.TotalValue}` },
          { title: "By node", cell: shares },
          { title: "Actions", kind: "actions", cell: buttons },
        ]}
      >
        <Empty title="This document has no counters" />
      </List>
      <div>
        <Action
          label="New counter"
          needs="write"
          submit="Create"
          done="The counter was saved."
          fields={[{ name: "name", label: "Name", required: true }, amount]}
          call={({ name, delta }) => create(name, delta)}
        />
      </div>
    </>
  );
}
