// The test button of an editor, and the result of its last run.
import { useEffect, useRef, useState } from "preact/hooks";
import type { Answer, Call } from "../server";
import { perform } from "./performing";

/**
 * Returns a button that sends `call`, and the response to its last run. If `call` throws an Error, its message becomes
 * the error of that response.
 */
export function useTest<Value>(label: string, call: () => Call) {
  const [answer, setAnswer] = useState<Answer<Value>>();
  const isBusy = answer !== undefined && !answer.value && !answer.error;
  const button = useRef<HTMLButtonElement>(null);
  // The result appears below the button, so the button is scrolled to the middle when a run ends.
  useEffect(() => void (answer && !isBusy && button.current?.scrollIntoView({ block: "center" })), [answer]);
  async function run() {
    setAnswer({});
    try {
      setAnswer(await perform<Value>(label, call()));
    } catch (error) {
      setAnswer({ error: (error as Error).message });
    }
  }
  return {
    answer,
    button: (
      <button ref={button} type="button" aria-busy={isBusy} onClick={() => isBusy || run()}>
        {label}
      </button>
    ),
  };
}
