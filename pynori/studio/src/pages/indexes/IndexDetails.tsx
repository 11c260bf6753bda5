// One index: why it is stale, its errors, its terms, its batches, its map-reduce tree and its definition.
import { count, dateOf, duration, fieldName, quoted, shortIndexName, size } from "../../format";
import { type Json, stringify } from "../../json";
import { Action } from "../../parts/Action";
import { chosenTab, documentLink, Empty, Heading, Moment, Tabs } from "../../parts/basics";
import { Diff } from "../../parts/Diff";
import { Ago, Argument, Facts, Loaded } from "../../parts/display";
import { Chart } from "../../parts/heavy";
import { JsonView } from "../../parts/JsonView";
import { List } from "../../parts/List";
import { go, linkWith, linkWithin, route } from "../../route";
import { databasePath, POLL_MS, post, useAnswer } from "../../server";
import { may } from "../../session";
import { hasFailed, type IndexStats, isAutomatic, isReplacement, kindOf, Lag, PauseButton, State } from "./status";
import { type Trial, TrialView } from "./TrialView";

const TERMS_PAGE = 300;
const TREE_DOCUMENTS = "10000";

interface Props {
  database: string;
  index: IndexStats;
}

/** Requests a route of the database with the index's name as an argument. */
const useOf = <Value,>({ database, index }: Props, path: string, given = {}, everyMs?: number) =>
  useAnswer<Value>({ path: databasePath(database, path, { name: index.Name, ...given }) }, everyMs);

function WhyStale(props: Props) {
  const { index } = props;
  const reasons =
    useOf<{ StalenessReasons: string[] }>(props, "indexes/staleness", {}, POLL_MS).value?.StalenessReasons ?? [];
  const cause = hasFailed(index)
    ? "It has failed. Read its errors, then correct its definition or rebuild it."
    : index.Status === "Paused"
      ? "It is paused on this node. Resume it to let it catch up."
      : index.Status === "Disabled"
        ? "It is disabled. Enable it to let it catch up."
        : isReplacement(index)
          ? "It is being built, and replaces the present index when it has caught up."
          : "It is catching up. Until then, queries may miss the newest changes.";
  return (
    <section class="note stack" aria-label="Why it is stale">
      <p>
        <strong>Why it is stale:</strong> {cause}
      </p>
      <ul>
        {reasons.map((reason) => (
          <li>{reason}</li>
        ))}
      </ul>
    </section>
  );
}

function Errors(props: Props) {
  type Failure = { Timestamp: string; Document: string; Action: string; Error: string };
  const { database, index } = props;
  return (
    <Loaded answer={useOf<{ Results: { Errors: Failure[] }[] }>(props, "indexes/errors", {}, POLL_MS)}>
      {({ Results: [{ Errors: rows }] }) => (
        <>
          <List
            label="Errors"
            rows={rows.toReversed()}
            columns={[
              { title: "Time", cell: (failure) => <Moment utc={failure.Timestamp} /> },
              {
                title: "Document",
                cell: (failure) => failure.Document && <a href={documentLink(failure.Document)}>{failure.Document}</a>,
              },
              { title: "Step", cell: (failure) => failure.Action },
              { title: "Error", kind: "wrap", cell: (failure) => failure.Error },
            ]}
          >
            <Empty title="No document has caused an error" />
          </List>
          {rows.length > 0 && (
            <div class="bar">
              <Action
                label="Clear errors"
                done="The list of errors is empty."
                needs="write"
                title={`Clear the list of errors of ${index.Name}?`}
                call={{ method: "DELETE", path: databasePath(database, "indexes/errors", { name: index.Name }) }}
              >
                <p>This clears the list on this node. The documents that failed are not indexed again.</p>
              </Action>
            </div>
          )}
        </>
      )}
    </Loaded>
  );
}

/** Writes a term of the index as an RQL literal. The server has special terms for null and the empty string. */
const literalOf = (term: string) =>
  term === "NULL_VALUE"
    ? "null"
    : term === "EMPTY_STRING"
      ? "''"
      : /^-?(0|[1-9]\d*)(\.\d+)?$/.test(term)
        ? term
        : quoted(term);

/** Lists a page of the terms of one field, each as a link to the query that finds it. */
function TermsOf({ field, ...props }: Props & { field: string }) {
  const { after } = route.value.given;
  const finder = (term: string) =>
    linkWithin("databases/query", {
      query: `from index ${quoted(props.index.Name)} where ${fieldName(field)} = ${literalOf(term)}`,
    });
  return (
    <Loaded
      answer={useOf<{ Terms: string[] }>(
        props,
        "indexes/terms",
        { field, fromValue: after, pageSize: TERMS_PAGE },
        2 * POLL_MS,
      )}
    >
      {({ Terms: terms }) => (
        <>
          {terms.length ? (
            <ul class="plain-list terms" aria-label={`Terms of ${field}`}>
              {terms.map((term) => (
                <li>
                  <a href={finder(term)}>
                    <bdi>{term}</bdi>
                  </a>
                </li>
              ))}
            </ul>
          ) : (
            <Empty title="No terms" />
          )}
          {terms.length === TERMS_PAGE && (
            <div class="bar">
              <a class="button" href={linkWith({ after: terms.at(-1) })}>
                Next terms
              </a>
            </div>
          )}
        </>
      )}
    </Loaded>
  );
}

/** Lets the user choose a field of the index, and lists its terms. */
function Terms(props: Props) {
  return (
    <Loaded answer={useOf<{ Fields: string[] }>(props, "indexes/fields", {}, 2 * POLL_MS)}>
      {({ Fields: fields }) =>
        fields.length ? (
          <>
            <div class="bar filters">
              <Argument name="field" label="Field" options={fields} otherwise={fields[0]} />
              <Argument name="after" label="After the term" />
            </div>
            <TermsOf {...props} field={chosenTab(fields, "field")} />
          </>
        ) : (
          <Empty title="No terms">
            <p>No document has given this index an entry yet.</p>
          </Empty>
        )
      }
    </Loaded>
  );
}

/** Shows the recent indexing batches, with a chart of their durations. */
function Batches(props: Props) {
  type Batch = { Started: string; InputCount: number; DurationInMs: number };
  return (
    <Loaded answer={useOf<{ Results: { Performance: Batch[] }[] }>(props, "indexes/performance", {}, POLL_MS)}>
      {({ Results: [{ Performance: rows }] }) => (
        <>
          {rows.length > 1 && (
            <Chart
              label="Duration of batches"
              format={duration}
              x={rows.map((row) => dateOf(row.Started).getTime())}
              series={[{ label: "Duration", values: rows.map((row) => row.DurationInMs) }]}
            />
          )}
          <List
            label="Batches"
            rows={rows.toReversed()}
            columns={[
              { title: "Started", cell: (batch) => <Moment utc={batch.Started} /> },
              {
                title: "Documents",
                kind: "number",
                sort: (batch) => batch.InputCount,
                cell: (batch) => count(batch.InputCount),
              },
              {
                title: "Duration",
                kind: "number",
                sort: (batch) => batch.DurationInMs,
                cell: (batch) => duration(batch.DurationInMs),
              },
            ]}
          >
            <Empty title="No batch has run since the database was loaded" />
          </List>
        </>
      )}
    </Loaded>
  );
}

/** Shows the groups of a map-reduce index, with the rows that each document contributes. */
function Tree(props: Props) {
  const { id, documents = TREE_DOCUMENTS } = route.value.given;
  const answer = useOf<Trial>(props, "indexes/reduce-tree", { id, documents });
  function choose(event: SubmitEvent) {
    event.preventDefault();
    go(linkWith({ id: String(new FormData(event.currentTarget as HTMLFormElement).get("id")).trim() }));
  }
  return (
    <>
      <form class="bar filters" onSubmit={choose}>
        <label class="field">
          Only the groups of the document
          <input name="id" key={id} defaultValue={id} placeholder="id" />
        </label>
        <button type="submit">Show</button>
        <Argument
          name="documents"
          label="Documents to read"
          options={["1000", TREE_DOCUMENTS, "100000"]}
          otherwise={TREE_DOCUMENTS}
        />
      </form>
      <Loaded answer={answer}>{(trial) => <TrialView trial={trial} source={props.index.SourceType} />}</Loaded>
    </>
  );
}

const Definition = (props: Props) => (
  <Loaded answer={useOf<{ Results: Json[] }>(props, "indexes")}>
    {({ Results: [definition] }) => <JsonView value={definition} />}
  </Loaded>
);

/** Compares each deployed definition with the one before it. The server lists the newest first. */
function History(props: Props) {
  type Deployed = { Definition: Json; CreatedAt: string };
  const textOf = (deployed?: Deployed) => (deployed ? stringify(deployed.Definition, "") : "");
  return (
    <Loaded answer={useOf<{ History: Deployed[] }>(props, "indexes/history")}>
      {({ History: all }) =>
        all.length > 1 ? (
          all.slice(0, -1).map((deployed, place) => (
            <div class="stack">
              <h2>
                Changed <Moment utc={deployed.CreatedAt} />
              </h2>
              <Diff before={textOf(all[place + 1])} after={textOf(deployed)} />
            </div>
          ))
        ) : (
          <Empty title="The definition has not been changed" />
        )
      }
    </Loaded>
  );
}

function Buttons({ database, index }: Props) {
  const { Name: name } = index;
  const path = databasePath(database, "indexes", { name });
  const set = (what: string, body: object) =>
    post(databasePath(database, `indexes/set-${what}`), { IndexNames: [name], ...body });
  return (
    <>
      <a class="button" href={linkWithin("databases/query", { query: `from index ${quoted(name)}` })}>
        Query
      </a>
      <PauseButton database={database} index={index} />
      {!isReplacement(index) && (
        <>
          {!isAutomatic(index) && may("write") && (
            <a class="button" href={linkWithin("databases/indexes/edit", { name })}>
              Edit
            </a>
          )}
          {index.Status !== "Disabled" && (
            <Action
              label="Disable"
              done={`The index ${name} is disabled on all nodes. Queries get its old entries.`}
              needs="admin"
              call={post(databasePath(database, "admin/indexes/disable", { name }))}
            />
          )}
          <Action
            label="Priority"
            title={`Change the priority of ${name}`}
            done="The priority is changed on all nodes."
            submit="Save"
            needs="write"
            fields={[
              { name: "Priority", label: "Priority", options: ["Low", "Normal", "High"], value: index.Priority },
            ]}
            call={(values) => set("priority", values)}
          />
          {!isAutomatic(index) && (
            <Action
              label="Lock"
              title={`Lock or unlock ${name}`}
              done="The lock is changed on all nodes."
              submit="Save"
              needs="write"
              call={(values) => set("lock", values)}
              fields={[
                {
                  name: "Mode",
                  label: "Changes of the definition",
                  value: index.LockMode,
                  options: [
                    ["Unlock", "are allowed"],
                    ["LockedIgnore", "are ignored"],
                    ["LockedError", "are refused"],
                  ],
                },
              ]}
            />
          )}
          <Action
            label="Rebuild"
            done={`The index ${name} is being rebuilt on this node.`}
            kind="danger"
            needs="write"
            title={`Rebuild the index ${name}?`}
            call={{ method: "RESET", path }}
          >
            <p>
              Its {count(index.EntriesCount)} entries on this node are deleted, and queries give stale results until it
              has caught up.
              {index.Type === "MapReduce" &&
                " If it writes its results to a collection, those documents are deleted and written again."}
            </p>
          </Action>
        </>
      )}
      <Action
        label="Delete"
        kind="danger"
        needs="write"
        title={`Delete the index ${name}?`}
        done={`The index ${name} is deleted.`}
        call={{ method: "DELETE", path }}
        onDone={() => go(linkWithin("databases/indexes"))}
      >
        <p>
          {isReplacement(index)
            ? "The index that it was to replace stays as it is."
            : "It is deleted on every node, and queries that name it fail. Documents are not changed."}
        </p>
      </Action>
    </>
  );
}

function ReplacementNote({ replacement }: { replacement: IndexStats }) {
  const link = <a href={linkWithin("databases/indexes", { name: replacement.Name })}>its replacement</a>;
  return hasFailed(replacement) ? (
    <p class="error">
      This page shows the old definition, which goes on serving queries, because {link} has failed. Correct or delete
      that.
    </p>
  ) : (
    <p class="note warning">This page shows the old definition, which serves queries until {link} has been built.</p>
  );
}

/** Shows the page of one index. It opens on the errors if there are any, and otherwise on the terms. */
export function IndexDetails({
  lagSeconds,
  replacement,
  ...props
}: Props & { lagSeconds?: number; replacement?: IndexStats }) {
  const { index } = props;
  const hasTree = index.Type.endsWith("Reduce");
  const first = index.ErrorsCount || hasFailed(index) ? { Errors, Terms } : { Terms, Errors };
  const views: Record<string, typeof Terms> = {
    ...first,
    ...(hasTree && { "Map-reduce tree": Tree }),
    Batches,
    Definition,
    ...(!isAutomatic(index) && { History }),
  };
  const View = views[chosenTab(Object.keys(views))];
  return (
    <>
      <Heading title={shortIndexName(index.Name)} note={kindOf(index)}>
        <Buttons {...props} />
      </Heading>
      <Facts
        facts={{
          State: <State index={index} />,
          Lag: <Lag index={index} lagSeconds={lagSeconds} />,
          Entries: count(index.EntriesCount),
          Size: size(index.Memory.DiskSize.SizeInBytes),
          "Last batch": <Ago utc={index.LastIndexingTime} />,
          "Last query": <Ago utc={index.LastQueryingTime} />,
        }}
      />
      {replacement && <ReplacementNote replacement={replacement} />}
      {index.IsStale && <WhyStale {...props} />}
      <Tabs names={Object.keys(views)} counts={{ Errors: index.ErrorsCount }} />
      <View {...props} />
    </>
  );
}
