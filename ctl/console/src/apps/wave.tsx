// wavesim: the wave as it travels, and its gauges.

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asError, call } from "../api";
import { seconds, whole } from "../format";
import { POLL_MS, useLoad } from "../hooks";
import { Chart, colour } from "../ui/chart";
import { Card, Hint, Problem, Slider } from "../ui/parts";
import { type Frame, Recording, type Scene } from "./recording";

const [LAND, SLOW, FAST, CREST, TROUGH] = [
  [88, 98, 80],
  [30, 62, 92],
  [10, 24, 48],
  [255, 150, 80],
  [90, 200, 255],
];
const REPLAY_MS = 60;

/** Outlives the page, so that a look at another tab loses no frame. */
let kept: Recording | undefined;

function paint(pen: CanvasRenderingContext2D, { scene, stride, width, height }: Recording, { levels }: Frame): void {
  const image = pen.createImageData(width, height);
  image.data.fill(255);
  for (let y = 0; y < height; y++) {
    const row = scene.is_map ? height - 1 - y : y;
    for (let x = 0; x < width; x++) {
      const shade = scene.medium.charCodeAt((row * scene.columns + x) * stride) - 48;
      const level = levels[row * width + x] / 127;
      for (let part = 0; part < 3; part++) {
        const calm = SLOW[part] + ((FAST[part] - SLOW[part]) * shade) / 9;
        image.data[4 * (y * width + x) + part] = shade ? calm + ((level > 0 ? CREST : TROUGH)[part] - calm) * Math.abs(level) : LAND[part];
      }
    }
  }
  pen.putImageData(image, 0, 0);
}

function Player({ recording }: { recording: Recording }): VNode {
  const { scene, frames, width, height } = recording;
  const canvas = useRef<HTMLCanvasElement>(null);
  const [[at, setAt], [isPlaying, setPlaying]] = [useState(frames.length - 1), useState(true)];
  const [error, setError] = useState<ApiError>();
  const frame = frames[at];
  const isAtEnd = at === frames.length - 1 && recording.isOver;
  useEffect(() => {
    const pen = canvas.current?.getContext("2d");
    if (pen) paint(pen, recording, frame);
  }, [frame]);
  useEffect(() => {
    if (!isPlaying || isAtEnd) return setPlaying(false);
    let isCurrent = true;
    const next = async (): Promise<void> => {
      if (at === frames.length - 1) await recording.extend();
      if (isCurrent) void [setAt(at + 1), setError(undefined)];
    };
    const timer = setTimeout(() => next().catch((error) => setError(asError(error))), error ? POLL_MS : REPLAY_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [at, isPlaying, error]);

  const unit = scene.is_water ? " m" : "";
  const size = (value: number | null): string => `${Number(value?.toPrecision(2))}${unit}`;
  // So that long times are labelled in round hours.
  const tick = scene.steps * scene.step_seconds > 3600 ? 3600 : 1;
  const steps = [...Array(frame.step).keys()];
  const series = Object.fromEntries(
    scene.gauges.map(({ name }, gauge) => [name, steps.map((step) => recording.readings[gauge][step] ?? null)]),
  );
  const mark = ({ name, row, column }: Scene["gauges"][number], gauge: number): VNode => {
    const [x, y] = [column / scene.columns, scene.is_map ? 1 - row / scene.rows : row / scene.rows];
    return (
      <span key={gauge} class={x > 0.8 ? "flipped" : ""} style={{ left: `${100 * x}%`, top: `${100 * y}%`, borderColor: colour(gauge) }}>
        {name}
      </span>
    );
  };
  return (
    <>
      <Card title="The wave" tools={<span class="hint">Crests are orange and troughs blue, at full colour from {size(frame.scale)}</span>}>
        <Problem error={error} />
        <div class="wave" style={{ width: `min(100%, ${(56 * width) / height}vh)` }}>
          <canvas ref={canvas} width={width} height={height} role="img" aria-label="The field" />
          {scene.gauges.map(mark)}
        </div>
        <div class="row">
          <button class="primary" onClick={() => [isAtEnd && setAt(0), setPlaying(!isPlaying)]}>
            {isPlaying ? "Pause" : isAtEnd ? "Replay" : "Play"}
          </button>
          <Slider label="Time" max={frames.length - 1} value={at} onChange={(at) => [setPlaying(false), setAt(at)]} />
          <span>
            {seconds(frame.step * scene.step_seconds)}, step {whole(frame.step)} of {whole(scene.steps)}
          </span>
        </div>
      </Card>
      {scene.gauges.length > 0 && (
        <Card title="Gauges">
          <Chart
            x={steps.map((step) => ((step + 1) * scene.step_seconds) / tick)}
            series={series}
            format={size}
            formatX={(ticks) => seconds(ticks * tick)}
            isSigned
          />
        </Card>
      )}
    </>
  );
}

export function WavePage(): VNode {
  const { data, error } = useLoad("scene", async () => {
    kept ??= new Recording(await call<Scene>("/console/data/scene"));
    if (kept.frames.length === 0) await kept.extend();
    return kept;
  });
  return data ? <Player recording={data} /> : error ? <Problem error={error} /> : <Hint>Reading the tiles…</Hint>;
}
