// The button that starts an import, with its progress and its error.
import { useState } from "preact/hooks";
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
}

export function Run<Result>({ database, callOf, disabled, onResult }: Props<Result>) {
  const [state, setState] = useState<{ isBusy?: boolean; id?: number; error?: string }>({});
  async function start() {
    setState({ isBusy: true });
    onResult();
    const id = (await ask<{ Id: number }>({ path: databasePath(database, "operations/next-operation-id") })).value?.Id;
    const timer = setTimeout(() => setState({ isBusy: true, id }), QUIET_MS);
    const hold = (event: Event) => event.preventDefault(); // closing the page would end the upload
    addEventListener("beforeunload", hold);
    const { value, error } = await perform<Result>("Import", callOf(id));
    removeEventListener("beforeunload", hold);
    clearTimeout(timer);
    setState({ error: error && `${error}\nWhatever the import had stored until then stays in the database.` });
    onResult(value);
  }
  return (
    <>
      <div class="bar">
        <button
          type="button"
          class="primary"
          disabled={disabled}
          aria-busy={state.isBusy}
          onClick={() => state.isBusy || start()}
        >
          Import
        </button>
        <CopyRequest call={() => callOf()} />
      </div>
      {state.id !== undefined && <Operation id={state.id} database={database} label="The import" />}
      <Problem error={state.error} />
    </>
  );
}
