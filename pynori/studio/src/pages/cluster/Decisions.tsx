// What the supervisor has decided and why, for all databases or for one.

import { Action } from "../../parts/Action";
import { Empty, Moment } from "../../parts/basics";
import { Badge, Loaded } from "../../parts/display";
import { List } from "../../parts/List";
import { link } from "../../route";
import { POLL_MS, pathOf, post, useAnswer } from "../../server";
import { type Decision, describeDecision } from "./wording";

interface Log {
  Suspended: boolean;
  ObserverLog: Decision[];
}

/** Lists the decisions of the supervisor, which changes the roles of nodes in database groups, newest first. */
export function Decisions({ database }: { database?: string }) {
  const answer = useAnswer<Log>({ path: "admin/cluster/observer/decisions" }, POLL_MS);
  return (
    <Loaded answer={answer}>
      {({ Suspended: isSuspended, ObserverLog: log }) => (
        <>
          <div class="bar">
            <h2>Decisions of the supervisor</h2>
            <span class="grow">
              {isSuspended && <Badge text="suspended: no node changes its role or is replaced" isBad />}
            </span>
            {(!database || isSuspended) && (
              <Action
                label={isSuspended ? "Resume" : "Suspend"}
                call={post(pathOf("admin/cluster/observer/suspend", { value: !isSuspended }))}
                done={`The supervisor ${isSuspended ? "continues" : "is suspended"}.`}
              />
            )}
          </div>
          <List
            label="Decisions"
            rows={log
              .filter((decision) => !database || decision.Database.toLowerCase() === database.toLowerCase())
              .toReversed()}
            columns={[
              { title: "Time", cell: (decision) => <Moment utc={decision.Date} /> },
              ...(database
                ? []
                : [
                    {
                      title: "Database",
                      cell: (decision: Decision) => (
                        <a href={link("databases/group", { database: decision.Database })}>{decision.Database}</a>
                      ),
                    },
                  ]),
              { title: "Decision and reason", kind: "wrap", cell: describeDecision },
            ]}
          >
            <Empty title="No decisions yet">
              <p>The supervisor makes a node a member when it has caught up, and puts it into rehab when it fails.</p>
            </Empty>
          </List>
        </>
      )}
    </Loaded>
  );
}
