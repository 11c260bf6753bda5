// The start page: the node's databases, and how a program reaches one.
import { counted, size } from "../format";
import { Empty, Heading, Pending } from "../parts/basics";
import { link } from "../route";
import { type Database, urlOf, useAnswer } from "../server";
import { caller, isTenant, may } from "../session";

function Card({ database }: { database: Database }) {
  const { Name, State, LoadError, DocumentsCount, TotalSize, NodesTopology } = database;
  const isServed = ["online", "idle"].includes(State);
  const nodes = NodesTopology?.Members.map((each) => each.NodeTag) ?? [];
  const facts = [
    DocumentsCount != null && counted(DocumentsCount, "document"),
    TotalSize && size(TotalSize.SizeInBytes),
    nodes.length && `${nodes.length > 1 ? "nodes" : "node"} ${nodes.join(", ")}`,
  ];
  return (
    <li>
      <div class="bar">
        <h2 class="grow">{isServed ? <a href={link("databases/documents", { database: Name })}>{Name}</a> : Name}</h2>
        <span class={isServed ? "badge" : "badge warning"}>{State}</span>
      </div>
      <p class="quiet">{LoadError ?? facts.filter(Boolean).join(" · ")}</p>
    </li>
  );
}

export function Databases() {
  const answer = useAnswer<{ Databases: Database[] }>({ path: "databases" });
  const databases = answer.value?.Databases;
  const address = urlOf(encodeURIComponent(databases?.[0]?.Name ?? "Shop"));
  const open = `pynori.open("${address}"${caller.value ? ', certificate="client.pem"' : ""})`;
  return (
    <div class="start">
      <Heading title="Databases" />
      {!databases ? <Pending answer={answer} /> : databases.length ? (
        <ul class="cards">{databases.map((each) => <Card key={each.Name} database={each} />)}</ul>
      ) : isTenant() ? (
        <Empty title="This certificate has no database">
          <p>An operator can give it access to one.</p>
        </Empty>
      ) : (
        <Empty title="There is no database yet">
          <p>Run the lines below, or start the server with <code>pynori serve --sample</code>.</p>
        </Empty>
      )}
      {may("server") && (
        <>
          <h2>Connect from Python</h2>
          <pre class="panel json">
            {`import pynori\n\nwith ${open} as db:\n    db.collection("Notes").put({"text": "Hello"})`}
          </pre>
        </>
      )}
    </div>
  );
}
