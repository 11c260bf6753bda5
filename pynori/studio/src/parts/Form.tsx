// A form that sends one request. What is typed into it counts as unsaved work until that request succeeds.

import { type ComponentChildren, createContext } from "preact";
import { useCallback, useContext, useLayoutEffect, useState } from "preact/hooks";
import { route } from "../route";
import type { Answer, Call } from "../server";
import { EnclosingDialog, ReportEdit, useUnsaved } from "../unsaved";
import { Problem } from "./basics";
import { CopyRequest } from "./CopyRequest";
import { Field, type FieldSpec, type Values } from "./Field";
import { Frozen } from "./Frozen";
import { announce, announceFailure, perform } from "./performing";

const CONDITION_STATUSES = [409, 412];

/** Removes the error of the enclosing form. A further button calls it before it shows a newer outcome. */
export const ForgetError = createContext(() => {});

export interface FormProps<Value> {
  /** The text of its button. */
  label: string;
  kind?: "primary" | "danger";
  fields?: FieldSpec[];
  /** A function may throw an Error, whose message is shown. */
  call: Call | ((values: Values) => Call);
  /** The button works only after this name has been typed. */
  typeToConfirm?: string;
  /** The notice after success: a sentence that says what has happened. */
  done?: string;
  /** Finds an error in a response whose status is a success. */
  check?: (value: Value) => string | false | undefined;
  /** Takes a result that must not be lost, even if the user has left the form. It must not close or navigate. */
  onResult?: (value: Value, values: Values) => void;
  /** Moves on after success. It is not called once the user has left the form, and may be typing somewhere else. */
  onDone?: (value: Value, values: Values) => void;
  /** Adds a Cancel button. A form in a dialog has one anyway, which closes the dialog. */
  onCancel?: () => void;
  /** Takes the place of `perform`. It may throw an Error too, and must begin no change once the user has `left` the form. */
  send?: (label: string, call: Call, left: AbortSignal) => Promise<Answer<Value>>;
  /** The error to show if the request's condition does not hold. */
  ifOutdated?: string;
  /** Tells whether there is unsaved work, for a caller that knows better than the count of edits. */
  hasChanges?: boolean;
  /** Further buttons. */
  buttons?: ComponentChildren;
  children?: ComponentChildren | ((values: Values) => ComponentChildren);
}

/** Returns the initial values of fields: a field's own, or else that of its first option. */
export const valuesOf = (fields: FieldSpec[]): Values =>
  Object.fromEntries(fields.map(({ name, value, options }) => [name, value ?? [options?.[0] ?? ""].flat()[0]]));

/** Shows fields and a button that sends the call built from their values. An error is shown within the form. */
export function Form<Value>(props: FormProps<Value>) {
  const { label, kind = "primary", fields = [], call, typeToConfirm, children } = props;
  const [changed, setChanged] = useState<Values>({});
  const [confirmation, setConfirmation] = useState("");
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({});
  const [editCount, setEditCount] = useState(0);
  const [savedEditCount, setSavedEditCount] = useState(0);
  const countEdit = useCallback(() => setEditCount((last) => last + 1), []);
  useUnsaved(props.hasChanges ?? editCount > savedEditCount);
  const [leaving] = useState(() => new AbortController());
  useLayoutEffect(() => () => leaving.abort(), []);
  const dialog = useContext(EnclosingDialog);
  const cancel = props.onCancel ?? dialog?.close;
  const values = { ...valuesOf(fields), ...changed };
  const isHeld = Boolean(state.isBusy) || (typeToConfirm !== undefined && confirmation !== typeToConfirm);

  /** Builds the call from the present values. If they are invalid, it shows the error and returns undefined. */
  function buildCall(): Call | undefined {
    try {
      return typeof call === "function" ? call(values) : call;
    } catch (error) {
      setState({ error: (error as Error).message });
    }
  }

  async function submit(event: Event) {
    event.preventDefault();
    event.stopPropagation();
    const request = !isHeld && buildCall();
    if (!request) return;
    setState({ isBusy: true });
    const ownRoute = route.value;
    const sending = props.send?.(label, request, leaving.signal) ?? perform<Value>(label, request);
    const answer = await sending.catch((thrown: Error): Answer<Value> => ({ error: thrown.message }));
    const refusal = CONDITION_STATUSES.includes(answer.status ?? 0) ? props.ifOutdated : undefined;
    const error = refusal ?? answer.error ?? (props.check?.(answer.value!) || undefined);
    setState({ error });
    if (error && leaving.signal.aborted) announceFailure(label, request, error);
    if (error) return;
    setSavedEditCount(editCount);
    if (props.done) announce(label, request, props.done);
    props.onResult?.(answer.value!, values);
    const hasUserLeft = leaving.signal.aborted && (dialog?.isDismissed || route.value !== ownRoute);
    if (!hasUserLeft) props.onDone?.(answer.value!, values);
  }

  return (
    <form class="stack" onSubmit={submit}>
      <ReportEdit.Provider value={countEdit}>
        <Frozen isFrozen={state.isBusy}>
          {fields.map((field) => (
            <Field
              key={field.name}
              {...field}
              value={values[field.name]}
              onChange={(value) => setChanged((last) => ({ ...last, [field.name]: value }))}
            />
          ))}
          {typeof children === "function" ? children(values) : children}
        </Frozen>
      </ReportEdit.Provider>
      {typeToConfirm !== undefined && (
        <Field label={`Type ${typeToConfirm} to confirm`} value={confirmation} onChange={setConfirmation} />
      )}
      <Problem error={state.error} />
      <div class="bar">
        <button type="submit" class={kind} disabled={isHeld}>
          {label}
        </button>
        <ForgetError.Provider value={() => setState(({ isBusy }) => ({ isBusy }))}>
          {props.buttons}
        </ForgetError.Provider>
        {cancel && (
          <button type="button" onClick={cancel}>
            Cancel
          </button>
        )}
        <span class="grow" />
        <CopyRequest call={buildCall} />
      </div>
    </form>
  );
}
