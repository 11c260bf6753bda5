// What one database is doing: running queries, slow queries, live requests, and how its files are used.
import { useState } from "preact/hooks";
import { count, size } from "../../format";
import { Action } from "../../parts/Action";
import { chosenTab, Heading, Tabs } from "../../parts/basics";
import { Facts, Loaded } from "../../parts/display";
import { List } from "../../parts/List";
import { Operation, type Started } from "../../parts/Operation";
import { databasePath, post, useAnswer } from "../../server";
import { Requests, SlowQueries } from "./feeds";
import { RunningQueries } from "./reports";

interface Report {
  DataFile: { AllocatedSpaceInBytes: number; UsedSpaceInBytes: number; FreeSpaceInBytes: number };
  Journals: { AllocatedSpaceInBytes: number };
  Trees: { Name: string; NumberOfEntries: number; AllocatedSpaceInBytes: number }[];
}

/** Shows the sizes of the database's files, trees and indexes, and offers to compact it. */
function Storage({ database }: { database: string }) {
  const [started, setStarted] = useState<Started>();
  const answer = useAnswer<{ BasePath: string; Results: { Report: Report }[] }>({
    path: databasePath(database, "debug/storage/report"),
  });
  type Index = { Name: string; EntriesCount: number; Memory: { DiskSize: { SizeInBytes: number } } };
  const indexes = (
    useAnswer<{ Results: Index[] }>({ path: databasePath(database, "indexes/stats") }).value?.Results ?? []
  ).map((result) => ({
    Name: `Index ${result.Name}`,
    NumberOfEntries: result.EntriesCount,
    AllocatedSpaceInBytes: result.Memory.DiskSize.SizeInBytes,
  }));
  const total = (parts: Report["Trees"]) => parts.reduce((sum, part) => sum + part.AllocatedSpaceInBytes, 0);
  return (
    <>
      {started && <Operation id={started.OperationId} label="The compaction" />}
      <Loaded answer={answer}>
        {({
          BasePath: path,
          Results: [
            {
              Report: { DataFile: file, Journals: journals, Trees: trees },
            },
          ],
        }) => {
          const parts = [...trees, ...indexes]
            .filter((part) => part.AllocatedSpaceInBytes)
            .toSorted((one, other) => other.AllocatedSpaceInBytes - one.AllocatedSpaceInBytes);
          const whole = total(parts);
          return (
            <>
              <Facts
                facts={{
                  "Data file": size(file.AllocatedSpaceInBytes),
                  "Free space in the file": size(file.FreeSpaceInBytes),
                  Journals: size(journals.AllocatedSpaceInBytes),
                  Indexes: size(total(indexes)),
                }}
              />
              <div class="bar">
                <code class="grow quiet">{path}</code>
                <Action<Started>
                  label="Compact"
                  needs="operator"
                  title={`Compact ${database} on this node?`}
                  done="The compaction has started."
                  onResult={setStarted}
                  call={post("admin/compact", { DatabaseName: database, Documents: true })}
                >
                  <p>
                    It rewrites the data file without its {size(file.FreeSpaceInBytes)} of free space. It needs room for
                    a second copy, and refuses writes briefly at the end.
                  </p>
                </Action>
              </div>
              <List
                label="Parts by size"
                rows={parts}
                columns={[
                  { title: "Part", kind: "wrap", cell: (part) => part.Name },
                  {
                    title: "Entries",
                    kind: "number",
                    sort: (part) => part.NumberOfEntries,
                    cell: (part) => count(part.NumberOfEntries),
                  },
                  {
                    title: "Size",
                    kind: "number",
                    sort: (part) => part.AllocatedSpaceInBytes,
                    cell: (part) => (
                      <>
                        {size(part.AllocatedSpaceInBytes)}{" "}
                        <progress aria-label={`Share of ${part.Name}`} max={whole} value={part.AllocatedSpaceInBytes} />
                      </>
                    ),
                  },
                ]}
              />
            </>
          );
        }}
      </Loaded>
    </>
  );
}

const VIEWS: Record<string, typeof Storage> = {
  "Running queries": RunningQueries,
  "Slow queries": SlowQueries,
  Requests,
  Storage,
};

export function Activity({ database }: { database: string }) {
  const View = VIEWS[chosenTab(Object.keys(VIEWS))];
  return (
    <>
      <Heading title="Activity" />
      <Tabs names={Object.keys(VIEWS)} />
      <View database={database} />
    </>
  );
}
