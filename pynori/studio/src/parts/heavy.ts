// The editor and the chart, which need large libraries and are therefore fetched when they are first shown.
import { lazy } from "./basics";

export const Editor = lazy(async () => (await import("./CodeEditor")).CodeEditor);
export const Chart = lazy(async () => (await import("./LineChart")).LineChart);
