// Lines over time.

import type { VNode } from "preact";
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { clock } from "../format";
import { useDark, useWidth } from "../hooks";

const COLOURS = ["#3b82e0", "#e8833a", "#2fa37a", "#b76fd0", "#d9b326", "#e0566b", "#3ab5c9", "#8c8f5a"];
/** Of an axis of time, which would else span years around a single point. */
const SPAN_MIN_S = 10;

/** The first few are far apart, and any number differ from their neighbours. */
export function colour(index: number): string {
  return COLOURS[index] ?? `hsl(${Math.round(index * 137.5) % 360} 55% ${48 + (index % 3) * 7}%)`;
}

interface ChartProps {
  /** Unix seconds, unless `formatX` is given. */
  x: number[];
  series: Record<string, (number | null)[]>;
  format: (value: number | null) => string;
  formatX?: (value: number) => string;
  isSigned?: boolean;
}

export function Chart({ x, series, format, formatX, isSigned }: ChartProps): VNode {
  const holder = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const [width, isDark, names] = [useWidth(holder), useDark(), Object.keys(series)];
  useEffect(() => {
    if (!holder.current || width === 0) return;
    const axis = {
      stroke: isDark ? "#9aa5b4" : "#566170",
      grid: { stroke: isDark ? "#262e3a" : "#e9ecf1", width: 1 },
      ticks: { show: false },
    };
    const time = formatX ?? ((value: number) => clock(1000 * value));
    const options: uPlot.Options = {
      width,
      height: 170,
      padding: [8, 24, 0, 0],
      scales: {
        x: formatX ? { time: false } : { range: (_, min, max) => [Math.min(min, max - SPAN_MIN_S), max] },
        y: isSigned ? {} : { range: (_, __, max) => [0, max > 0 ? 1.1 * max : 1] },
      },
      axes: [
        { ...axis, size: 28, space: 90, values: (_, ticks) => ticks.map(time) },
        { ...axis, size: 62, values: (_, ticks) => ticks.map(format) },
      ],
      series: [
        { label: "at", value: (_, value) => (value == null ? "" : time(value)) },
        ...names.map((label, at): uPlot.Series => ({
          label,
          stroke: colour(at),
          width: 1.75,
          points: { show: false },
          value: (_, value) => (value == null ? "" : format(value)),
        })),
      ],
    };
    plot.current = new uPlot(options, [x, ...Object.values(series)], holder.current);
    return () => plot.current?.destroy();
  }, [width, isDark, names.join()]);
  useEffect(() => plot.current?.setData([x, ...Object.values(series)]), [x.length, x.at(-1)]);
  return <div class="chart" ref={holder} />;
}
