// Sends the requests that change something, and shows the notices about them and the list of the recent ones.
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { type Answer, ask, bodyOf, type Call, methodOf, refresh } from "../server";
import { CopyRequest } from "./CopyRequest";
import { Dialog } from "./Dialog";

const HISTORY_MAX = 50;
const NOTICE_MS = 6_000;
const SUMMARY_LENGTH_MAX = 400;

interface Performed {
  label: string;
  call: Call;
  error?: string;
}

const performed = signal<Performed[]>([]);
const notice = signal<(Performed & { text: string }) | undefined>(undefined);

/** Tells of a success for a few seconds. */
export function announce(label: string, call: Call, text: string): void {
  const shown = { label, call, text };
  notice.value = shown;
  setTimeout(() => {
    if (notice.value === shown) notice.value = undefined;
  }, NOTICE_MS);
}

/** Tells of a failure until the user dismisses the notice. */
export function announceFailure(label: string, call: Call, error: string): void {
  notice.value = { label, call, error, text: error };
}

/** Sends a call, adds it to the recent actions, and refreshes the page. A notice tells of success if `done` is given. */
export async function perform<Value>(label: string, call: Call, done?: string): Promise<Answer<Value>> {
  notice.value = undefined;
  const answer = await ask<Value>(call);
  if (answer.isUnreachable)
    answer.error += " The request may have been carried out, so check that before you repeat it.";
  performed.value = [{ label, call, error: answer.error }, ...performed.value].slice(0, HISTORY_MAX);
  if (done && !answer.error) announce(label, call, done);
  setTimeout(refresh); // after the caller has left a page whose subject is gone
  return answer;
}

/** The operations that were still running when the user left their page, keyed by database and id. */
export const background = signal<Record<string, ComponentChildren>>({});

export function dropBackground(key: string): void {
  background.value = Object.fromEntries(Object.entries(background.value).filter(([otherKey]) => otherKey !== key));
}

/** Shows the background operations and the notice about the last action. */
export function Notices() {
  const shown = notice.value;
  return (
    <aside class="notices" aria-label="Notices" aria-live="polite">
      {Object.entries(background.value).map(([key, operation]) => (
        <div key={key} class="bar">
          <div class="grow">{operation}</div>
          <button type="button" aria-label="Hide the operation" onClick={() => dropBackground(key)}>
            ×
          </button>
        </div>
      ))}
      {shown && (
        <div class={shown.error ? "bar error" : "bar"} role={shown.error ? "alert" : undefined}>
          <span class="grow">{shown.text}</span>
          <CopyRequest call={shown.call} />
          <button type="button" aria-label="Dismiss the notice" onClick={() => (notice.value = undefined)}>
            ×
          </button>
        </div>
      )}
    </aside>
  );
}

/** Writes the method and the path of a call, and the beginning of its body. */
function summaryOf(call: Call): string {
  const body = bodyOf(call);
  const text = `${methodOf(call)} /${call.path} ${typeof body === "string" ? body : ""}`;
  return text.length > SUMMARY_LENGTH_MAX ? `${text.slice(0, SUMMARY_LENGTH_MAX)}…` : text;
}

/** Shows the button and the dialog that list the recent actions. */
export function History() {
  const [isOpen, setOpen] = useState(false);
  if (!performed.value.length) return null;
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        Recent actions
      </button>
      {isOpen && (
        <Dialog title="Recent actions" isWide onClose={() => setOpen(false)}>
          {performed.value.map(({ label, call, error }) => (
            <div class="stack">
              <div class="bar">
                <strong class="grow">{label}</strong>
                <CopyRequest call={call} />
              </div>
              <pre class="quiet">{summaryOf(call)}</pre>
              {error && <pre class="error">{error}</pre>}
            </div>
          ))}
        </Dialog>
      )}
    </>
  );
}
