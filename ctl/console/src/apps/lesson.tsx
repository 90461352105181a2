// wavesim: five ways to compute the same steps, side by side.

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { useGet } from "../hooks";
import { Badge, Card, Hint, Problem, Slider } from "../ui/parts";

interface Way {
  name: string;
  explanation: string;
  /** The step of each cell after each tick. */
  ticks: number[][];
  heights: number[];
}

const TICK_MS = 250;

function Grid({ way, side, tick, reference }: { way: Way; side: number; tick: number; reference: number[] }): VNode {
  const isDone = tick >= way.ticks.length;
  const wrong = way.heights.map((height, cell) => isDone && height !== reference[cell]);
  const count = wrong.filter(Boolean).length;
  const cell = (height: number, at: number): VNode => {
    const step = way.ticks[tick - 1]?.[at] ?? 0;
    const background = isDone
      ? `rgb(${height > 0 ? "232 131 58" : "59 130 224"} / ${Math.min(0.5, 0.04 + Math.abs(height) / 50)})`
      : `rgb(47 163 122 / ${0.05 + step / 13})`;
    return (
      <span key={at} class={wrong[at] ? "wrong" : ""} style={{ background }}>
        {isDone ? Math.round(height) : step}
      </span>
    );
  };
  return (
    <Card
      title={way.name}
      tools={
        isDone && (
          <Badge tone={count ? "bad" : "good"}>
            {way.ticks.length} ticks, {count ? `${count} wrong` : "exact"}
          </Badge>
        )
      }
    >
      <div class="cells" style={{ gridTemplateColumns: `repeat(${side}, 1fr)` }}>
        {way.heights.map(cell)}
      </div>
      <Hint>{way.explanation}</Hint>
    </Card>
  );
}

export function LessonPage(): VNode {
  const { data, error } = useGet<{ side: number; ways: Way[] }>("/console/data/lessons");
  const [[tick, setTick], [isPlaying, setPlaying]] = [useState(0), useState(false)];
  const last = Math.max(0, ...(data?.ways.map((way) => way.ticks.length) ?? []));
  useEffect(() => {
    if (!isPlaying || tick >= last) return setPlaying(false);
    // Only the slowest way is left after a while.
    const timer = setTimeout(() => setTick(tick + 1), tick < last / 6 ? TICK_MS : TICK_MS / 10);
    return () => clearTimeout(timer);
  }, [tick, isPlaying]);
  return (
    <>
      <Card title="Five ways to take the same steps">
        <Hint>
          A drop falls on a grid whose edges wrap around. In a tick, a worker updates one cell. A cell shows its step, and its height once
          its way has finished.
        </Hint>
        <Problem error={error} />
        <div class="row">
          <button class="primary" onClick={() => [tick >= last && setTick(0), setPlaying(!isPlaying)]}>
            {isPlaying ? "Pause" : "Play"}
          </button>
          <Slider label="Tick" max={last} value={tick} onChange={(tick) => [setPlaying(false), setTick(tick)]} />
          <span>
            {tick} of {last}
          </span>
        </div>
      </Card>
      <div class="ways">
        {data?.ways.map((way) => (
          <Grid key={way.name} way={way} side={data.side} tick={tick} reference={data.ways[0].heights} />
        ))}
      </div>
    </>
  );
}
