// Requests that change something: buttons, forms and dialogs. Each shows its error, and can be copied as curl.
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type Answer, asCurl, ask, type Call, refresh } from "../server";
import { may, type Need } from "../session";
import { Copy, Problem } from "./basics";

const HISTORY_MAX = 50;
const NOTICE_MS = 6_000;

interface Performed {
  label: string;
  curl: string;
  error?: string;
}

const performed = signal<Performed[]>([]);
const notice = signal<(Performed & { text: string }) | undefined>(undefined);

/** Sends a call, adds it to the recent actions, and refreshes the page. A notice tells of success if `done` is given. */
export async function perform<Value>(label: string, call: Call, done?: string): Promise<Answer<Value>> {
  notice.value = undefined;
  const answer = await ask<Value>(call);
  const entry = { label, curl: asCurl(call), error: answer.error };
  performed.value = [entry, ...performed.value].slice(0, HISTORY_MAX);
  if (done && !answer.error) {
    const shown = { ...entry, text: done };
    notice.value = shown;
    setTimeout(() => {
      if (notice.value === shown) notice.value = undefined;
    }, NOTICE_MS);
  }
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
          <Copy label="Copy as curl" text={shown.curl} />
          <button type="button" aria-label="Dismiss the notice" onClick={() => (notice.value = undefined)}>
            ×
          </button>
        </div>
      )}
    </aside>
  );
}

/** Shows the button and the dialog that list the recent actions as curl commands. */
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
          {performed.value.map(({ label, curl, error }) => (
            <div class="stack">
              <div class="bar">
                <strong class="grow">{label}</strong>
                <Copy label="Copy as curl" text={curl} />
              </div>
              <pre class="quiet">{curl.length > 400 ? `${curl.slice(0, 400)}…` : curl}</pre>
              {error && <pre class="error">{error}</pre>}
            </div>
          ))}
        </Dialog>
      )}
    </>
  );
}

/** A modal dialog, open as long as it is drawn. */
export function Dialog(props: { title: string; isWide?: boolean; onClose: () => void; children: ComponentChildren }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const id = useId();
  useLayoutEffect(() => {
    const element = dialog.current!;
    element.showModal();
    const form =
      element.querySelector<HTMLElement>("input:not([type=checkbox]), select, textarea") ??
      element.querySelector<HTMLElement>("input, button.primary");
    form?.focus();
    return () => element.close(); // gives the focus back
  }, []);
  return (
    <dialog ref={dialog} class={props.isWide ? "wide" : ""} aria-labelledby={id} onClose={props.onClose}>
      <div class="bar">
        <h2 id={id} class="grow">
          {props.title}
        </h2>
        <button type="button" aria-label="Close" onClick={props.onClose}>
          ×
        </button>
      </div>
      {props.children}
    </dialog>
  );
}

export interface FieldSpec {
  name: string;
  label: string;
  /** The type of an input, or "textarea". A checkbox has the value "true" or "". */
  type?: string;
  value?: string;
  /** Makes it a list to choose from: values, or pairs of value and label. */
  options?: readonly (string | readonly [string, string])[];
  hint?: ComponentChildren;
  placeholder?: string;
  required?: boolean;
}

export type Values = Record<string, string>;

/** Shows a labelled input, checkbox, text area or list. Its value is always a string. */
export function Field(props: Omit<FieldSpec, "name"> & { name?: string; onChange: (value: string) => void }) {
  const { name, label, type = "text", value = "", options, hint, placeholder, required, onChange } = props;
  const id = useId();
  const shared = {
    id,
    name,
    required,
    "aria-describedby": hint ? `${id}-hint` : undefined,
    onInput: (event: Event) => {
      const input = event.currentTarget as HTMLInputElement;
      onChange(type === "checkbox" ? (input.checked ? "true" : "") : input.value);
    },
  };
  const typed = {
    ...shared,
    value,
    placeholder,
    spellcheck: false,
    autocomplete: "off",
    autocapitalize: "off" as const,
  };
  return (
    <div class={type === "checkbox" ? "field check" : "field"}>
      <label for={id}>{label}</label>
      {options ? (
        <select {...shared} value={value}>
          {options.map((option) =>
            typeof option === "string" ? (
              <option value={option}>{option}</option>
            ) : (
              <option value={option[0]}>{option[1]}</option>
            ),
          )}
        </select>
      ) : type === "checkbox" ? (
        <input {...shared} type="checkbox" checked={Boolean(value)} />
      ) : type === "textarea" ? (
        <textarea {...typed} rows={5} />
      ) : (
        <input {...typed} type={type} step="any" />
      )}
      {hint && (
        <small id={`${id}-hint`} class="quiet">
          {hint}
        </small>
      )}
    </div>
  );
}

export interface FormProps<Value> {
  /** The text of its button. */
  label: string;
  kind?: "primary" | "danger";
  fields?: FieldSpec[];
  /** A function may throw an Error, whose message is shown. */
  call: Call | ((values: Values) => Call);
  /** The button works only after this name has been typed. */
  typeToConfirm?: string;
  /** The notice after success. */
  done?: string;
  /** Finds an error in a response whose status is a success. */
  check?: (value: Value) => string | false | undefined;
  onDone?: (value: Value, values: Values) => void;
  /** Further buttons. */
  buttons?: ComponentChildren;
  children?: ComponentChildren | ((values: Values) => ComponentChildren);
}

/** Returns the initial value of a field: its own, or else that of its first option. */
const firstValue = ({ value, options }: FieldSpec) => value ?? [options?.[0] ?? ""].flat()[0];

/** Shows fields and a button that sends the call built from their values. An error is shown within the form. */
export function Form<Value>(props: FormProps<Value>) {
  const { label, kind = "primary", fields = [], call, typeToConfirm, children } = props;
  const [changed, setChanged] = useState<Values>({});
  const [typed, setTyped] = useState("");
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({});
  const values = { ...Object.fromEntries(fields.map((field) => [field.name, firstValue(field)])), ...changed };
  const isHeld = Boolean(state.isBusy) || (typeToConfirm !== undefined && typed !== typeToConfirm);

  /** Builds the call from the present values. If they are invalid, it shows the error and returns undefined. */
  function made(): Call | undefined {
    try {
      return typeof call === "function" ? call(values) : call;
    } catch (error) {
      setState({ error: (error as Error).message });
    }
  }

  async function submit(event: Event) {
    event.preventDefault();
    event.stopPropagation();
    const request = !isHeld && made();
    if (!request) return;
    setState({ isBusy: true });
    const answer = await perform<Value>(label, request, props.check ? undefined : props.done);
    const error = answer.error ?? (props.check?.(answer.value!) || undefined);
    setState({ error });
    if (!error) props.onDone?.(answer.value!, values);
  }

  return (
    <form class="stack" onSubmit={submit}>
      {fields.map((field) => (
        <Field
          key={field.name}
          {...field}
          value={values[field.name]}
          onChange={(value) => setChanged((last) => ({ ...last, [field.name]: value }))}
        />
      ))}
      {typeof children === "function" ? children(values) : children}
      {typeToConfirm !== undefined && (
        <Field label={`Type ${typeToConfirm} to confirm`} value={typed} onChange={setTyped} />
      )}
      <Problem error={state.error} />
      <div class="bar">
        <button type="submit" class={kind} disabled={isHeld}>
          {label}
        </button>
        {props.buttons}
        <span class="grow" />
        <Copy
          label="Copy as curl"
          text={() => {
            const request = made();
            return request && asCurl(request);
          }}
        />
      </div>
    </form>
  );
}

interface ActionProps<Value> extends FormProps<Value> {
  /** The title of the dialog, which names what is destroyed. An action with a title, fields or children asks first. */
  title?: string;
  /** The text of the dialog's button; the default is `label`. */
  submit?: string;
  /** The permission without which the button is not drawn. */
  needs?: Need;
  disabled?: boolean;
  isWide?: boolean;
}

/** A button that sends a call: at once, or from a dialog. */
export function Action<Value>(props: ActionProps<Value>) {
  const { label, title, call, onDone, done = `${title?.replace(/\?$/, "") ?? label}: done.` } = props;
  const [isActive, setActive] = useState(false);
  const asks = Boolean(title || props.fields || props.children);
  if (props.needs && !may(props.needs)) return null;

  async function start() {
    if (isActive) return;
    setActive(true);
    if (asks) return;
    const request = typeof call === "function" ? call({}) : call;
    const answer = await perform<Value>(label, request, done);
    const error = answer.error ?? props.check?.(answer.value!);
    setActive(false);
    if (error) notice.value = { label, curl: asCurl(request), error, text: error };
    else onDone?.(answer.value!, {});
  }

  function finish(value: Value, values: Values) {
    setActive(false);
    onDone?.(value, values);
  }

  return (
    <>
      <button type="button" class={props.kind} disabled={props.disabled} aria-busy={isActive && !asks} onClick={start}>
        {label}
      </button>
      {isActive && asks && (
        <Dialog title={title ?? label} isWide={props.isWide} onClose={() => setActive(false)}>
          <Form {...props} label={props.submit ?? label} done={done} onDone={finish} />
        </Dialog>
      )}
    </>
  );
}
