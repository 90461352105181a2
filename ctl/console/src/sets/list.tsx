// All sets. A caller who may not look at the cluster gets their names alone.

import type { VNode } from "preact";
import { LOAD, SetLink, SKEW } from "../cluster/columns";
import type { Failures, Overview, Row } from "../cluster/types";
import { compact, seconds, whole } from "../format";
import { useLoad } from "../hooks";
import { Badge, Card, Problem } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import { catalogue } from "./catalogue";

const COLUMNS: Column<Partial<Row & Overview["specs"][number]> & { name: string; failed?: number }>[] = [
  { title: "Set", value: (set) => set.name, show: (set) => <SetLink set={set.name} /> },
  { title: "Type", value: (set) => set.type },
  { title: "Durability", value: (set) => set.durability },
  ...LOAD,
  { ...figure("Failed", (set) => set.failed), show: ({ failed }) => (failed ? <Badge tone="warn">{whole(failed)}</Badge> : whole(failed)) },
  figure("From clients/s", (set) => set.client_messages_per_second, compact),
  figure("Ask p99", (set) => set.ask_p99_seconds, seconds),
  SKEW,
];

export function SetsPage({ overview, failures }: { overview?: Overview; failures?: Failures[] }): VNode {
  const names = useLoad(overview ? null : "sets", catalogue, 10_000);
  const failed = (name: string): number | undefined => failures && (failures.find((it) => it.set === name)?.count ?? 0);
  const rows = overview?.sets.map((row, at) => ({ ...overview.specs[at], ...row, failed: failed(row.name) })) ?? names.data ?? [];
  return (
    <Card title="Sets">
      <Problem error={names.error} />
      {(overview ?? names.data) && (
        <Table name="sets" columns={overview ? COLUMNS : COLUMNS.slice(0, 1)} rows={rows} pageRows={20} empty="No set has been applied." />
      )}
    </Card>
  );
}
