// The first page: rates, nodes, placement, sets and hot keys.

import type { VNode } from "preact";
import { compact, percent, seconds, whole } from "../format";
import { Chart } from "../ui/chart";
import { Card, Stats } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import { SetLink } from "./columns";
import { FailedActors, failedText } from "./failures";
import { NodeTable } from "./nodes";
import { ShardMap } from "./shards";
import type { Failures, HotKey, Overview, Row } from "./types";

/** A reading of the whole cluster; without figures where readings were missed. */
export interface Point extends Partial<Row> {
  unix_ms: number;
}

const HOT_KEYS: Column<HotKey>[] = [
  { title: "Key", value: (hot) => String(hot.key), show: (hot) => <SetLink set={hot.set} actor={String(hot.key)} /> },
  { title: "Set", value: (hot) => hot.set },
  { title: "Node", value: (hot) => hot.node },
  figure("Messages/s", (hot) => hot.messages_per_second, compact),
];

export function OverviewPage({ overview, history, failures }: { overview: Overview; history: Point[]; failures?: Failures[] }): VNode {
  const { cluster } = overview;
  const x = history.map((point) => point.unix_ms / 1000);
  const line = (name: Exclude<keyof Row, "name">): (number | null)[] => history.map((point) => point[name] ?? null);
  const rates = {
    handled: line("messages_per_second"),
    "from clients": line("client_messages_per_second"),
    "dead letters": line("dead_letters_per_second"),
  };
  const totals = {
    "Messages/s": compact(cluster.messages_per_second),
    Actors: compact(cluster.actors),
    "Failed actors": failedText(failures),
    Queued: compact(cluster.queued_messages),
    "Ask p99": seconds(cluster.ask_p99_seconds),
    Busy: percent(cluster.busy_ratio),
    "Nodes, devices": `${whole(overview.nodes.length)}, ${whole(overview.devices.length)}`,
  };
  return (
    <>
      <Stats of={totals} />
      <FailedActors failures={failures} />
      <div class="columns">
        <Card title="Messages per second">
          <Chart x={x} series={rates} format={compact} />
        </Card>
        <Card title="Latency, 99th percentile">
          <Chart x={x} series={{ "in queues": line("queue_delay_p99_seconds"), "of asks": line("ask_p99_seconds") }} format={seconds} />
        </Card>
      </div>
      <ShardMap overview={overview} />
      <div class="columns wide-left">
        <Card title="Nodes">
          <NodeTable overview={overview} pageRows={6} />
        </Card>
        <Card title="Hot keys">
          <Table
            name="hot keys"
            columns={HOT_KEYS}
            rows={overview.hot_keys}
            idOf={(hot) => `${hot.set} ${hot.key} ${hot.node}`}
            pageRows={6}
            empty="No key stands out."
          />
        </Card>
      </div>
    </>
  );
}
