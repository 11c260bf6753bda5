// The table of all pages. The code of a page is fetched when it is first opened.
import type { ComponentType } from "preact";
import { ADMINISTRATION } from "./pages/administration";
import { Databases } from "./pages/start/Databases";
import type { Need } from "./session";

/** The groups in the menu of a database, in their order. */
export const MENU_GROUPS = ["Data", "Indexes and tasks", "Administration"] as const;
export type MenuGroup = (typeof MENU_GROUPS)[number];

export interface PageEntry {
  /** Its address. One that begins with "databases/" belongs to a database. */
  page: string;
  /** Its entry in the menu, if it has one. */
  title?: string;
  /** The group of that entry in the menu of a database. The default is "Data". */
  group?: MenuGroup;
  /** The page whose menu entry is marked while this one is open. */
  under?: string;
  needs: Need;
  load: () => Promise<ComponentType<{ database: string }>>;
}

export const isOfDatabase = (entry: PageEntry) => entry.page.startsWith("databases/");

/** Tells whether a page reads the database's data on this node. The other pages work from any node. */
export const needsInstance = ({ page }: PageEntry) =>
  /^databases\/(documents|edit|query|import|export|conflicts|deleted|indexes|cmpxchg)/.test(page);

const isOfIndexes = ({ page }: PageEntry) => page.startsWith("databases/indexes");

export const PAGES: PageEntry[] = [
  { page: "databases", title: "Databases", needs: "read", load: async () => Databases },
  {
    page: "databases/documents",
    needs: "read",
    load: async () => (await import("./pages/documents/Documents")).Documents,
  },
  { page: "databases/edit", needs: "read", load: async () => (await import("./pages/documents/Document")).Document },
  {
    page: "databases/query",
    title: "Query",
    needs: "read",
    load: async () => (await import("./pages/query/Query")).Query,
  },
  ...ADMINISTRATION.filter(isOfIndexes),
  {
    page: "databases/import",
    title: "Import",
    needs: "write",
    load: async () => (await import("./pages/start/Import")).Import,
  },
  {
    page: "databases/export",
    title: "Export",
    needs: "server",
    load: async () => (await import("./pages/start/Export")).Export,
  },
  {
    page: "databases/conflicts",
    title: "Conflicts",
    needs: "server",
    load: async () => (await import("./pages/conflicts/Conflicts")).Conflicts,
  },
  {
    page: "databases/deleted",
    title: "Deleted",
    needs: "server",
    load: async () => (await import("./pages/documents/Revisions")).Deleted,
  },
  ...ADMINISTRATION.filter((entry) => !isOfIndexes(entry)),
  {
    page: "databases/cmpxchg",
    title: "Compare-exchange",
    needs: "server",
    load: async () => (await import("./pages/documents/CompareExchange")).CompareExchange,
  },
];
