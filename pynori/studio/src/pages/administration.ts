// The pages for indexes, tasks, the cluster and operations, in the order of the menus.
import type { PageEntry } from "../pages";

export const ADMINISTRATION: PageEntry[] = [
  { page: "databases/backups", title: "Backups", needs: "server", load: async () => (await import("./Backups")).Backups },
];
