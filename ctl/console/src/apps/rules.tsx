// txmon: edits the thresholds, which are the one row of a shared table.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { type ApiError, asError, call } from "../api";
import { POLL_MS, useGet } from "../hooks";
import { encode, Inputs, type Schema, type Texts } from "../ui/form";
import { Badge, Card, Choice, Hint, Problem } from "../ui/parts";

interface TableInfo {
  version: number;
  versions: { version: number; digest: string }[];
  row_schema: Schema;
}

const TABLE = "/v1/tables/txmon.rules";
const RULES = ["velocity", "structuring", "round_trip", "amount", "geography", "fan_in", "fan_out", "model"];

export function RuleEditor(): VNode {
  const [puts, setPuts] = useState(0);
  const table = useGet<TableInfo>(TABLE, POLL_MS).data;
  const first = useGet<Record<string, number>>("/console/data/rules").data;
  const [[rule, setRule], [edits, setEdits]] = [useState(RULES[0]), useState<Texts>({})];
  const [[error, setError], [isWaiting, setWaiting]] = [useState<ApiError>(), useState(false)];
  if (!table || !first)
    return (
      <Card title="Rules">
        <Hint>Reading the table…</Hint>
      </Card>
    );

  // No route reads a table's rows, so the browser remembers those that it has put, by their digest.
  const known = localStorage.getItem(`rules ${table.versions.find((it) => it.version === table.version)?.digest}`);
  const texts = {
    ...Object.fromEntries(Object.entries(first).map(([name, value]) => [name, String(value)])),
    ...JSON.parse(known ?? "{}"),
    ...edits,
  };
  const put = async (event: Event): Promise<void> => {
    event.preventDefault();
    setWaiting(true);
    try {
      const { version, digest } = await call<TableInfo["versions"][number]>(
        TABLE,
        `{"rows":[${encode(table.row_schema, texts)}],"note":"console"}`,
      );
      localStorage.setItem(`rules ${digest}`, JSON.stringify(texts));
      void [setPuts(version), setError(undefined)];
    } catch (error) {
      setError(asError(error));
    }
    setWaiting(false);
  };
  const schema = { ...table.row_schema, required: table.row_schema.required?.filter((name) => name.startsWith(rule)) };
  return (
    <Card
      title="Rules"
      tools={
        <>
          <Badge tone="plain">version {Math.max(puts, table.version)}</Badge>
          <Choice label="Rule" options={RULES} value={rule} onChange={setRule} />
        </>
      }
    >
      {!known && table.version > Math.max(1, puts) && (
        <p class="notice warn">This version was put elsewhere, so these may not be its thresholds. Applying replaces all of them.</p>
      )}
      <form onSubmit={put}>
        <Inputs schema={schema} texts={texts} onChange={setEdits} />
        <div class="row">
          <button class="primary" disabled={isWaiting}>
            Apply
          </button>
          <span class="hint">Later transactions are judged by the new version.</span>
        </div>
      </form>
      <Problem error={error} />
    </Card>
  );
}
