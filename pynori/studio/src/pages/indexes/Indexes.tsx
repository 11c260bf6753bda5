// The indexes of a database on this node: state, lag, errors and progress. With `name`, one of them in detail.

import { count, quoted, shortIndexName, size } from "../../format";
import { Action } from "../../parts/Action";
import { Empty, Heading } from "../../parts/basics";
import { Argument, filtered, Loaded } from "../../parts/display";
import { List } from "../../parts/List";
import { useSteady } from "../../parts/steady";
import { linkWithin, route } from "../../route";
import { databasePath, POLL_MS, post, useAnswer } from "../../server";
import { may, memberTag } from "../../session";
import type { Instance } from "../cluster/topology";
import { IndexDetails } from "./IndexDetails";
import { type IndexStats, kindOf, Lag, PauseButton, State } from "./status";

const FILTER_ROWS_MIN = 8;

export function Indexes({ database }: { database: string }) {
  const answer = useSteady(
    useAnswer<{ Results: IndexStats[] }>({ path: databasePath(database, "indexes/stats") }, POLL_MS),
  );
  const own = memberTag.value ? { path: databasePath(database, "instances", { node: memberTag.value }) } : undefined;
  const lags = useAnswer<{ Nodes: Instance[] }>(own, POLL_MS).value?.Nodes[0]?.Indexes;
  const lagOf = (index: IndexStats) => lags?.find((lag) => lag.Name === index.Name)?.LagSeconds;
  const { name } = route.value.given;
  const all = answer.value?.Results ?? [];
  const chosen = all.find((index) => index.Name.toLowerCase() === name?.toLowerCase());
  if (chosen) {
    const replacement = all.find((index) => index.Name === `ReplacementOf/${chosen.Name}`);
    return (
      <IndexDetails
        key={chosen.Name}
        database={database}
        index={chosen}
        lagSeconds={lagOf(chosen)}
        replacement={replacement}
      />
    );
  }
  const isPaused = all.some((index) => index.Status === "Paused");
  const detail = (index: IndexStats, view?: string) => linkWithin("databases/indexes", { name: index.Name, view });
  return (
    <>
      <Heading
        title="Indexes"
        note={
          answer.value &&
          `${count(all.length)} on this node, ${count(all.filter((index) => index.IsStale).length)} stale`
        }
      >
        {all.length > 0 && (
          <Action
            label={isPaused ? "Resume all" : "Pause all"}
            needs="admin"
            done={
              isPaused
                ? "The indexes of this node are running again."
                : "The indexes of this node are paused until you resume them or it restarts."
            }
            call={post(databasePath(database, `admin/indexes/${isPaused ? "start" : "stop"}`))}
          />
        )}
        {may("write") && (
          <a class="button primary" href={linkWithin("databases/indexes/edit")}>
            New index
          </a>
        )}
      </Heading>
      {name && answer.value && (
        <p class="note" role="status">
          There is no index named {name} on this node.
        </p>
      )}
      {(all.length >= FILTER_ROWS_MIN || route.value.given.filter) && (
        <div class="bar">
          <Argument name="filter" label="Filter" />
        </div>
      )}
      <Loaded answer={answer}>
        {() =>
          all.length ? (
            <List
              label="Indexes"
              rows={filtered(all, (index) => index.Name)}
              keyOf={(index) => index.Name}
              columns={[
                {
                  title: "Name",
                  kind: "wrap",
                  sort: (index) => index.Name,
                  cell: (index) => (
                    <>
                      <a href={detail(index)} title={index.Name}>
                        {shortIndexName(index.Name)}
                      </a>
                      <small>
                        {kindOf(index)} of {Object.keys(index.Collections).join(", ") || "all documents"}
                      </small>
                    </>
                  ),
                },
                { title: "State", cell: (index) => <State index={index} /> },
                {
                  title: "Lag",
                  sort: (index) => lagOf(index) ?? 0,
                  cell: (index) => <Lag index={index} lagSeconds={lagOf(index)} />,
                },
                {
                  title: "Entries",
                  kind: "number",
                  sort: (index) => index.EntriesCount,
                  cell: (index) => count(index.EntriesCount),
                },
                {
                  title: "Errors",
                  kind: "number",
                  sort: (index) => index.ErrorsCount,
                  cell: (index) =>
                    index.ErrorsCount ? (
                      <a class="badge warning" href={detail(index, "Errors")}>
                        {count(index.ErrorsCount)}
                      </a>
                    ) : (
                      0
                    ),
                },
                {
                  title: "Size",
                  kind: "number",
                  sort: (index) => index.Memory.DiskSize.SizeInBytes,
                  cell: (index) => size(index.Memory.DiskSize.SizeInBytes),
                },
                {
                  title: "Actions",
                  kind: "actions",
                  cell: (index) => (
                    <>
                      <a
                        class="button"
                        href={linkWithin("databases/query", { query: `from index ${quoted(index.Name)}` })}
                      >
                        Query
                      </a>
                      <a class="button" href={detail(index, "Terms")}>
                        Terms
                      </a>
                      <PauseButton database={database} index={index} />
                    </>
                  ),
                },
              ]}
            />
          ) : (
            <Empty title="This database has no indexes">
              <p>
                A query creates the index that it needs. Define one yourself to compute fields, join documents or
                aggregate them.
              </p>
            </Empty>
          )
        }
      </Loaded>
    </>
  );
}
