// Lists the unique rules of a database.
import { Empty, Heading } from "../../parts/basics";
import { Loaded } from "../../parts/display";
import { List } from "../../parts/List";
import { linkWithin } from "../../route";
import { databasePath, useAnswer } from "../../server";

interface Rule {
  Collection: string;
  /** For each field, the names that lead to it. */
  Paths: string[][];
  IgnoresCase: boolean;
}

interface Catalog {
  Collections: Record<string, { Rules?: Rule[] }>;
}

export function UniqueFields({ database }: { database: string }) {
  const answer = useAnswer<Catalog>({ path: databasePath(database, "catalog") });
  return (
    <>
      <Heading title="Unique fields" note="Values that no two documents of a collection may share" />
      <Loaded answer={answer}>
        {({ Collections: entries }) => (
          <List
            label="Unique rules"
            rows={Object.values(entries).flatMap((entry) => entry.Rules ?? [])}
            columns={[
              {
                title: "Collection",
                sort: (rule) => rule.Collection,
                cell: ({ Collection: collection }) => (
                  <a href={linkWithin("databases/documents", { collection })}>{collection}</a>
                ),
              },
              {
                title: "Fields",
                kind: "wrap",
                cell: (rule) => <code>{rule.Paths.map((path) => path.join(".")).join(" + ")}</code>,
              },
              { title: "Strings", cell: (rule) => (rule.IgnoresCase ? "case-insensitive" : "case-sensitive") },
            ]}
          >
            <Empty title="No field is unique">
              <p>
                A program declares one with <code>db.collection(User, unique=["email"])</code>.
              </p>
            </Empty>
          </List>
        )}
      </Loaded>
    </>
  );
}
