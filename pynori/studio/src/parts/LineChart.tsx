// Lines over time, or over any number. Dragging zooms in, and a double click zooms out.
import { useLayoutEffect, useRef } from "preact/hooks";
import Plot from "uplot";
import "uplot/dist/uPlot.min.css";
import { theme } from "../session";

const COLOURS = ["#1f9d5c", "#3b82d9", "#d9730d", "#b05cc4", "#d6456b", "#1a9fb0", "#8a8f2a"];
const DASHES = [[], [7, 3], [2, 3]];

export interface ChartProps {
  label: string;
  /** Ascending; milliseconds since 1970 unless `xLabel` is given. */
  x: number[];
  xLabel?: string;
  /** Shows times in UTC instead of the browser's time zone. */
  isUtc?: boolean;
  series: { label: string; values: (number | null)[] }[];
  format?: (value: number) => string;
  height?: number;
  /** The vertical axis begins at 0, unless this is false. */
  fromZero?: boolean;
  /** Gets the range that the reader has dragged over. */
  onZoom?: (from: number, to: number) => void;
}

const plain = (value: number) => value.toLocaleString("en", { maximumSignificantDigits: 7 });

const utcText = (ms: number) => new Date(ms).toISOString().slice(0, 19).replace("T", " ");

/** Labels a tick of the time axis as precisely as the step between ticks requires. Midnight shows its date. */
function tickText(ms: number, stepMs: number, isUtc?: boolean): string {
  const date = new Date(ms);
  const timeZone = isUtc ? "UTC" : undefined;
  const time = isUtc ? date.toISOString().slice(11) : date.toTimeString();
  if (stepMs >= 28 * 864e5) return date.toLocaleDateString(undefined, { month: "short", year: "numeric", timeZone });
  if (stepMs >= 864e5 || time.startsWith("00:00:00"))
    return date.toLocaleDateString(undefined, { month: "short", day: "numeric", timeZone });
  return (
    time.slice(0, stepMs < 60_000 ? 8 : 5) + (stepMs < 1_000 ? `.${`${date.getMilliseconds()}`.padStart(3, "0")}` : "")
  );
}

/**
 * Draws the series with uPlot. New data updates the chart, while new labels, a new height or a new theme rebuild it.
 */
export function LineChart({
  label,
  x,
  xLabel,
  isUtc,
  series,
  format = plain,
  height = 180,
  fromZero = true,
  onZoom,
}: ChartProps) {
  const host = useRef<HTMLDivElement>(null);
  const plot = useRef<Plot | undefined>(undefined);
  const zoomed = useRef(onZoom);
  zoomed.current = onZoom;
  const data: Plot.AlignedData = [x, ...series.map((line) => line.values)];
  useLayoutEffect(() => {
    const element = host.current!;
    const lines = { stroke: "#8883", width: 1 };
    const axis = { stroke: () => getComputedStyle(element).color, grid: lines, ticks: lines };
    const shownDate = (ms: number) => (isUtc ? Plot.tzDate(new Date(ms), "Etc/UTC") : new Date(ms));
    const chart = new Plot(
      {
        width: element.clientWidth,
        height,
        ms: 1,
        tzDate: shownDate,
        scales: {
          x: { time: !xLabel },
          y: fromZero ? { range: (_, least, most) => [Math.min(0, least), most > 0 ? most * 1.08 : 1] } : {},
        },
        hooks: {
          setSelect: [
            (self) =>
              self.select.width > 0 &&
              zoomed.current?.(
                self.posToVal(self.select.left, "x"),
                self.posToVal(self.select.left + self.select.width, "x"),
              ),
          ],
        },
        axes: [
          {
            ...axis,
            size: 32,
            space: 80,
            ...(!xLabel && {
              values: (_, ticks, _axis, _space, step) => ticks.map((tick) => tickText(tick, step, isUtc)),
            }),
          },
          { ...axis, size: 68, values: (_, ticks) => ticks.map((tick) => format(tick)) },
        ],
        series: [
          isUtc
            ? { label: "Time (UTC)", value: (_, ms) => (ms == null ? "–" : utcText(ms)) }
            : { label: xLabel ?? "Time" },
          ...series.map(
            (line, index): Plot.Series => ({
              label: line.label,
              stroke: COLOURS[index % COLOURS.length],
              dash: DASHES[index % DASHES.length],
              width: 1.5,
              value: (_, value) => (value == null ? "–" : format(value)),
            }),
          ),
        ],
      },
      data,
      element,
    );
    plot.current = chart;
    const observer = new ResizeObserver(() =>
      requestAnimationFrame(() => chart.setSize({ width: element.clientWidth, height })),
    );
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [JSON.stringify(series.map((line) => line.label)), xLabel, height, theme.value]);
  useLayoutEffect(() => plot.current!.setData(data), [x, series]);
  return <div ref={host} class="chart" role="img" aria-label={label} />;
}
