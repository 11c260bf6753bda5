// Signing in with a token, and out. The server keeps the token in a cookie that no script can read.
import { useEffect, useState } from "preact/hooks";
import { Problem } from "./parts/basics";
import { Dialog } from "./parts/Dialog";
import { Field } from "./parts/Field";
import { announceFailure } from "./parts/performing";
import { askOnce, noteSignIn, signedOutFailures } from "./server";

const TOKEN = /^pynori_\w+$/;

// This is not a `Form`, which would offer the request for copying and list it among the recent actions.
function TokenForm() {
  const [token, setToken] = useState("");
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({});

  async function submit(event: Event) {
    event.preventDefault();
    if (!TOKEN.test(token.trim())) return setState({ error: "This is not a token. A token begins with pynori_." });
    setState({ isBusy: true });
    const headers = { Authorization: `Bearer ${token.trim()}` };
    const { error } = await askOnce({ method: "POST", path: "session", headers });
    setState({ error });
    if (!error) noteSignIn();
  }

  return (
    <form class="stack" onSubmit={submit}>
      <Field
        label="Token"
        type="password"
        required
        value={token}
        onChange={setToken}
        hint="An operator creates one with the command pynori token create, or under Server, Tokens."
      />
      <Problem error={state.error} />
      <div class="bar">
        <button type="submit" class="primary" disabled={state.isBusy}>
          Sign in
        </button>
      </div>
    </form>
  );
}

/** Shows the page that stands before the Studio until the user has signed in. */
export function SignInPage() {
  return (
    <main class="sign-in">
      <img src="icon.svg" alt="" width="48" height="48" />
      <h1>Sign in to Pynori</h1>
      <TokenForm />
      <p class="quiet">To use a client certificate instead, import its .pfx file and open a new private window.</p>
    </main>
  );
}

/** Asks for another token above the open page, which keeps what was typed into it. */
export function SignInAgain() {
  const [isOpen, setOpen] = useState(true);
  // Another dialog may cover the button below, so an attempt to save opens this one again.
  useEffect(() => setOpen(true), [signedOutFailures.value]);
  return (
    <>
      <div class="bar error gone" role="alert">
        <span class="grow">You are signed out, so this page is not updated and nothing can be saved.</span>
        <button type="button" onClick={() => setOpen(true)}>
          Sign in again
        </button>
      </div>
      {isOpen && (
        <Dialog title="Sign in again" onClose={() => setOpen(false)}>
          <div class="stack">
            <p>Your token has expired or was revoked, or you have signed out. What you have typed is kept.</p>
            <TokenForm />
          </div>
        </Dialog>
      )}
    </>
  );
}

export function SignOut() {
  async function signOut() {
    const call = { method: "DELETE", path: "session" };
    const { error } = await askOnce(call);
    if (error) return announceFailure("Sign out", call, `You are still signed in. ${error}`);
    location.reload(); // the browser asks first if there is unsaved work
  }
  return (
    <button type="button" onClick={signOut}>
      Sign out
    </button>
  );
}
