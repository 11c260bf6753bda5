// The button that starts an import, with its progress and its error.
import { useRef, useState } from "preact/hooks";
import { Problem } from "../../parts/basics";
import { CopyRequest } from "../../parts/CopyRequest";
import { Operation } from "../../parts/Operation";
import { perform } from "../../parts/performing";
import { ask, type Call, databasePath } from "../../server";

export const PREVIEW_SIZE_BYTES = 16 * 2 ** 20; // only so much of a file is sent for a preview, if its beginning can be read alone
// Progress is first requested after this delay, because the server knows the operation only once the upload has begun.
// A small file is done by then.
const QUIET_MS = 500;

interface Props<Result> {
  database: string;
  callOf: (operationId?: number) => Call;
  disabled?: boolean;
  onResult: (result?: Result) => void;
  /** Takes over the error of a file that the server has refused, by returning true. */
  onRefusal?: (error: string) => boolean;
  /** Rewords the error of a file that was refused as a whole, because it would replace something. */
  describeClash?: (error: string) => string;
}

export function Run<Result>({ database, callOf, disabled, onResult, onRefusal, describeClash }: Props<Result>) {
  const [state, setState] = useState<{ isBusy?: boolean; id?: number; error?: string }>({});
  const isRunning = useRef(false); // A second click may come before the state is rendered.
  async function start() {
    if (isRunning.current) return;
    isRunning.current = true;
    setState({ isBusy: true });
    onResult();
    const id = (await ask<{ Id: number }>({ path: databasePath(database, "operations/next-operation-id") })).value?.Id;
    const timer = setTimeout(() => setState({ isBusy: true, id }), QUIET_MS);
    const hold = (event: Event) => event.preventDefault(); // closing the page would end the upload
    addEventListener("beforeunload", hold);
    const { value, error, status } = await perform<Result>("Import", callOf(id));
    removeEventListener("beforeunload", hold);
    clearTimeout(timer);
    const isRefused = error && status === 400 && onRefusal?.(error);
    if (!error || isRefused) setState({});
    else if (status === 409 && describeClash) setState({ error: describeClash(error) });
    else setState({ error: `${error}\nWhatever the import had stored until then stays in the database.` });
    onResult(value);
    isRunning.current = false;
  }
  return (
    <>
      <div class="bar">
        <button type="button" class="primary" disabled={disabled} aria-busy={state.isBusy} onClick={start}>
          Import
        </button>
        <CopyRequest call={() => callOf()} />
      </div>
      {state.id !== undefined && <Operation id={state.id} database={database} label="The import" />}
      <Problem error={state.error} />
    </>
  );
}
