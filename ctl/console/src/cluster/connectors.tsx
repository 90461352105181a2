// The connectors that report to the cluster, with their state and lag.

import type { VNode } from "preact";
import { POLL_MS, useGet } from "../hooks";
import { Badge, Card, Problem } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import type { Connector } from "./types";

const TONES: Record<string, "good" | "warn" | "plain" | undefined> = {
  running: "good",
  starting: "warn",
  backpressure: "warn",
  stopped: "plain",
};

const COLUMNS: Column<Connector>[] = [
  { title: "Connector", value: (it) => it.name },
  { title: "State", value: (it) => it.state, show: (it) => <Badge tone={TONES[it.state] ?? "bad"}>{it.state}</Badge> },
  figure("Lag", (it) => it.lag),
  figure("Delivered", (it) => it.delivered),
  figure("Dead letters", (it) => it.dead_letters),
  { title: "Route", value: (it) => it.route },
];

export function ConnectorsPage(): VNode {
  const { data, error } = useGet<Connector[]>("/console/cluster/connectors", POLL_MS);
  return (
    <Card title="Connectors">
      <Problem error={error} />
      {data && (
        <Table
          name="connectors"
          columns={COLUMNS}
          rows={data}
          pageRows={20}
          empty="No connector has reported in the last hour. Start one with: ringfleet connector run -f FILE"
        />
      )}
      {data
        ?.filter((it) => it.reason)
        .map((it) => (
          <p key={it.name} class={`notice ${TONES[it.state] ?? "bad"}`}>
            <strong>{it.name}:</strong> {it.reason}
          </p>
        ))}
    </Card>
  );
}
