// procint: the directly-follows graph as it grows, and the cases that deviate.

import { graphlib, layout } from "@dagrejs/dagre";
import type { VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { states, struct } from "../api";
import { compact, cut, seconds, utc, whole } from "../format";
import { POLL_MS, useGet, useLoad } from "../hooks";
import { Card, Hint, Problem, Slider, Stats } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import { Drawing, Vertex } from "./graph";

interface Log {
  activities: string[];
  events: number;
  /** Their names, by key. */
  cases: string[];
  /** The allowed steps. A model that is learnt exists from half-way on. */
  model?: [number, number][] | null;
}

interface Step {
  from: number;
  to: number;
  count: number;
  meanSeconds: number;
}

interface Deviation {
  time_ms: number;
  case: number;
  waited_ms: number;
  from: number;
  to: number;
  breach: string;
}

interface Point {
  x: number;
  y: number;
}

/** The layout of more would take seconds, and could not be read. */
const STEPS_MAX = 80;
const [WIDTH, HEIGHT] = [150, 40];

const total = (steps: Step[]): number => steps.reduce((sum, step) => sum + step.count, 0);

async function readSteps(): Promise<Step[]> {
  const { actors } = await states<{ count: number; total_ms: number | string }>("procint.step");
  return actors.map(({ key, fields: { count, total_ms } }) => ({
    from: Number(key) >>> 16,
    to: Number(key) & 0xffff,
    count,
    meanSeconds: Number(total_ms) / count / 1000,
  }));
}

function curve([first, ...rest]: Point[]): string {
  const bend = (point: Point, at: number): string => {
    const next = rest[at + 1];
    return next ? `Q${point.x} ${point.y} ${(point.x + next.x) / 2} ${(point.y + next.y) / 2}` : `L${point.x} ${point.y}`;
  };
  return `M${first.x} ${first.y}${rest.map(bend).join("")}`;
}

function arrange(steps: Step[]): { box: number[]; nodes: [number, Point][]; edge: (step: Step) => Point & { points: Point[] } } {
  const graph = new graphlib.Graph();
  graph.setGraph({ ranksep: 40, nodesep: 30, marginx: 8, marginy: 8 });
  for (const { from, to, count } of steps) {
    for (const node of [from, to]) graph.setNode(String(node), { width: WIDTH, height: HEIGHT });
    graph.setEdge(String(from), String(to), { width: 84, height: 12, labelpos: "c", weight: Math.ceil(Math.log2(count + 1)) });
  }
  layout(graph);
  const { width = 0, height = 0 } = graph.graph();
  return {
    box: [-20, 0, width + 40, height],
    nodes: graph.nodes().map((id) => [Number(id), graph.node(id)]),
    edge: (step) => graph.edge(String(step.from), String(step.to)),
  };
}

function ProcessGraph({
  log,
  steps,
  chosen,
  onChoose,
}: {
  log: Log;
  steps: Step[];
  chosen: number | null;
  onChoose: (activity: number | null) => void;
}): VNode {
  const [wanted, setWanted] = useState(16);
  const shown = steps.slice(0, Math.max(1, wanted));
  const { box, nodes, edge } = useMemo(
    () => arrange(shown),
    [
      shown
        .map((it) => `${it.from}-${it.to}`)
        .sort()
        .join(),
    ],
  );
  const shade = (step: Step): string => (chosen === null || chosen === step.from || chosen === step.to ? "" : "faint");
  const line = (step: Step): VNode => {
    const isAllowed = log.model?.some(([from, to]) => from === step.from && to === step.to) ?? true;
    return (
      <path
        key={`line ${step.from}-${step.to}`}
        class={`edge ${isAllowed ? "" : "flagged"} ${shade(step)}`}
        d={curve(edge(step).points)}
        stroke-width={1 + (3.5 * step.count) / shown[0].count}
        marker-end="url(#arrow)"
      />
    );
  };
  const label = (step: Step): VNode => (
    <text key={`label ${step.from}-${step.to}`} class={`label halo ${shade(step)}`} x={edge(step).x} y={edge(step).y + 4}>
      {compact(step.count)}
      {step.from > 0 && ` · ${seconds(step.meanSeconds)}`}
    </text>
  );
  const tools = (
    <>
      <Slider label="Steps" max={Math.min(STEPS_MAX, steps.length)} value={wanted} onChange={setWanted} />
      {shown.length} of {steps.length}
    </>
  );
  return (
    <Card title="Process graph" tools={tools}>
      <Drawing name="Activities" box={box}>
        {shown.map(line)}
        {shown.map(label)}
        {nodes.map(([id, at]) => (
          <Vertex key={id} name={log.activities[id]} at={at} isChosen={id === chosen} onChoose={() => onChoose(id === chosen ? null : id)}>
            <rect x={-WIDTH / 2} y={-HEIGHT / 2} width={WIDTH} height={HEIGHT} rx={id ? 6 : HEIGHT / 2} />
            <text y={-2}>{cut(log.activities[id], 22)}</text>
            <text class="label" y={13}>
              {whole(total(steps.filter((step) => (id ? step.to : step.from) === id)))}
            </text>
          </Vertex>
        ))}
      </Drawing>
      <Hint>
        Each step has its count and mean wait.{log.model && " Red ones are not in the model."} Choose an activity to see only its steps and
        deviations.
      </Hint>
    </Card>
  );
}

function Case({ log, id }: { log: Log; id: number }): VNode {
  const { data, error } = useGet<{ events: { time_ms: number; activity: number }[] }>(`/console/data/cases/${id}`);
  const columns: Column<{ time_ms: number; activity: number }>[] = [
    { title: "Time (UTC)", value: (it) => utc(it.time_ms) },
    { title: "Activity", value: (it) => log.activities[it.activity] },
  ];
  return (
    <Card title={`Case ${log.cases[id]} in the log`}>
      <Problem error={error} />
      <Table name="events" columns={columns} rows={data?.events ?? []} />
    </Card>
  );
}

export function ProcessPage(): VNode {
  const named = useGet<Log>("/console/data/log");
  const model = useGet<{ steps: Log["model"] }>("/console/data/model", POLL_MS).data?.steps;
  const { data, error } = useLoad("steps", readSteps, POLL_MS);
  const filed = useLoad("alerts", () => states<object>("procint.alert"), 2 * POLL_MS).data;
  const [[activity, setActivity], [chosen, setChosen]] = [useState<number | null>(null), useState<number | null>(null)];
  if (!named.data || !data?.length)
    return (
      <>
        <Problem error={named.error ?? error} />
        <Hint>Waiting for the first events…</Hint>
      </>
    );
  const log = { ...named.data, model, activities: named.data.activities.with(0, "Start") };
  const steps = data.toSorted((a, b) => b.count - a.count);
  const deviations = (filed?.actors ?? []).map((it) => struct<Deviation>(it.fields, "deviation")).sort((a, b) => b.time_ms - a.time_ms);
  const columns: Column<Deviation>[] = [
    {
      title: "Case",
      value: (it) => log.cases[it.case],
      show: (it) => (
        <button class="link" onClick={() => setChosen(it.case)}>
          {log.cases[it.case]}
        </button>
      ),
    },
    { title: "Breach", value: (it) => it.breach },
    { title: "Step", value: (it) => `${log.activities[it.from]} → ${it.to ? log.activities[it.to] : "nothing yet"}` },
    figure("Waited", (it) => it.waited_ms / 1000, seconds),
  ];
  const cases = total(steps.filter((step) => step.from === 0));
  return (
    <>
      <Stats
        of={{
          Events: whole(total(steps)),
          "In the log": whole(log.events),
          Cases: whole(cases),
          Deviations: whole(deviations.length) + (filed?.complete === false ? "+" : ""),
        }}
      />
      <Problem error={error} />
      <div class="columns wide-left">
        <ProcessGraph log={log} steps={steps} chosen={activity} onChoose={setActivity} />
        <div class="stack">
          <Card title="Deviations">
            <Table
              name="deviations"
              columns={columns}
              rows={deviations.filter((it) => activity === null || activity === it.from || activity === it.to)}
              pageRows={10}
              idOf={(it) => `${it.case} ${it.time_ms} ${it.breach} ${it.from} ${it.to}`}
              isChosen={(it) => it.case === chosen}
            />
          </Card>
          {chosen !== null && <Case log={log} id={chosen} />}
        </div>
      </div>
    </>
  );
}
