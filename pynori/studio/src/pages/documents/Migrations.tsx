// Lists the migrations that programs have run on a database, and follows the progress of unfinished ones.
import { count } from "../../format";
import { documentLink, Empty, Heading } from "../../parts/basics";
import { Ago, Badge, Loaded } from "../../parts/display";
import { List } from "../../parts/List";
import { linkWithin } from "../../route";
import { databasePath, POLL_MS, useAnswer } from "../../server";
import { type MigrationRecord, migrationsOf, RECORD_PREFIX } from "./migrationRecords";

const RECORDS_MAX = 5_000;

export function Migrations({ database }: { database: string }) {
  const path = databasePath(database, "docs", { startsWith: RECORD_PREFIX, pageSize: RECORDS_MAX });
  const answer = useAnswer<{ Results: MigrationRecord[] }>({ path }, POLL_MS);
  const isCut = answer.value?.Results.length === RECORDS_MAX;
  return (
    <>
      <Heading title="Migrations" note={isCut ? `Only the first ${count(RECORDS_MAX)} by collection and name` : ""} />
      <Loaded answer={answer}>
        {({ Results: records }) => (
          <List
            label="Migrations"
            rows={migrationsOf(records)}
            columns={[
              { title: "Migration", kind: "wrap", cell: ({ id, name }) => <a href={documentLink(id)}>{name}</a> },
              {
                title: "Collection",
                cell: ({ collection }) => <a href={linkWithin("databases/documents", { collection })}>{collection}</a>,
              },
              {
                title: "State",
                cell: ({ isFinished, lastId }) => (
                  <>
                    <Badge text={isFinished ? "finished" : "unfinished"} isBad={!isFinished} />
                    {!isFinished && lastId && ` done up to ${lastId}`}
                  </>
                ),
              },
              { title: "Changes", kind: "number", cell: ({ changedCount }) => count(changedCount) },
              { title: "Last activity", cell: ({ lastProgress }) => <Ago utc={lastProgress} /> },
            ]}
          >
            <Empty title="No migration has run">
              <p>
                A program runs its migrations with <code>db.migrate(MIGRATIONS)</code>.
              </p>
            </Empty>
          </List>
        )}
      </Loaded>
    </>
  );
}
