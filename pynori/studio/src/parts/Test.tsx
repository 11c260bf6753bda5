// The test button of an editor, and the result of its last run.
import { useEffect, useRef, useState } from "preact/hooks";
import { type Answer, bodyOf, type Call } from "../server";
import { ForgetError } from "./Form";
import { perform } from "./performing";

/** Returns a string that changes whenever the request does. */
function requestOf(call: () => Call): string {
  try {
    const request = call();
    return `${request.path} ${bodyOf(request)}`;
  } catch (error) {
    return (error as Error).message;
  }
}

/**
 * Returns a button that sends `call`, and the response to its last run. If `call` throws an Error, its message becomes
 * the error of that response. `runCount` is a key for the view of the response, so that no part of an earlier one stays.
 */
export function useTest<Value>(label: string, call: () => Call) {
  const [answer, setAnswer] = useState<Answer<Value>>();
  const [run, setRun] = useState({ count: 0, request: "" });
  const isBusy = answer !== undefined && !answer.value && !answer.error;
  const button = useRef<HTMLButtonElement>(null);
  // The result appears below the button, so the button is scrolled to the middle when a run ends.
  useEffect(() => void (answer && !isBusy && button.current?.scrollIntoView({ block: "center" })), [answer]);
  const isOutdated = answer !== undefined && !isBusy && requestOf(call) !== run.request;
  async function start(forgetError: () => void) {
    forgetError();
    setAnswer({});
    setRun({ count: run.count + 1, request: requestOf(call) });
    try {
      setAnswer(await perform<Value>(label, call()));
    } catch (error) {
      setAnswer({ error: (error as Error).message });
    }
  }
  return {
    answer,
    runCount: run.count,
    button: (
      <>
        <ForgetError.Consumer>
          {(forgetError) => (
            <button ref={button} type="button" aria-busy={isBusy} onClick={() => isBusy || start(forgetError)}>
              {label}
            </button>
          )}
        </ForgetError.Consumer>
        {isOutdated && <span class="badge warning">The result is from before your last change</span>}
      </>
    ),
  };
}
