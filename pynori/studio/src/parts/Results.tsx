// One page of documents or results, as a table or as JSON, with the links to the other pages.
import type { ComponentChildren } from "preact";
import { count } from "../format";
import type { JsonObject } from "../json";
import { PAGE_SIZES, go, linkWith, paging, route } from "../route";
import { JsonView } from "./JsonView";
import { Table } from "./Table";

interface Props {
  rows: JsonObject[];
  hasMore: boolean;
  /** What came beside the rows, by the name of its view. */
  extras?: JsonObject;
  /** What stands in the place of no rows. */
  children: ComponentChildren;
}

export function Results({ rows, hasMore, extras = {}, children }: Props) {
  const { start, size } = paging();
  const views = ["Table", "JSON", ...Object.keys(extras)];
  const view = views.find((each) => each === route.value.given.view) ?? "Table";
  const turn = (label: string, to: number, isThere: boolean) =>
    isThere ? <a class="button" href={linkWith({ start: `${to}` })}>{label}</a> : <button disabled>{label}</button>;
  if (!rows.length && !start) return <>{children}</>;
  return (
    <>
      <div class="bar">
        <nav class="tabs grow" aria-label="View">
          {views.map((each) => <a href={linkWith({ view: each })} aria-current={each === view}>{each}</a>)}
        </nav>
        <span class="quiet">{rows.length ? `${count(start + 1)}–${count(start + rows.length)}` : "No more"}</span>
        <select aria-label="Page size" value={size} onChange={(event) => go(linkWith({ size: event.currentTarget.value }))}>
          {PAGE_SIZES.map((each) => <option value={each}>{count(each)} a page</option>)}
        </select>
        {turn("Previous", Math.max(0, start - size), start > 0)}
        {turn("Next", start + size, hasMore)}
      </div>
      {view === "Table" ? <Table rows={rows} /> : <JsonView key={view} value={extras[view] ?? rows} />}
    </>
  );
}
