// The connectors that report to the cluster, with their state and lag.

import type { VNode } from "preact";
import { POLL_MS, useGet } from "../hooks";
import { Badge, Card, Problem } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import type { Connector } from "./types";

const DATE_MS_MAX = 8.64e15;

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

const EVENT_TIME: Column<Connector>[] = [
  {
    title: "Watermark",
    value: (it) => Number(it.watermark_ms ?? 0),
    show: (it) => (it.watermark_ms === null ? "–" : new Date(Math.min(Number(it.watermark_ms), DATE_MS_MAX)).toISOString()),
  },
  figure("Behind, s", (it) => (it.watermark_lag_ms === null ? null : Math.round(Number(it.watermark_lag_ms) / 1000))),
  figure("Late rows", (it) => it.late),
];

const ROUTES: Column<Connector>[] = [
  figure("Filtered", (it) => it.counts && (it.counts.dropped.filtered ?? 0)),
  figure("No route", (it) => it.counts && (it.counts.diverted.no_route ?? 0)),
];

const AT_LEAST_ONCE: Column<Connector>[] = [
  { title: "Sends", value: (it) => (it.live ? (it.live.is_live ? "live" : "at checkpoints") : "–") },
  figure("Sent live", (it) => it.live?.sent_live),
  figure("Caught up", (it) => it.live?.sent_durable),
  figure("Undone", (it) => it.live?.undone),
];

function columnsOf(connectors: Connector[]): Column<Connector>[] {
  const eventTime = connectors.some((it) => it.watermark_ms !== null) ? EVENT_TIME : [];
  const routes = connectors.some((it) => it.counts?.dropped.filtered ?? it.counts?.diverted.no_route) ? ROUTES : [];
  return [...COLUMNS, ...routes, ...eventTime, ...(connectors.some((it) => it.live) ? AT_LEAST_ONCE : [])];
}

export function ConnectorsPage(): VNode {
  const { data, error } = useGet<Connector[]>("/console/cluster/connectors", POLL_MS);
  return (
    <Card title="Connectors">
      <Problem error={error} />
      {data && (
        <Table
          name="connectors"
          columns={columnsOf(data)}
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
