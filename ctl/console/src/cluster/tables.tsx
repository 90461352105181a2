// Shared tables and models, with their versions.

import type { VNode } from "preact";
import { bytes, utc } from "../format";
import { POLL_MS, useGet } from "../hooks";
import { Badge, Card, Hint, Problem } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import type { SharedTable } from "./types";

function TableCard({ table }: { table: SharedTable }): VNode {
  const columns: Column<SharedTable["versions"][number]>[] = [
    { title: "Version", value: (it) => it.version },
    { title: "State", value: (it) => it.states.join(", ") || "–" },
    ...(table.is_model ? [] : [figure<SharedTable["versions"][number]>("Rows", (it) => it.rows)]),
    figure("Size", (it) => it.bytes, bytes),
    { title: "Time (UTC)", value: (it) => utc(it.time_ms) },
    { title: "Digest", value: (it) => it.digest, show: (it) => <code>{it.digest}</code> },
    { title: "Note", value: (it) => it.note || "–" },
  ];
  const tone = table.problems.length > 0 ? "bad" : table.is_settled ? "good" : "warn";
  return (
    <Card title={`${table.is_model ? "Model" : "Table"} ${table.name}`} tools={<Badge tone={tone}>{table.state}</Badge>}>
      <Hint>
        {table.schema ?? "No live node declares it"}. {table.sets.length > 0 ? `Read by ${table.sets.join(", ")}.` : "No set reads it."}
      </Hint>
      {table.problems.map((problem) => (
        <p key={problem} class="notice bad">
          {problem}
        </p>
      ))}
      <Table
        name={`versions of ${table.name}`}
        columns={columns}
        rows={table.versions}
        pageRows={8}
        empty={`Put the first version with: ringfleet table put ${table.name} FILE`}
        isChosen={(it) => it.states.includes("current")}
      />
    </Card>
  );
}

export function TablesPage(): VNode {
  const { data, error } = useGet<SharedTable[]>("/console/cluster/tables", POLL_MS);
  const used = data?.filter((it) => it.versions.length > 0 || it.sets.length > 0);
  const unused = data?.filter((it) => !used?.includes(it)).map((it) => it.name) ?? [];
  return (
    <>
      <Problem error={error} />
      {used?.length === 0 && (
        <Card title="Tables">
          <Hint>No table or model is in use.</Hint>
        </Card>
      )}
      {used?.map((table) => (
        <TableCard key={table.name} table={table} />
      ))}
      {unused.length > 0 && <Hint>Declared by an actor type, with no version and no set: {unused.join(", ")}.</Hint>}
    </>
  );
}
