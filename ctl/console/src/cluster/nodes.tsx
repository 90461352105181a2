// Nodes, their devices, and the coordinators.

import type { VNode } from "preact";
import { compact, percent } from "../format";
import { Badge, Card, Fields, Hint } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import { BUSY, DELAY, LOAD, SKEW } from "./columns";
import type { Member, Overview, Row } from "./types";

const NODES: Column<Partial<Row> & Member>[] = [
  { title: "Node", value: (node) => node.name },
  {
    title: "State",
    value: (node) => node.state,
    show: ({ state }) => <Badge tone={state === "alive" ? "good" : state === "lost" ? "bad" : "plain"}>{state}</Badge>,
  },
  ...LOAD,
  figure("Queue memory", (node) => node.queue_memory_ratio, percent),
  BUSY,
];

const DEVICES: Column<Row & Partial<Member["devices"][number]>>[] = [
  { title: "Device", value: (device) => device.name },
  {
    title: "Kind",
    value: (device) => device.kind,
    show: (device) => (
      <>
        {device.kind?.toUpperCase()} {device.lost && <Badge tone="bad">lost</Badge>}{" "}
        {!!device.safe_mode?.length && <Badge tone="warn">safe mode</Badge>}
      </>
    ),
  },
  figure("Workers", (device) => device.workers),
  ...LOAD,
  figure("Dead/s", (device) => device.dead_letters_per_second, compact),
  DELAY,
  SKEW,
  BUSY,
];

const COORDINATORS: Column<Overview["coordinators"][number]>[] = [
  { title: "Coordinator", value: (it) => it.name },
  { title: "Role", value: (it) => (it.leader ? "leader" : it.voter ? "follower" : "learner") },
  {
    title: "State",
    value: (it) => String(it.unreachable),
    show: (it) => (it.unreachable ? <Badge tone="bad">silent</Badge> : <Badge tone="good">alive</Badge>),
  },
  { title: "Address", value: (it) => it.addr },
];

export function NodeTable({ overview, pageRows }: { overview: Overview; pageRows?: number }): VNode {
  const figures = new Map(overview.nodes.map((row) => [row.name, row]));
  const rows = overview.members.map((member) => ({ ...(member.state === "alive" ? figures.get(member.name) : {}), ...member }));
  return <Table name="nodes" columns={NODES} rows={rows} pageRows={pageRows} empty="No node has joined." />;
}

export function NodesPage({ overview }: { overview: Overview }): VNode {
  const reports = new Map(overview.members.flatMap((node) => node.devices.map((device) => [`${node.name}/${device.index}`, device])));
  const devices = overview.devices.map((row) => ({ ...reports.get(row.name), ...row }));
  const safeGpus = [...reports].flatMap(([device, report]) =>
    report.safe_mode.map((gpu) => [`${device} (${gpu.name})`, `${gpu.cause.replaceAll("_", " ")}: ${gpu.why}`] as const),
  );
  return (
    <>
      <Card title="Nodes">
        <NodeTable overview={overview} />
      </Card>
      <Card title="Devices">
        <Table name="devices" columns={DEVICES} rows={devices} pageRows={16} />
      </Card>
      {safeGpus.length > 0 && (
        <Card title="GPUs in safe mode">
          <Hint>They run without their optional paths, and more slowly, until their node is restarted.</Hint>
          <Fields of={Object.fromEntries(safeGpus)} />
        </Card>
      )}
      <Card title="Coordinators">
        <Table name="coordinators" columns={COORDINATORS} rows={overview.coordinators} />
      </Card>
    </>
  );
}
