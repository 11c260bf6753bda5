// A button that saves a response as a file. Unlike a link, it can send a body, and it reports a refusal or a response
// that was cut off instead of saving it.
import { useRef, useState } from "preact/hooks";
import { ask, type Call } from "../server";
import { download } from "./basics";
import { announceFailure } from "./performing";

interface Props {
  label: string;
  /** The name of the file. */
  name: string;
  call: Call;
  kind?: "primary";
  disabled?: boolean;
}

/** Shows the button. The download goes on when the user opens another page of the Studio. */
export function Download({ label, name, call, kind, disabled }: Props) {
  const [isBusy, setBusy] = useState(false);
  const controller = useRef<AbortController | undefined>(undefined);

  async function save() {
    controller.current = new AbortController();
    const { signal } = controller.current;
    const hold = (event: Event) => event.preventDefault(); // closing the page would end the download
    addEventListener("beforeunload", hold);
    setBusy(true);
    const { value, error } = await ask<Blob>({ ...call, as: "blob" }, signal);
    setBusy(false);
    removeEventListener("beforeunload", hold);
    if (value) download(name, value);
    else if (!signal.aborted) announceFailure(label, call, `${name} was not saved: ${error}`);
  }

  return (
    <button
      type="button"
      class={kind}
      disabled={disabled && !isBusy}
      aria-busy={isBusy}
      onClick={isBusy ? () => controller.current!.abort() : save}
    >
      {isBusy ? "Cancel the export" : label}
    </button>
  );
}
