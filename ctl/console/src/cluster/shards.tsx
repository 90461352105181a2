// The shard map: a square for each shard, in the colour of its node or device. A canvas, because there may be 65,000.

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { call } from "../api";
import { bytes, seconds, whole } from "../format";
import { useDark, useLoad, useWidth } from "../hooks";
import { colour } from "../ui/chart";
import { Badge, Card, Choice, Hint, Problem } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import { SetLink } from "./columns";
import type { Migration, Overview, Place, Placement } from "./types";

const ALL = "all";
const LEGEND_MAX = 12;
/** Most migrations end between two readings, so a shard that has moved stays marked for so long. */
const MARK_MS = 8000;
/** Further sets are drawn when they are chosen. */
const SETS_MAX = 24;

const nodeOf = (device: string): string => device.slice(0, device.lastIndexOf("/"));
const placeName = ({ node, device }: Place): string => (device === null ? node : `${node}/${device}`);

interface StripProps {
  set: string;
  owners: number[];
  /** By device. */
  colours: string[];
  marked: number[];
  size: number;
  describe: (shard: number) => void;
}

function Strip({ set, owners, colours, marked, size, describe }: StripProps): VNode {
  const [holder, canvas] = [useRef<HTMLDivElement>(null), useRef<HTMLCanvasElement>(null)];
  const [width, isDark, cursor] = [useWidth(holder), useDark(), useRef(0)];
  const columns = Math.max(1, Math.floor(width / size));
  const height = width ? Math.ceil(owners.length / columns) * size : 0;
  useEffect(() => {
    const pen = canvas.current?.getContext("2d");
    if (!pen || !width) return;
    [pen.canvas.width, pen.canvas.height] = [width * devicePixelRatio, height * devicePixelRatio];
    pen.scale(devicePixelRatio, devicePixelRatio);
    const side = size - (size > 10 ? 2 : size > 4 ? 1 : 0);
    const corner = (shard: number): [number, number] => [(shard % columns) * size, Math.floor(shard / columns) * size];
    // Changing the colour is the slow part.
    const byColour = new Map<string, number[]>();
    owners.forEach((owner, shard) => {
      const fill = colours[owner] ?? (isDark ? "#333b47" : "#d5d9e0");
      if (!byColour.get(fill)?.push(shard)) byColour.set(fill, [shard]);
    });
    for (const [fill, shards] of byColour) {
      pen.fillStyle = fill;
      for (const shard of shards) pen.fillRect(...corner(shard), side, side);
    }
    [pen.strokeStyle, pen.lineWidth] = [isDark ? "#fff" : "#000", 2];
    for (const [x, y] of marked.map(corner)) pen.strokeRect(x + 1, y + 1, Math.max(side - 2, 3), Math.max(side - 2, 3));
  }, [owners, colours.join(), marked.join(), width, size, isDark]);
  const point = (shard: number): void => describe((cursor.current = Math.max(0, Math.min(owners.length - 1, shard))));
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    point(cursor.current + step);
  };
  return (
    <div class="strip">
      <div>
        <SetLink set={set} /> <small>{whole(owners.length)}</small>
      </div>
      <div ref={holder}>
        <canvas
          ref={canvas}
          style={{ width: `${width}px`, height: `${height}px` }}
          tabIndex={0}
          role="img"
          aria-label={`Shards of ${set}`}
          onFocus={() => point(cursor.current)}
          onKeyDown={onKeyDown}
          onPointerMove={(event) => point(Math.floor(event.offsetY / size) * columns + Math.floor(event.offsetX / size))}
        />
      </div>
    </div>
  );
}

/** The migrations that are running, or were first seen finished a moment ago. Those from before the page was opened are not news. */
function useRecent({ migrations, unix_ms }: Overview): Migration[] {
  const seen = useRef<Map<number, number> | null>(null);
  const finished = migrations.filter((it) => it.finished);
  const ends = new Map(finished.map((it) => [it.id, seen.current ? (seen.current.get(it.id) ?? unix_ms) : 0]));
  seen.current = ends;
  return migrations.filter((it) => unix_ms - (ends.get(it.id) ?? unix_ms) < MARK_MS);
}

export function ShardMap({ overview }: { overview: Overview }): VNode {
  const loaded = useLoad(overview.shards_version, () => call<Placement>("/console/cluster/shards"));
  const kept = useRef<Placement>({ devices: [], sets: {} });
  const { devices, sets } = (kept.current = loaded.data ?? kept.current);
  const [[by, setBy], [only, setOnly], [chosen, setChosen]] = [useState("node"), useState(ALL), useState(ALL)];
  const [pointed, setPointed] = useState<[string, number] | null>(null);
  const recent = useRecent(overview);

  const holderOf = by === "node" ? nodeOf : (device: string): string => device;
  // Members that are gone keep their place, so that a loss does not recolour the others.
  const holders = by === "node" ? overview.members.map((member) => member.name) : devices;
  const colours = devices.map((device) =>
    only === ALL || only === holderOf(device) ? colour(holders.indexOf(holderOf(device))) : "#8884",
  );
  const all = Object.entries(sets).filter(([set]) => chosen === ALL || chosen === set);
  const shown = all.slice(0, SETS_MAX);
  const total = shown.reduce((sum, [, owners]) => sum + owners.length, 0);
  const size = Math.max(2, Math.min(18, Math.floor(Math.sqrt((400 * innerWidth) / Math.max(1, total)))));
  const describe = ([set, shard]: [string, number]): string => {
    const move = recent.find((it) => it.shard.set === set && it.shard.index === shard)?.shard;
    return `${set}/${shard} on ${devices[sets[set]?.[shard]] ?? "no device"}${move ? `, ${placeName(move.from)} → ${placeName(move.to)}` : ""}`;
  };
  const tools = (
    <>
      <Choice label="Set" options={[ALL, ...Object.keys(sets)]} value={chosen} onChange={setChosen} />
      <Choice label="Colour by" options={["node", "device"]} value={by} onChange={(by) => [setBy(by), setOnly(ALL)]} />
      <Choice label="Highlight" options={[ALL, ...holders]} value={only} onChange={setOnly} />
    </>
  );
  return (
    <Card title="Shard map" tools={tools}>
      <Problem error={loaded.error} />
      {shown.length === 0 && <Hint>No set has been applied.</Hint>}
      {shown.map(([set, owners]) => (
        <Strip
          key={set}
          {...{ set, owners, colours, size }}
          describe={(shard) => setPointed([set, shard])}
          marked={recent.filter((it) => it.shard.set === set).map((it) => it.shard.index)}
        />
      ))}
      {all.length > SETS_MAX && <Hint>{whole(all.length - SETS_MAX)} more sets can be chosen above.</Hint>}
      <div class="legend">
        {holders.length <= LEGEND_MAX &&
          holders.map((name, at) => (
            <span key={name}>
              <i style={{ background: colour(at) }} />
              {name}
            </span>
          ))}
        <span>
          <i class="pending" />
          no owner
        </span>
        <span>
          <i class="moving" />
          moving or just moved: {whole(recent.length)}
        </span>
        {holders.length > LEGEND_MAX && (
          <span>
            Highlight shows one of the {whole(holders.length)} {by}s
          </span>
        )}
        <output>{pointed && describe(pointed)}</output>
      </div>
    </Card>
  );
}

const MIGRATIONS: Column<Migration>[] = [
  { title: "Shard", value: ({ shard }) => `${shard.set}/${shard.index}` },
  { title: "From", value: ({ shard }) => placeName(shard.from) },
  { title: "To", value: ({ shard }) => placeName(shard.to) },
  { title: "Cause", value: ({ shard }) => shard.cause },
  {
    title: "Phase",
    value: (it) => it.phase,
    show: (it) => (
      <>
        <Badge tone={it.error ? "bad" : it.finished ? "good" : "warn"}>{it.finished && !it.error ? "done" : it.phase}</Badge> {it.error}
      </>
    ),
  },
  figure("Actors", (it) => it.stats.actors),
  figure("Size", (it) => it.stats.bytes, bytes),
  figure("Pause", (it) => it.stats.pause_us / 1e6 || null, seconds),
];

export function ShardsPage({ overview }: { overview: Overview }): VNode {
  return (
    <>
      <ShardMap overview={overview} />
      <Card title="Migrations">
        <Table name="migrations" columns={MIGRATIONS} rows={overview.migrations} empty="No shard has moved." />
      </Card>
    </>
  );
}
