// The test button of an editor, and the result of its last run.
import { useEffect, useRef, useState } from "preact/hooks";
import { perform } from "../../parts/actions";
import type { Answer, Call } from "../../server";

/** `call` may throw an Error, whose message becomes that of the result. */
export function useTest<Value>(label: string, call: () => Call) {
  const [answer, setAnswer] = useState<Answer<Value>>();
  const isBusy = answer !== undefined && !answer.value && !answer.error;
  const button = useRef<HTMLButtonElement>(null);
  useEffect(() => void (answer && !isBusy && button.current?.scrollIntoView({ block: "center" })), [answer]); // the result is below it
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
