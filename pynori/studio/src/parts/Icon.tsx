// The icons of the menus. Each is one outline on a grid of 16 by 16, and always has a label beside it.

const OUTLINES = {
  activity: "M1.5 8h3l2-5 3 10 2-5h3",
  book: "M8 4C6 2.5 4 2.5 1.5 3v10c2.5-.5 4.5-.5 6.5 1 2-1.5 4-1.5 6.5-1V3C12 2.5 10 2.5 8 4v10",
  clock: "M2 8a6 6 0 1 0 12 0A6 6 0 0 0 2 8m6-3.5V8l2.5 1.5",
  download: "M8 2v8M5 7l3 3 3-3M2.5 11v2.5h11V11",
  exchange: "M2.5 5h11L11 2.5M13.5 11h-11L5 13.5",
  key: "M2 11a3 3 0 1 0 6 0 3 3 0 0 0-6 0m5-2 6.5-6.5M11.5 4.5l2 2",
  list: "M2.5 4h1M6 4h7.5M2.5 8h1M6 8h7.5M2.5 12h1M6 12h7.5",
  search: "M2.5 7a4.5 4.5 0 1 0 9 0 4.5 4.5 0 0 0-9 0m8 3.5L14 14",
  servers: "M2.5 2.5h11v4h-11zM2.5 9.5h11v4h-11zM5 4.5h.1M5 11.5h.1",
  sliders: "M2 4.5h12M2 11.5h12M5.5 2.5v4M10.5 9.5v4",
  steps: "M2 13.5h3.5v-4h4v-4h4V2",
  trash: "M2.5 4.5h11M6 4.5v-2h4v2M4 4.5l.5 9h7l.5-9",
  upload: "M8 10V2M5 5l3-3 3 3M2.5 11v2.5h11V11",
  warning: "M8 2l6.5 11.5h-13zM8 6.5V9m0 2.2v.1",
};

export type IconName = keyof typeof OUTLINES;

export const Icon = ({ name }: { name: IconName }) => (
  <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
    <path d={OUTLINES[name]} />
  </svg>
);
