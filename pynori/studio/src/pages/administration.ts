// The pages for indexes, tasks, the cluster and operations, in the order of the menus.
import type { PageEntry } from "../pages";

const tasks = async () => (await import("./tasks/Tasks")).Tasks;

export const ADMINISTRATION: PageEntry[] = [
  {
    page: "databases/indexes",
    title: "Indexes",
    group: "Indexes and tasks",
    needs: "server",
    load: async () => (await import("./indexes/Indexes")).Indexes,
  },
  {
    page: "databases/indexes/edit",
    under: "databases/indexes",
    needs: "write",
    load: async () => (await import("./indexes/IndexEditor")).IndexEditor,
  },
  { page: "databases/tasks", title: "Tasks", group: "Indexes and tasks", needs: "server", load: tasks },
  { page: "databases/backups", under: "databases/tasks", needs: "server", load: tasks },
  {
    page: "databases/tasks/details",
    under: "databases/tasks",
    needs: "server",
    load: async () => (await import("./tasks/TaskDetails")).TaskDetails,
  },
  {
    page: "databases/tasks/edit",
    under: "databases/tasks",
    needs: "write",
    load: async () => (await import("./tasks/TaskEditor")).TaskEditor,
  },
  {
    page: "databases/group",
    title: "Group",
    group: "Administration",
    needs: "server",
    load: async () => (await import("./cluster/Group")).Group,
  },
  {
    page: "databases/activity",
    title: "Activity",
    group: "Administration",
    needs: "admin",
    load: async () => (await import("./operations/Activity")).Activity,
  },
  {
    page: "databases/settings",
    title: "Settings",
    group: "Administration",
    needs: "admin",
    load: async () => (await import("./operations/DatabaseSettings")).DatabaseSettings,
  },
  {
    page: "dashboard",
    title: "Dashboard",
    needs: "operator",
    load: async () => (await import("./operations/Dashboard")).Dashboard,
  },
  { page: "cluster", title: "Cluster", needs: "server", load: async () => (await import("./cluster/Cluster")).Cluster },
  {
    page: "key-value",
    title: "Key-value",
    needs: "server",
    load: async () => (await import("./cluster/KeyValue")).KeyValue,
  },
  { page: "server", title: "Server", needs: "server", load: async () => (await import("./operations/Server")).Server },
];
