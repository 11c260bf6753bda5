// What the explorer says about the index of its query: the question before one is created, and its progress.
import { count, counted } from "../../format";
import { Problem } from "../../parts/basics";
import { linkWithin } from "../../route";
import { may } from "../../session";
import type { Page } from "../documents/pagesOf";
import type { Exploration } from "./exploration";
import { preparedFields } from "./queries";

interface QuestionProps {
  exploration: Exploration;
  /** Why the last attempt has failed. */
  error?: string;
  create: () => void;
  cancel: () => void;
}

export function IndexQuestion({ exploration, error, create, cancel }: QuestionProps) {
  const prepared = preparedFields(exploration.subject).map((field) => field.path);
  return (
    <section class="box question" aria-label="New index">
      <h2>This needs an index of {counted(exploration.documentCount, "document")}</h2>
      <p>
        The server reads each document once to build it, which takes CPU time and disk space. It keeps the index up to
        date, and deletes it when it has not been used for a while.
      </p>
      {prepared.length > 0 && (
        <p class="quiet">The same index serves further filters and orders on {prepared.join(", ")}.</p>
      )}
      <Problem error={error} />
      <div class="bar">
        <button type="button" class="primary" onClick={create}>
          Create the index
        </button>
        <button type="button" onClick={cancel}>
          Cancel
        </button>
      </div>
    </section>
  );
}

export function IndexProgress({ page, documentCount }: { page?: Page; documentCount: number }) {
  const { IndexedDocuments: indexed = documentCount, IndexStatus: status = "Running", IndexName: name } = page ?? {};
  const isFirstBuild = indexed < documentCount;
  return (
    <div class="note warning bar" role="status">
      <span class="grow">
        <strong>The results are incomplete.</strong>{" "}
        {status === "Running" ? "The index is catching up" : `The index is ${status.toLowerCase()}`}
        {isFirstBuild ? `: ${count(indexed)} of ${counted(documentCount, "document")}.` : "."}
      </span>
      {status === "Running" && (
        <progress
          key={isFirstBuild}
          aria-label="Indexing"
          {...(isFirstBuild && { max: documentCount, value: indexed })}
        />
      )}
      {status !== "Running" && may("server") && <a href={linkWithin("databases/indexes", { name })}>Show the index</a>}
    </div>
  );
}
