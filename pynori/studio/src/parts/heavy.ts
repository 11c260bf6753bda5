// The parts that bring a library, which is fetched when one of them is first drawn.
import { lazy } from "./basics";

export const Editor = lazy(async () => (await import("./CodeEditor")).CodeEditor);
export const Chart = lazy(async () => (await import("./LineChart")).LineChart);
