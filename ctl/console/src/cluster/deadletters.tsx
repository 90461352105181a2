// Messages that no handler took, with samples.

import type { VNode } from "preact";
import { clock, cut, jsonText, whole } from "../format";
import { useGet } from "../hooks";
import { Badge, Card, Hint, Problem } from "../ui/parts";
import { type Column, Table } from "../ui/table";
import { SetLink } from "./columns";
import type { DeadLetters } from "./types";

type Sample = DeadLetters["samples"][number];

const EVERY_MS = 6000;
const FAILURE: Column<Sample>[] = [
  { title: "Fault", value: (it) => it.fault ?? "–" },
  { title: "Location", value: (it) => it.location ?? "–" },
];

function Reason({ set, reason, count, samples }: DeadLetters): VNode {
  const columns: Column<Sample>[] = [
    { title: "Time", value: (it) => it.time, show: (it) => clock(Date.parse(it.time)) },
    { title: "Node", value: (it) => it.node },
    { title: "Key", value: (it) => String(it.key), show: (it) => <SetLink set={set} actor={String(it.key)} /> },
    { title: "Message", value: (it) => it.message },
    ...(samples.some((it) => it.fault) ? FAILURE : []),
    { title: "Fields", value: (it) => jsonText(it.fields), show: (it) => it.fields && <code>{cut(jsonText(it.fields), 300)}</code> },
  ];
  return (
    <Card title={`${set}: ${reason}`} tools={<Badge tone="warn">{whole(count)} in all</Badge>}>
      <Table
        name={`samples of ${set}, ${reason}`}
        columns={samples.some((it) => it.fields) ? columns : columns.slice(0, -1)}
        rows={samples}
        empty="No sample was kept."
      />
    </Card>
  );
}

export function DeadLettersPage(): VNode {
  const { data, error } = useGet<DeadLetters[]>("/console/cluster/deadletters", EVERY_MS);
  return (
    <>
      <Problem error={error} />
      {data?.length === 0 && (
        <Card title="Dead letters">
          <Hint>No live node has a dead letter.</Hint>
        </Card>
      )}
      {data?.map((row) => (
        <Reason key={row.set + row.reason} {...row} />
      ))}
      {data?.some((row) => row.samples.some((it) => !it.fields)) && (
        <Hint>
          Only nodes that run with <code>--dead-letter-payloads</code> keep the fields of a message.
        </Hint>
      )}
    </>
  );
}
