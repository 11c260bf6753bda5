// The table of all pages. The code of a page is fetched when it is first opened.
import type { ComponentType } from "preact";
import { ADMINISTRATION } from "./pages/administration";
import { Databases } from "./pages/start/Databases";
import type { IconName } from "./parts/Icon";
import type { Need } from "./session";

/** The groups in the menu of a database, in their order. */
export const MENU_GROUPS = ["Data", "Indexes and tasks", "Administration"] as const;
export type MenuGroup = (typeof MENU_GROUPS)[number];

export interface PageEntry {
  /** Its address. One that begins with "databases/" belongs to a database. */
  page: string;
  /** Its entry in the menu, if it has one. */
  title?: string;
  icon?: IconName;
  /** The file of the manual that explains it. */
  guide: string;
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
  /^databases\/(documents|edit|query|import|export|conflicts|deleted|indexes|cmpxchg|unique|migrations)/.test(page);

const isOfIndexes = ({ page }: PageEntry) => page.startsWith("databases/indexes");

export const PAGES: PageEntry[] = [
  { page: "databases", title: "Databases", guide: "studio.md", needs: "read", load: async () => Databases },
  {
    page: "databases/documents",
    guide: "exploring.md",
    needs: "read",
    load: async () => (await import("./pages/documents/Documents")).Documents,
  },
  {
    page: "databases/edit",
    guide: "documents.md",
    needs: "read",
    load: async () => (await import("./pages/documents/Document")).Document,
  },
  {
    page: "databases/query",
    title: "Query",
    icon: "search",
    guide: "queries.md",
    needs: "read",
    load: async () => (await import("./pages/query/Query")).Query,
  },
  ...ADMINISTRATION.filter(isOfIndexes),
  {
    page: "databases/unique",
    title: "Unique fields",
    icon: "key",
    guide: "python.md",
    group: "Indexes and tasks",
    needs: "read",
    load: async () => (await import("./pages/documents/UniqueFields")).UniqueFields,
  },
  {
    page: "databases/migrations",
    title: "Migrations",
    icon: "steps",
    guide: "migrations.md",
    group: "Indexes and tasks",
    needs: "read",
    load: async () => (await import("./pages/documents/Migrations")).Migrations,
  },
  {
    page: "databases/import",
    title: "Import",
    icon: "upload",
    guide: "import.md",
    needs: "write",
    load: async () => (await import("./pages/start/Import")).Import,
  },
  {
    page: "databases/export",
    title: "Export",
    icon: "download",
    guide: "dumps.md",
    needs: "server",
    load: async () => (await import("./pages/start/Export")).Export,
  },
  {
    page: "databases/conflicts",
    title: "Conflicts",
    icon: "warning",
    guide: "replication.md",
    needs: "server",
    load: async () => (await import("./pages/conflicts/Conflicts")).Conflicts,
  },
  {
    page: "databases/deleted",
    title: "Deleted",
    icon: "trash",
    guide: "revisions.md",
    needs: "server",
    load: async () => (await import("./pages/documents/Revisions")).Deleted,
  },
  ...ADMINISTRATION.filter((entry) => !isOfIndexes(entry)),
  {
    page: "databases/cmpxchg",
    title: "Compare-exchange",
    icon: "exchange",
    guide: "cluster-rules.md",
    needs: "server",
    load: async () => (await import("./pages/documents/CompareExchange")).CompareExchange,
  },
  {
    page: "manual",
    guide: "index.md",
    needs: "read",
    load: async () => (await import("./pages/manual/Manual")).Manual,
  },
];
