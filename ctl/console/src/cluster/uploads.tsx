// Uploaded actor types, with their versions.

import type { VNode } from "preact";
import { bytes, utc } from "../format";
import { POLL_MS, useGet } from "../hooks";
import { Badge, Card, Hint, Problem } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import type { UploadedType } from "./types";

type Version = UploadedType["versions"][number];

function TypeCard({ type }: { type: UploadedType }): VNode {
  const columns: Column<Version>[] = [
    { title: "Version", value: (it) => it.version },
    { title: "State", value: (it) => (it.version === type.version ? "current" : "–") },
    figure("Size", (it) => it.bytes, bytes),
    { title: "Time (UTC)", value: (it) => utc(it.time_ms) },
    { title: "Digest", value: (it) => it.digest, show: (it) => <code>{it.digest.slice(0, 12)}</code> },
    { title: "Note", value: (it) => it.note || "–" },
  ];
  const state = type.switch ? `switching to version ${type.switch.version}` : `version ${type.version}`;
  const tone = type.problems.length > 0 ? "bad" : type.switch ? "warn" : "good";
  return (
    <Card title={`Type ${type.name}`} tools={<Badge tone={tone}>{state}</Badge>}>
      <Hint>
        {type.tenant === null ? "For all tenants" : `For tenant ${type.tenant}`}.{" "}
        {type.sets.length > 0 ? `Used by ${type.sets.join(", ")}.` : "No set uses it."}
        {type.switch && ` Waiting for ${type.switch.waiting_for.join(", ")}.`}
      </Hint>
      {type.problems.map((problem) => (
        <p key={problem} class="notice bad">
          {problem}
        </p>
      ))}
      <Table
        name={`versions of ${type.name}`}
        columns={columns}
        rows={[...type.versions].reverse()}
        pageRows={8}
        empty="The nodes are compiling its first version."
        isChosen={(it) => it.version === type.version}
      />
    </Card>
  );
}

export function TypesPage(): VNode {
  const { data, error } = useGet<UploadedType[]>("/console/cluster/types", POLL_MS);
  return (
    <>
      <Problem error={error} />
      {data?.length === 0 && (
        <Card title="Types">
          <Hint>No actor type is uploaded. Deploy one with: ringfleet actor put FILE</Hint>
        </Card>
      )}
      {data?.map((type) => (
        <TypeCard key={type.name} type={type} />
      ))}
    </>
  );
}
