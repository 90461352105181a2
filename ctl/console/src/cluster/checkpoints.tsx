// Recovery groups and their checkpoints.

import type { VNode } from "preact";
import { bytes, clock, seconds, whole } from "../format";
import { Badge, Card, Hint } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import type { Checkpoint, Group, Overview } from "./types";

function GroupCard({ group, nowMs }: { group: Group; nowMs: number }): VNode {
  const { recovery } = group;
  const columns: Column<Checkpoint>[] = [
    { title: "Checkpoint", value: (it) => String(it.checkpoint.id) },
    { title: "Time", value: (it) => it.checkpoint.time_ms, show: (it) => clock(it.checkpoint.time_ms) },
    figure("Age", (it) => Math.max(0, Math.round((nowMs - it.checkpoint.time_ms) / 1000)), seconds),
    figure("Actors", (it) => it.actors),
    figure("State", (it) => it.bytes, bytes),
    figure("Written", (it) => it.written_bytes, bytes),
  ];
  return (
    <Card
      title={`Group ${group.name}`}
      tools={<Badge tone={group.serving ? "good" : "bad"}>{group.serving ? "serving" : "not serving"}</Badge>}
    >
      <Hint>
        {group.sets.join(", ")}. A checkpoint every {seconds(group.interval_ms / 1000)}.{" "}
        {recovery &&
          (recovery.finished_ms === null
            ? `Recovering: ${recovery.cause}.`
            : `Recovered at ${clock(recovery.finished_ms)}, with ${whole(recovery.replayed)} messages replayed: ${recovery.cause}.`)}
      </Hint>
      {group.problems.map((problem) => (
        <p key={problem} class="notice bad">
          {problem}
        </p>
      ))}
      <Table name={`checkpoints of ${group.name}`} columns={columns} rows={group.checkpoints} pageRows={6} empty="No checkpoint yet." />
    </Card>
  );
}

export function CheckpointsPage({ overview }: { overview: Overview }): VNode {
  if (overview.groups.length === 0)
    return (
      <Card title="Checkpoints">
        <Hint>No set is durable.</Hint>
      </Card>
    );
  return (
    <>
      {overview.groups.map((group) => (
        <GroupCard key={group.name} group={group} nowMs={overview.unix_ms} />
      ))}
    </>
  );
}
