// Shows the result of testing an index definition: its entries or, for map-reduce, its groups with each document's rows.
import { count, counted } from "../../format";
import { type Json, stringify } from "../../json";
import { documentLink, Empty } from "../../parts/basics";
import { List } from "../../parts/List";

// The server returns at most this many entries or groups.
const SHOWN_MAX = 100;

interface Output {
  Document: string;
  Fields: Json;
}

export interface Trial {
  Documents: number;
  IsComplete: boolean;
  Entries: Output[];
  Groups?: { Key: string; Results: Json[]; RowsCount: number; Rows: Output[] }[] | null;
  Errors: { Document: string; Action: string; Error: string }[];
  /** The fields that had no value in any entry. The tree of an automatic index does not tell. */
  EmptyFields?: string[];
}

const linked = ({ Document: id }: { Document: string }) => id && <a href={documentLink(id)}>{id}</a>;

export function TrialView({ trial, source = "Documents" }: { trial: Trial; source?: string }) {
  const { Groups: groups, Entries: entries, Errors: errors } = trial;
  const shown = (groups ?? entries).length;
  return (
    <>
      <p class="quiet" role="status">
        Computed from {trial.IsComplete ? "" : "the first "}
        {counted(trial.Documents, { Counters: "counter", TimeSeries: "time series segment" }[source] ?? "document")}.
        {groups && !trial.IsComplete && " The index also includes the others, so its results may differ."}
        {shown === SHOWN_MAX && ` The first ${SHOWN_MAX} ${groups ? "groups" : "entries"} are shown.`}
      </p>
      {trial.EmptyFields?.map((name) => (
        <p class="note warning">
          The field {name} never has a value in these documents. Check the spelling in the map: names are
          case-sensitive.
        </p>
      ))}
      {errors.length > 0 && (
        <List
          label="Errors of the test"
          rows={errors}
          columns={[
            { title: "Document", cell: linked },
            { title: "Step", cell: (failure) => failure.Action },
            { title: "Error", kind: "wrap", cell: (failure) => <span class="trouble">{failure.Error}</span> },
          ]}
        />
      )}
      {!shown ? (
        <Empty title="No entries">
          <p>Check the name of the collection, and that the map returns an object.</p>
        </Empty>
      ) : groups ? (
        <section class="box reduce-tree" aria-label="Groups">
          {groups.map((group, number) => (
            <details key={group.Key} open={number < 2}>
              <summary>
                <strong>{group.Key}</strong> <code>{group.Results.map((result) => stringify(result)).join(" ")}</code>{" "}
                <span class="quiet">from {counted(group.RowsCount, "row")}</span>
              </summary>
              <ul>
                {group.Rows.map((row) => (
                  <li>
                    {linked(row)} <code>{stringify(row.Fields)}</code>
                  </li>
                ))}
                {group.RowsCount > group.Rows.length && (
                  <li class="quiet">and {count(group.RowsCount - group.Rows.length)} more</li>
                )}
              </ul>
            </details>
          ))}
        </section>
      ) : (
        <List
          label="Entries"
          rows={entries}
          columns={[
            { title: "Document", cell: linked },
            { title: "Entry", kind: "wrap", cell: (entry) => <code>{stringify(entry.Fields)}</code> },
          ]}
        />
      )}
    </>
  );
}
