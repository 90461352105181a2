// Advances the tiles of a wave simulation, and keeps a frame of each leg.

import { call, request } from "../api";

export interface Scene {
  rows: number;
  columns: number;
  tile: number;
  is_map: boolean;
  is_water: boolean;
  steps: number;
  step_seconds: number;
  gauges: { name: string; row: number; column: number; tile: number; slot: number }[];
  /** A digit a cell: 0 for land, and up to 9 where waves are fastest. */
  medium: string;
}

export interface Frame {
  step: number;
  /** Signed square roots, with 127 at `scale`. */
  levels: Int8Array;
  scale: number;
}

const SET = "/v1/sets/wavesim.tile";
/** The cells of one reply, and the steps that a gauge remembers. */
const [CELLS, HISTORY] = [8192, 64];
const FRAMES = 120;
const SIDE_MAX = 800;
/** Looks at a tile that has not reached its step, before the leg fails. */
const LOOKS_MAX = 500;

export class Recording {
  readonly frames: Frame[] = [];
  /** By gauge and step. */
  readonly readings: (number | null)[][];
  readonly stride: number;
  readonly width: number;
  readonly height: number;
  private readonly across: number;
  private readonly keys: number[];
  private running?: Promise<void>;

  constructor(readonly scene: Scene) {
    this.stride = Math.ceil(Math.max(scene.rows, scene.columns) / SIDE_MAX);
    [this.width, this.height] = [Math.ceil(scene.columns / this.stride), Math.ceil(scene.rows / this.stride)];
    this.across = Math.ceil(scene.columns / scene.tile);
    this.keys = [...Array(this.across * Math.ceil(scene.rows / scene.tile)).keys()];
    this.readings = scene.gauges.map(() => []);
  }

  get isOver(): boolean {
    return (this.frames.at(-1)?.step ?? 0) >= this.scene.steps;
  }

  /** Adds a frame. The first shows where the tiles are. */
  extend(): Promise<void> {
    return (this.running ??= this.leg().finally(() => (this.running = undefined)));
  }

  /** A reply of the tile at this step or later: the step, and then floats. */
  private async ask(key: number, message: string, fields: object, step: number): Promise<[number, Float32Array]> {
    for (let look = 0; look < LOOKS_MAX; look++) {
      const reply = await request(`${SET}/actors/${key}/ask/${message}`, JSON.stringify(fields), "application/octet-stream");
      const bytes = await reply.arrayBuffer();
      const reached = new DataView(bytes).getUint32(0, true);
      if (reached >= step) return [reached, new Float32Array(bytes, 4)];
      await new Promise((resume) => setTimeout(resume, 20));
    }
    throw new RangeError(`tile ${key} has not reached step ${step}`);
  }

  private async leg(): Promise<void> {
    const { scene, keys } = this;
    const leg = this.frames.length ? Math.min(HISTORY, Math.ceil(scene.steps / FRAMES)) : 0;
    const step = Math.min(scene.steps, (await this.ask(0, "StepAsked", {}, 0))[0] + leg);
    await call(`${SET}/tell/Advance`, JSON.stringify(keys.map((key) => ({ key, fields: { until: step } }))));
    await this.ask(keys.length >> 1, "StepAsked", {}, step);
    const field = new Float32Array(this.width * this.height);
    const parts = keys.flatMap((key) => Array.from({ length: scene.tile ** 2 / CELLS }, (_, part) => [key, part * CELLS]));
    const read = async (): Promise<void> => {
      for (let part; (part = parts.pop());) {
        const [key, first] = part;
        this.paste(key, first, (await this.ask(key, "CellsAsked", { first, count: CELLS }, step))[1], field);
      }
    };
    // A browser has six connections to a host, and the console needs some.
    await Promise.all([read(), read(), read(), read()]);
    for (const [at, { tile, slot }] of scene.gauges.entries()) {
      const [reached, values] = await this.ask(tile, "ReadingsAsked", {}, step);
      for (let old = Math.max(0, reached - HISTORY); old < reached; old++)
        this.readings[at][old] = values[slot * HISTORY + (old % HISTORY)];
    }
    this.frames.push({ step, ...quantised(field) });
  }

  private paste(key: number, first: number, values: Float32Array, field: Float32Array): void {
    const { scene, stride } = this;
    const [top, left] = [Math.floor(key / this.across) * scene.tile + first / scene.tile, (key % this.across) * scene.tile];
    const [bottom, right] = [Math.min(scene.rows, top + CELLS / scene.tile), Math.min(scene.columns, left + scene.tile)];
    for (let y = Math.ceil(top / stride); y * stride < bottom; y++) {
      for (let x = Math.ceil(left / stride); x * stride < right; x++) {
        field[y * this.width + x] = values[(y * stride - top) * scene.tile + x * stride - left];
      }
    }
  }
}

/** Coasts and sources have a few very large values, which must not set the scale. */
function quantised(field: Float32Array): Omit<Frame, "step"> {
  const sizes = field.map(Math.abs);
  const peak = sizes.reduce((peak, size) => Math.max(peak, size));
  const moving = sizes.filter((size) => size > peak / 1000).sort();
  const scale = moving[Math.floor(0.995 * moving.length)] ?? 1;
  const levels = new Int8Array(field.length);
  field.forEach((value, at) => (levels[at] = 127 * Math.sign(value) * Math.sqrt(Math.min(1, sizes[at] / scale))));
  return { levels, scale };
}
