// A button that sends a request: at once, or from a dialog.
import { useRef, useState } from "preact/hooks";
import { may, type Need } from "../session";
import { Dialog } from "./Dialog";
import type { Values } from "./Field";
import { Form, type FormProps } from "./Form";
import { announce, announceFailure, perform } from "./performing";

interface ActionProps<Value> extends FormProps<Value> {
  /** Is empty only where the page itself shows the outcome. */
  done: string;
  /** The title of the dialog, which names what is destroyed. An action with a title, fields or children asks first. */
  title?: string;
  /** The text of the dialog's button; the default is `label`. */
  submit?: string;
  /** The permission without which the button is not drawn. */
  needs?: Need;
  disabled?: boolean;
  isWide?: boolean;
}

export function Action<Value>(latest: ActionProps<Value>) {
  const [isActive, setActive] = useState(false);
  // A poll may turn the button into another one, such as its opposite. An open dialog remains the one that was opened.
  const kept = useRef(latest);
  if (!isActive || latest.label === kept.current.label) kept.current = latest;
  const props = kept.current;
  const { label, title, call, onDone, done } = props;
  // A condition is about what the user saw before opening the dialog, so it must not follow the page's polling.
  const callWhenOpened = useRef(call);
  if (!isActive || !props.ifOutdated) callWhenOpened.current = call;
  const asks = Boolean(title || props.fields || props.children);
  if (props.needs && !may(props.needs)) return null;

  async function start() {
    if (isActive) return;
    setActive(true);
    if (asks) return;
    const request = typeof call === "function" ? call({}) : call;
    const answer = await perform<Value>(label, request);
    const error = answer.error ?? props.check?.(answer.value!);
    setActive(false);
    if (error) return announceFailure(label, request, error);
    if (done) announce(label, request, done);
    props.onResult?.(answer.value!, {});
    onDone?.(answer.value!, {});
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
          <Form {...props} call={callWhenOpened.current} label={props.submit ?? label} onDone={finish} />
        </Dialog>
      )}
    </>
  );
}
