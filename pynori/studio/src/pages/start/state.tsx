// Shows which nodes hold a database and whether this node serves it.
import { Action } from "../../parts/Action";
import { Empty, Heading, Problem } from "../../parts/basics";
import { link, route } from "../../route";
import type { Database } from "../../server";
import { credential, isTenant } from "../../session";

/** Tells whether this node serves a database. */
export const isServed = (database: Database) =>
  !isRemote(database) && ["online", "degraded", "partly online", "idle"].includes(database.State.toLowerCase());

export const isRemote = (database: Database) => database.IsHere === false;

/** Shows what the server says that a database lacks. Every page shows this statement, and derives none of its own. */
export function Condition({ database: { Name, State, Condition: text } }: { database: Database }) {
  if (!text) return null;
  return (
    <p class={State === "degraded" ? "note warning" : "error"}>
      {Name} is {State}: {text}.
    </p>
  );
}

/** Returns the reason why the server did not enable or disable a database, if it gave one. */
export const refusalOf = ({ Status }: { Status: { Reason?: string }[] }) => Status[0].Reason;

/** Finds out that a deletion was ignored, which the server tells only by the index -1. */
export const refusalToDelete = ({ RaftCommandIndex }: { RaftCommandIndex: number }) =>
  RaftCommandIndex === -1 && "Nothing was deleted, because the database is protected from deletion.";

export const Enable = ({ name }: { name: string }) => (
  <Action
    label="Enable"
    needs="operator"
    call={{ path: "admin/databases/enable", body: { DatabaseNames: [name] } }}
    check={refusalOf}
    done={`${name} is enabled.`}
  />
);

/** Shows a badge for each node of a database. If this node is not among them, members link to `page` on their node. */
export function Holders({ database, page }: { database: Database; page: string }) {
  const { Members = [], Promotables = [], Rehabs = [], Status = {} } = database.NodesTopology ?? {};
  const isSilent = (tag: string) => Status[tag]?.LastStatus === "NotResponding";
  return (
    <>
      {database.Consistency === "Strong" && <span class="badge plain">strong</span>}
      {Members.map(({ NodeTag, NodeUrl }) =>
        isSilent(NodeTag) ? (
          <span class="badge warning">{NodeTag} does not respond</span>
        ) : isRemote(database) && /^https?:/.test(NodeUrl ?? "") ? (
          <a class="badge" href={`${NodeUrl}/studio/index.html${page}`}>
            Open on node {NodeTag}
          </a>
        ) : (
          <span class="badge plain">Node {NodeTag}</span>
        ),
      )}
      {Promotables.map(({ NodeTag }) => (
        <span class={isSilent(NodeTag) ? "badge warning" : "badge plain"}>
          {NodeTag} {isSilent(NodeTag) ? "does not respond" : "is catching up"}
        </span>
      ))}
      {Rehabs.map(({ NodeTag }) => (
        <span class="badge warning">
          {NodeTag} {isSilent(NodeTag) ? "does not respond" : "is in rehab"}
        </span>
      ))}
    </>
  );
}

/** Replaces a page whose database is missing, disabled, unavailable, on other nodes or failed to open, and says which it is. */
export function NotServed({ name, database }: { name: string; database?: Database }) {
  const { page, given } = route.value;
  return (
    <>
      <Heading title={name} />
      {!database ? (
        <Empty title={`There is no database ${name}${isTenant() ? ` that your ${credential()} may read` : ""}`}>
          <p>
            <a href="#databases">Show the databases</a>
          </p>
        </Empty>
      ) : database.Disabled ? (
        <Empty title="This database is disabled">
          <p>Its data is kept.</p>
          <div>
            <Enable name={name} />
          </div>
        </Empty>
      ) : database.State === "unavailable" ? (
        <>
          <Condition database={database} />
          <p>
            <a href={link("databases/group", { database: name })}>Show its nodes</a>
          </p>
        </>
      ) : isRemote(database) ? (
        <Empty title="This database is not on this node">
          <p class="bar">
            <Holders database={database} page={link(page, given)} />
          </p>
          <p>
            To keep a copy here, add this node to its <a href={link("databases/group", { database: name })}>group</a>.
          </p>
        </Empty>
      ) : (
        <Problem error={`This database cannot be opened: ${database.LoadError}`} />
      )}
    </>
  );
}
