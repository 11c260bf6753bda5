// The requests of the query page and their responses. The server parses RQL, and tells the page what a query is.
import type { Json, JsonObject } from "../../json";
import { paging } from "../../route";
import { type Call, databasePath } from "../../server";
import type { QueryText } from "./tabs";

export const EXTRAS = ["Includes", "Highlightings", "Explanations"] as const;

/** How long a patch or a deletion waits for a stale index. */
export const STALE_WAIT = "00:00:15";

export interface Source {
  Name: string;
  IsIndex: boolean;
  Alias: string | null;
}

/** What the server tells about a valid query. */
export interface Outline {
  Error: null;
  Source: Source;
  Kind: "Query" | "Patch";
  Projects: boolean;
  Groups: boolean;
  /** The positions of the selected fields that name a group. */
  KeyPositions: number[];
  IsDistinct: boolean;
  Limits: boolean;
  Filters: boolean;
  Texts: { WithoutUpdate: string; WithoutIncludes: string; WithTimings: string | null; WithUpdate: string | null };
}

export type Checked = Outline | { Error: string; Source: Source | null };

/** A valid query as the user has submitted it. Its parameters are the text of a JSON object. */
export interface Asked extends QueryText {
  database: string;
  outline: Outline;
}

/** The server's response to a query. */
export interface Found extends Partial<Record<(typeof EXTRAS)[number], Json>> {
  Results: JsonObject[];
  TotalResults: number;
  IndexName: string;
  IsStale: boolean;
  DurationInMs: Json;
}

export const checkCall = (database: string, query: string): Call => ({
  path: databasePath(database, "queries/check"),
  body: { Query: query },
});

/** Writes the body of a query request. The parameters stay as they were typed, so that numbers keep all digits. */
export function bodyOf({ query, parameters }: QueryText, options: JsonObject = {}): string {
  const members = Object.entries(options).map(([name, value]) => `, "${name}": ${JSON.stringify(value)}`);
  return `{"Query": ${JSON.stringify(query)}, "QueryParameters": ${parameters}${members.join("")}}`;
}

export const isPatch = (asked: Asked) => asked.outline.Kind === "Patch";

/** Tells whether the results of a query are something other than the documents that it finds. */
export const isReshaped = ({ outline }: Asked) => outline.Projects || outline.Groups;

/** Tells whether a query may have fewer results than the server counts. */
export const isNarrowed = ({ outline }: Asked) => outline.Limits || outline.Filters || outline.IsDistinct;

/**
 * Returns how many results the server is asked to skip. `Start` counts matches, not results, so a narrowed query skips
 * none: it fetches everything up to the end of the page, and the browser drops the rest.
 */
export const skippedOf = (asked: Asked) => (isNarrowed(asked) ? 0 : paging().start);

/** Builds the request for the current page of results. For a patch, it only finds the documents to be patched. */
export function pageCall(asked: Asked, query = asked.outline.Texts.WithoutUpdate): Call {
  const { start, size } = paging();
  const skipped = skippedOf(asked);
  // One result more than the page holds tells whether there is a next page.
  const page = { ...(skipped ? { Start: skipped } : {}), PageSize: start - skipped + size + 1, ScanFirst: true };
  return { path: databasePath(asked.database, "queries"), body: bodyOf({ ...asked, query }, page), as: "exact" };
}

export const previewCall = (asked: Asked, options?: JsonObject): Call => ({
  path: databasePath(asked.database, "queries/preview"),
  body: bodyOf(asked, options),
});

/** Builds the request for all results. `checkFirst` keeps an error from becoming the last line of the file. */
export const exportCall = (asked: Asked, format: "csv" | "jsonl"): Call => ({
  path: databasePath(asked.database, "streams/queries", { format, checkFirst: format === "jsonl" || undefined }),
  body: bodyOf(
    { ...asked, query: asked.outline.Texts.WithoutIncludes },
    { ScanFirst: true, WaitForNonStaleResults: true },
  ),
});
