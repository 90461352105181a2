// Actors whose handlers have failed, and that were not restarted.

import type { VNode } from "preact";
import { clock, whole } from "../format";
import { Card, Hint } from "../ui/parts";
import { type Column, Table } from "../ui/table";
import { SetLink } from "./columns";
import type { Failures } from "./types";

const COLUMNS: Column<Failures["actors"][number] & { set: string }>[] = [
  { title: "Key", value: (it) => String(it.key), show: (it) => <SetLink set={it.set} actor={String(it.key)} /> },
  { title: "Set", value: (it) => it.set },
  { title: "Time", value: (it) => it.unix_ms, show: (it) => clock(it.unix_ms) },
  { title: "Fault", value: (it) => it.fault },
  { title: "Location", value: (it) => it.location ?? "–" },
];

export function failedCount(failures: Failures[]): number {
  return failures.reduce((sum, it) => sum + it.count, 0);
}

/** The count, with a plus if a scan did not finish. */
export function failedText(failures?: Failures[]): string {
  return failures ? whole(failedCount(failures)) + (failures.some((it) => it.error) ? "+" : "") : whole(null);
}

export function FailedActors({ failures = [] }: { failures?: Failures[] }): VNode {
  if (failedCount(failures) === 0) return <></>;
  const rows = failures.flatMap(({ set, actors }) => actors.map((actor) => ({ ...actor, set })));
  return (
    <Card title="Failed actors">
      <Hint>
        They refuse messages until <code>ringfleet restart failed SET</code> resets them.
        {rows.length < failedCount(failures) && ` These are ${rows.length} of ${failedText(failures)}.`}
      </Hint>
      {failures.map((it) => it.error && <Hint key={it.set}>{`${it.set} may have more: ${it.error}`}</Hint>)}
      <Table name="failed actors" columns={COLUMNS} rows={rows} pageRows={6} idOf={(it) => `${it.set} ${it.key}`} />
    </Card>
  );
}
