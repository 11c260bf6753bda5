// API tokens: their rights and their expiration; create and revoke them.
import { useState } from "preact/hooks";
import { Action } from "../../parts/Action";
import { Copy, Empty, Moment } from "../../parts/basics";
import { Dialog } from "../../parts/Dialog";
import { Badge, Loaded } from "../../parts/display";
import type { Values } from "../../parts/Field";
import { List, type ListColumn } from "../../parts/List";
import { pathOf, post, useAnswer } from "../../server";
import { caller, may } from "../../session";
import { expirationOf, type Rights, RightsCell, rightsFields, useRightsOf } from "./rights";

interface Token extends Rights {
  TokenId: string;
  NotAfter: string | null;
  IsExpired: boolean;
  CreatedAt: string;
  CreatedBy: string;
}

interface Change {
  /** The nodes that have not confirmed it. */
  UnconfirmedNodes: string[];
}

type CreatedToken = Token & Change & { Token: string };

const isOwn = (token: Token) => token.TokenId === caller.value?.TokenId;

function SecretDialog({ token, onClose }: { token: CreatedToken; onClose: () => void }) {
  return (
    <Dialog title={`The token ${token.Name}`} onClose={onClose}>
      <div class="stack">
        <p>Copy it now. The server has only its hash, and cannot show it again.</p>
        <code class="note">{token.Token}</code>
        {token.UnconfirmedNodes.length > 0 && (
          <p>Node {token.UnconfirmedNodes.join(", ")} did not respond, and accepts it after catching up.</p>
        )}
        <div class="bar">
          <Copy label="Copy the token" text={token.Token} />
          <button type="button" class="primary" onClick={onClose}>
            Done
          </button>
        </div>
      </div>
    </Dialog>
  );
}

function Revoke({ token, onResult }: { token: Token; onResult: (change: Change) => void }) {
  if (isOwn(token) || (token.SecurityClearance === "ClusterAdmin" && !may("clusterAdmin"))) return null;
  return (
    <Action<Change>
      label="Revoke"
      kind="danger"
      title={`Revoke the token ${token.Name}?`}
      typeToConfirm={token.IsExpired ? undefined : token.Name}
      done="The token was revoked."
      call={{ method: "DELETE", path: pathOf("admin/tokens", { id: token.TokenId }) }}
      onResult={onResult}
    >
      <p>All nodes end its requests and streams, and refuse it from then on.</p>
    </Action>
  );
}

const COLUMNS: ListColumn<Token>[] = [
  {
    title: "Name",
    kind: "wrap",
    sort: (token) => token.Name,
    cell: (token) => (
      <>
        {token.Name} {isOwn(token) && <Badge text="yours" />}
        <small>{token.TokenId}</small>
      </>
    ),
  },
  { title: "Rights", kind: "wrap", cell: (token) => <RightsCell rights={token} /> },
  {
    title: "Created",
    sort: (token) => token.CreatedAt,
    cell: (token) => (
      <>
        <Moment utc={token.CreatedAt} />
        <small>by {token.CreatedBy}</small>
      </>
    ),
  },
  {
    title: "Expires",
    sort: (token) => token.NotAfter ?? "never",
    cell: (token) => (
      <>
        {token.NotAfter ? <Moment utc={token.NotAfter} /> : "never"} {token.IsExpired && <Badge text="expired" isBad />}
      </>
    ),
  },
];

export function Tokens() {
  const answer = useAnswer<{ Results: Token[]; IsSecured: boolean }>({ path: "admin/tokens" });
  const rightsOf = useRightsOf();
  const create = (values: Values) => post("admin/tokens", { ...rightsOf(values), NotAfter: expirationOf(values.days) });
  const [created, setCreated] = useState<CreatedToken>();
  const [laggingNodes, setLaggingNodes] = useState<string[]>([]);
  const actions: ListColumn<Token> = {
    title: "Actions",
    kind: "actions",
    cell: (token) => <Revoke token={token} onResult={(change) => setLaggingNodes(change.UnconfirmedNodes)} />,
  };
  return (
    <>
      <Loaded answer={answer}>
        {({ Results: tokens, IsSecured }) =>
          IsSecured ? (
            <>
              <div class="bar">
                <Action<CreatedToken>
                  label="Create"
                  title="Create a token"
                  kind="primary"
                  call={create}
                  done="The token was created."
                  onResult={setCreated}
                  fields={[
                    ...rightsFields(),
                    { name: "days", label: "Valid for, in days", value: "90", placeholder: "until it is revoked" },
                  ]}
                />
              </div>
              {laggingNodes.length > 0 && (
                <p class="error" role="alert">
                  Node {laggingNodes.join(", ")} did not respond, and accepts the revoked token until it has caught up.
                </p>
              )}
              <List label="Tokens" rows={tokens} keyOf={(token) => token.TokenId} columns={[...COLUMNS, actions]}>
                <Empty title="There is no token">
                  <p>A token takes the place of a client certificate, and also works behind a proxy that ends TLS.</p>
                </Empty>
              </List>
            </>
          ) : (
            <Empty title="Tokens need a secured server">
              <p>
                Everyone who reaches this server's address may do everything. <code>pynori certificate create</code>{" "}
                creates the certificates of a secured server.
              </p>
            </Empty>
          )
        }
      </Loaded>
      {created && <SecretDialog token={created} onClose={() => setCreated(undefined)} />}
    </>
  );
}
