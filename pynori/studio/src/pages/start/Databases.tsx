// The start page: what needs attention, the databases, and how a program reaches one.
import { useContext } from "preact/hooks";
import { ActiveAlerts, type Alert, alertSummary } from "../../alerts";
import { Backquoted, WithCommands } from "../../parts/Backquoted";
import { Empty, Heading, Moment, Pending } from "../../parts/basics";
import { useSteady } from "../../parts/steady";
import { link } from "../../route";
import { type Database, urlOf, useAnswer } from "../../server";
import { caller, credential, may } from "../../session";
import { alertLink } from "../operations/alertPage";
import { DismissAlert } from "../operations/DismissAlert";
import { CreateDatabase, DatabaseForFile, LoadSample } from "./creating";
import { DatabaseList } from "./DatabaseList";

const POLL_MS = 3_000;
const ALERTS_SHOWN = 3;

function AlertRow({ alert }: { alert: Alert }) {
  const { Database, Severity, Text, Advice, Since } = alert;
  return (
    <div class="alert">
      <span class={Severity === "hint" ? "badge plain" : "badge warning"}>{Severity}</span>
      <p class="grow">
        {Database && <strong>{Database}: </strong>}
        <WithCommands text={Text} />
        <br />
        <span class="quiet">
          <Backquoted text={Advice} /> Since <Moment utc={Since} />.
        </span>
      </p>
      {alertLink(alert) && (
        <a class="button" href={alertLink(alert)}>
          Show
        </a>
      )}
      <DismissAlert alert={alert} />
    </div>
  );
}

/** Shows the first few alerts, and folds the others away. */
function Attention({ alerts }: { alerts: Alert[] }) {
  if (!alerts.length) return null;
  const row = (alert: Alert) => <AlertRow key={alert.Id} alert={alert} />;
  return (
    <section class="box" aria-label="Needs attention">
      <div class="bar">
        <h2>Needs attention</h2>
        <span class="quiet">{alertSummary(alerts)}</span>
      </div>
      {alerts.slice(0, ALERTS_SHOWN).map(row)}
      {alerts.length > ALERTS_SHOWN && (
        <details>
          <summary>{alerts.length - ALERTS_SHOWN} more</summary>
          {alerts.slice(ALERTS_SHOWN).map(row)}
        </details>
      )}
    </section>
  );
}

export function Databases() {
  const answer = useSteady(useAnswer<{ Databases: Database[] }>({ path: "databases" }, POLL_MS));
  const alerts = useContext(ActiveAlerts);
  const databases = answer.value?.Databases;
  const names = databases?.map((database) => database.Name) ?? [];
  const open = `pynori.open("${urlOf(encodeURIComponent(names[0] ?? "Shop"))}"${caller.value?.Thumbprint ? ', certificate="client.pem"' : ""})`;
  return (
    <div class="start">
      <Heading title="Databases">
        {may("operator") && (
          <>
            <LoadSample taken={names} />
            <CreateDatabase />
          </>
        )}
      </Heading>
      <Attention alerts={alerts} />
      {!databases ? (
        <Pending answer={answer} />
      ) : databases.length ? (
        <DatabaseList databases={databases} />
      ) : may("operator") ? (
        <Empty title="There is no database yet">
          <p>Create an empty one, load the sample to look around, or drop a file below.</p>
          <p>
            You can also <a href={link("server", { view: "Restore" })}>restore a backup</a>.
          </p>
        </Empty>
      ) : (
        <Empty title={`This ${credential()} has no database`}>
          <p>An operator can give it access to one.</p>
        </Empty>
      )}
      {may("operator") && <DatabaseForFile taken={names} />}
      {may("server") && (
        <>
          <h2>Connect from Python</h2>
          <pre class="panel json">{`import pynori\n\nwith ${open} as db:\n    db.collection("Notes").put({"text": "Hello"})`}</pre>
        </>
      )}
    </div>
  );
}
