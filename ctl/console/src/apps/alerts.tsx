// txmon: the alerts, and the transactions behind each.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { type Actor, path, states, struct } from "../api";
import { money, utc, whole } from "../format";
import { useGet, useLoad } from "../hooks";
import { useTopic } from "../topic";
import { Badge, Card, Hint, Problem, Stats } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import { RuleEditor } from "./rules";

interface RuleAlert {
  cents: number;
  first_seq: number;
  last_seq: number;
  rules_version: number;
  model_version: number;
  score: number;
  count: number;
  rule: string;
}

type Alert = RuleAlert & { account: number };

interface Transaction {
  seq: number;
  time_ms: number;
  kind: string;
  payer: number | string;
  payee: number | string;
  cents: number;
}

/** Older ones are dropped from the page. */
const ALERTS_MAX = 10_000;

const TRANSACTIONS: Column<Transaction>[] = [
  { title: "Time (UTC)", value: (it) => utc(it.time_ms) },
  { title: "Kind", value: (it) => it.kind },
  { title: "From", value: (it) => (it.kind === "deposit" ? "cash" : it.payer) },
  { title: "To", value: (it) => it.payee },
  figure("Amount", (it) => it.cents, money),
];

/** The low half of a key is the account, also of a case's page. */
const accountOf = (actor: Actor<unknown>): number => parseInt(actor.key_hex.slice(-8), 16);
const idOf = (alert: Alert): string => `${alert.account} ${alert.rule} ${alert.first_seq} ${alert.last_seq}`;

function Evidence({ alert, nameOf }: { alert?: Alert; nameOf: (alert: Alert) => number | string }): VNode {
  const { data, error } = useGet<Transaction[]>(
    alert ? path`/console/data/transactions/${alert.account}/${alert.first_seq}/${alert.last_seq}` : null,
  );
  if (!alert)
    return (
      <Card title="Evidence">
        <Hint>Choose an alert.</Hint>
      </Card>
    );
  const judge =
    alert.rule === "Model" ? `model ${alert.model_version}, with a score of ${alert.score.toFixed(2)}` : `rules ${alert.rules_version}`;
  return (
    <Card title="Evidence" tools={<Badge tone="warn">{alert.rule}</Badge>}>
      <Hint>
        Account {nameOf(alert)}, by {judge}. Its transactions from the first to the last of the alert:
      </Hint>
      <Problem error={error} />
      {data && <Table name="transactions" columns={TRANSACTIONS} rows={data} pageRows={8} />}
    </Card>
  );
}

export function AlertsPage(): VNode {
  const [[published, setPublished], [chosen, setChosen]] = [useState<Alert[]>([]), useState<Alert>()];
  const topic = useTopic<RuleAlert>("txmon.v2.alerts", (batch) =>
    setPublished((old) => [...old, ...batch.map((it) => ({ ...it.fields, account: accountOf(it) }))].slice(-ALERTS_MAX)),
  );
  // The cases have what was published before the subscription, or in a gap of it.
  const filed = useLoad(topic.isOpen ? `after ${topic.gaps}` : null, async () => {
    const { actors } = await states<{ kept: number }>("txmon.v2.case");
    return actors.flatMap((it) =>
      Array.from({ length: it.fields.kept }, (_, at) => ({ ...struct<RuleAlert>(it.fields, `page.${at}`), account: accountOf(it) })),
    );
  });
  const alerts = [...new Map([...(filed.data ?? []), ...published].map((it) => [idOf(it), it])).values()].sort(
    (a, b) => b.last_seq - a.last_seq,
  );
  const counts: Record<string, string> = { Alerts: whole(alerts.length) };
  for (const rule of ["Velocity", "Structuring", "RoundTrip", "Amount", "Geography", "FanIn", "FanOut", "Model"]) {
    counts[rule] = whole(alerts.filter((it) => it.rule === rule).length);
  }
  // Empty if the ledger's own numbers are the keys.
  const names = useGet<string[]>("/console/data/accounts").data;
  const nameOf = (alert: Alert): number | string => names?.[alert.account] ?? alert.account;
  const columns: Column<Alert>[] = [
    {
      title: "Account",
      value: nameOf,
      show: (it) => (
        <button class="link" onClick={() => setChosen(it)}>
          {nameOf(it)}
        </button>
      ),
    },
    { title: "Rule", value: (it) => it.rule },
    figure("Transactions", (it) => it.count),
    figure("Amount", (it) => it.cents, money),
    figure("Last transaction", (it) => it.last_seq),
    figure("Rules version", (it) => it.rules_version),
  ];
  return (
    <>
      <Stats of={counts} />
      <div class="columns wide-left">
        <Card title="Alerts" tools={<Badge tone={topic.isOpen ? "good" : "warn"}>{topic.isOpen ? "live" : "connecting"}</Badge>}>
          <Problem error={topic.error ?? filed.error} />
          <Table
            name="alerts"
            columns={columns}
            rows={alerts}
            pageRows={16}
            empty="No alert yet."
            idOf={idOf}
            isChosen={(it) => !!chosen && idOf(it) === idOf(chosen)}
          />
        </Card>
        <div class="stack">
          <Evidence alert={chosen} nameOf={nameOf} />
          <RuleEditor />
        </div>
      </div>
    </>
  );
}
