// accnet: the flows between accounts, and the auditor's findings with their entries.

import { forceCollide, forceLink, forceManyBody, forceSimulation, forceX, forceY } from "d3-force";
import type { VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { call, states, struct } from "../api";
import { cut, money, whole } from "../format";
import { POLL_MS, useGet, useLoad } from "../hooks";
import { Badge, Card, Fields, Hint, Problem, Slider, Stats } from "../ui/parts";
import { type Column, figure, Table } from "../ui/table";
import { Drawing, Vertex } from "./graph";

interface Pair {
  from: number;
  to: number;
  cents: number;
  flows: number;
}

interface Evidence {
  subject: number | bigint;
  cents: number | bigint;
  /** One entry, or the flows of a cycle. */
  items: number[];
  test: string;
}

interface Entry {
  name: string;
  date: string;
  postings: { account: number; cents: number | bigint }[];
}

interface Statement {
  debits: number | bigint;
  credits: number | bigint;
  postings: number;
  excess_digit: number;
}

/** More could not be read. */
const PAIRS_MAX = 200;
const ENTRIES_MAX = 12;
const RADIUS = 9;
/** The gravest first. */
const TESTS = ["Unbalanced", "Cycle", "Duplicate", "Crowded", "Round", "Weekend"];

async function readPairs(): Promise<Pair[]> {
  const { actors } = await states<{ "moved.cents": number | bigint; "moved.flows": number }>("accnet.pair");
  const pairs = actors.map(({ key, fields }) => ({
    from: Number(BigInt(key) >> 32n),
    to: Number(BigInt(key) & 0xffffffffn),
    cents: Number(fields["moved.cents"]),
    flows: fields["moved.flows"],
  }));
  return pairs.sort((a, b) => b.cents - a.cents);
}

async function readFindings(): Promise<{ findings: Evidence[]; isComplete: boolean }> {
  const { actors, complete } = await states<object>("accnet.finding");
  const findings = new Map<string, Evidence>();
  for (const evidence of actors.map((it) => struct<Evidence>(it.fields, "evidence"))) {
    const id = `${evidence.test} ${evidence.subject}`;
    findings.set(id, { ...evidence, items: [...(findings.get(id)?.items ?? []), ...evidence.items] });
  }
  const sorted = [...findings.values()].sort((a, b) => TESTS.indexOf(a.test) - TESTS.indexOf(b.test) || Number(b.cents) - Number(a.cents));
  return { findings: sorted, isComplete: complete };
}

function arrange(pairs: Pair[]): Map<number, { x: number; y: number }> {
  const ids = [...new Set(pairs.flatMap((pair) => [pair.from, pair.to]))].sort((a, b) => a - b);
  const nodes = ids.map((id) => ({ id, x: NaN, y: NaN }));
  const links = pairs.map((pair) => ({ source: ids.indexOf(pair.from), target: ids.indexOf(pair.to) }));
  forceSimulation(nodes)
    .force("links", forceLink(links).distance(130))
    .force("apart", forceManyBody().strength(-700))
    .force("labels", forceCollide(52))
    .force("x", forceX().strength(0.05))
    .force("y", forceY().strength(0.12))
    .stop()
    .tick(250);
  return new Map(nodes.map((node) => [node.id, node]));
}

function Network({
  names,
  pairs,
  marked,
  onChoose,
}: {
  names: string[];
  pairs: Pair[];
  marked: number[];
  onChoose: (account: number) => void;
}): VNode {
  const [wanted, setWanted] = useState(40);
  const isMarked = (pair: Pair): boolean =>
    marked.length === 1 ? [pair.from, pair.to].includes(marked[0]) : marked.includes(pair.from) && marked.includes(pair.to);
  const shown = pairs.filter((pair, at) => at < Math.max(1, wanted) || (marked.length > 1 && isMarked(pair))).slice(0, PAIRS_MAX);
  const places = useMemo(
    () => arrange(shown),
    [
      shown
        .map((it) => `${it.from}-${it.to}`)
        .sort()
        .join(),
    ],
  );
  const [xs, ys] = [[...places.values()].map((it) => it.x), [...places.values()].map((it) => it.y)];
  const box = [Math.min(...xs) - 90, Math.min(...ys) - 30, Math.max(...xs) - Math.min(...xs) + 180, Math.max(...ys) - Math.min(...ys) + 70];
  const line = (pair: Pair): VNode | null => {
    const [a, b] = [places.get(pair.from), places.get(pair.to)];
    if (!a || !b || a === b) return null;
    const [dx, dy] = [b.x - a.x, b.y - a.y];
    const short = (RADIUS + 3) / Math.hypot(dx, dy);
    const tone = marked.length === 0 ? "edge" : isMarked(pair) ? "edge flagged" : "edge faint";
    return (
      <path
        key={`${pair.from}-${pair.to}`}
        class={tone}
        stroke-width={0.8 + 4 * Math.sqrt(pair.cents / pairs[0].cents)}
        marker-end="url(#arrow)"
        d={`M${a.x} ${a.y}Q${a.x + dx / 2 - dy / 8} ${a.y + dy / 2 + dx / 8} ${b.x - dx * short} ${b.y - dy * short}`}
      >
        <title>{`${names[pair.from]} → ${names[pair.to]}: ${money(pair.cents)} in ${whole(pair.flows)} flows`}</title>
      </path>
    );
  };
  return (
    <Card
      title="Account network"
      tools={
        <>
          <Slider label="Largest pairs" max={Math.min(PAIRS_MAX, pairs.length)} value={wanted} onChange={setWanted} />
          {shown.length} of {whole(pairs.length)}
        </>
      }
    >
      <Drawing name="Accounts" box={box}>
        {shown.map(line)}
        {[...places].map(([id, at]) => (
          <Vertex key={id} name={names[id]} at={at} isChosen={marked.includes(id)} onChoose={() => onChoose(id)}>
            <circle r={RADIUS} />
            <text class="halo" y={RADIUS + 15}>
              {cut(names[id].split(":").at(-1) ?? "", 20)}
            </text>
          </Vertex>
        ))}
      </Drawing>
      <Hint>An arrow goes from the credited account to the debited one, and is wider for more money. Choose an account or a finding.</Hint>
    </Card>
  );
}

function Account({ id, name }: { id: number; name: string }): VNode {
  const { data, error } = useLoad(
    `/v1/sets/accnet.account/actors/${id}/ask/StatementAsked`,
    (url) => call<{ fields: Statement }>(url, "{}"),
    POLL_MS,
  );
  const it = data?.fields;
  return (
    <Card title={name} tools={!!it?.excess_digit && <Badge tone="bad">fails Benford’s test on digit {it.excess_digit}</Badge>}>
      <Problem error={error} />
      {it && (
        <Fields
          of={{
            debits: money(Number(it.debits)),
            credits: money(Number(it.credits)),
            balance: money(Number(it.debits) - Number(it.credits)),
            postings: whole(it.postings),
          }}
        />
      )}
    </Card>
  );
}

function Entries({ entries, names }: { entries: Entry[]; names: string[] }): VNode {
  const rows = entries.flatMap((entry) => entry.postings.map((posting) => ({ ...entry, ...posting })));
  const columns: Column<(typeof rows)[number]>[] = [
    { title: "Entry", value: (it) => it.name },
    { title: "Date", value: (it) => it.date },
    { title: "Account", value: (it) => names[it.account] },
    figure("Debit", (it) => (it.cents >= 0 ? Number(it.cents) : null), money),
    figure("Credit", (it) => (it.cents < 0 ? -Number(it.cents) : null), money),
  ];
  return (
    <Card title="Entries">
      <Table name="postings" columns={columns} rows={rows} pageRows={8} />
    </Card>
  );
}

export function NetworkPage(): VNode {
  const ledger = useGet<{ accounts: string[]; flows: number }>("/console/data/ledger");
  const { data: pairs, error } = useLoad("pairs", readPairs, POLL_MS);
  const { findings = [], isComplete = true } = useLoad("findings", readFindings, 2 * POLL_MS).data ?? {};
  const [chosen, setChosen] = useState<Evidence | number | null>(null);
  const finding = typeof chosen === "number" ? null : chosen;
  const urls = finding?.items
    .slice(0, ENTRIES_MAX)
    .map((item) => `/console/data/${finding.test === "Cycle" ? "flows" : "entries"}/${item}`);
  const entries = useLoad(urls?.join() ?? null, (urls) => Promise.all(urls.split(",").map((url) => call<Entry>(url))));
  if (!ledger.data || !pairs?.length)
    return (
      <>
        <Problem error={ledger.error ?? error} />
        <Hint>Waiting for the first entries…</Hint>
      </>
    );
  const names = ledger.data.accounts;
  const marked = typeof chosen === "number" ? [chosen] : (entries.data ?? []).flatMap((entry) => entry.postings.map((it) => it.account));
  const columns: Column<Evidence>[] = [
    {
      title: "Test",
      value: (it) => it.test,
      show: (it) => (
        <button class="link" onClick={() => setChosen(it)}>
          {it.test}
        </button>
      ),
    },
    figure("Entries", (it) => it.items.length),
    figure("Amount", (it) => Number(it.cents), money),
  ];
  const flows = pairs.reduce((sum, pair) => sum + pair.flows, 0);
  return (
    <>
      <Stats
        of={{
          Flows: whole(flows),
          "In the ledger": whole(ledger.data.flows),
          Accounts: whole(names.length),
          Findings: whole(findings.length) + (isComplete ? "" : "+"),
        }}
      />
      <Problem error={error ?? entries.error} />
      <div class="columns wide-left">
        <Network names={names} pairs={pairs} marked={marked} onChoose={(id) => setChosen(id === chosen ? null : id)} />
        <div class="stack">
          <Card title="Findings">
            <Table
              name="findings"
              columns={columns}
              rows={findings}
              pageRows={8}
              idOf={(it) => `${it.test} ${it.subject}`}
              isChosen={(it) => it.test === finding?.test && it.subject === finding.subject}
            />
          </Card>
          {typeof chosen === "number" && <Account id={chosen} name={names[chosen]} />}
          {entries.data && <Entries entries={entries.data} names={names} />}
        </div>
      </div>
    </>
  );
}
