// A set's latest traces, and one of them as a timeline.

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { call, type Json, path } from "../api";
import { clock, cut, jsonText, seconds, whole } from "../format";
import { POLL_MS, useGet, useLoad } from "../hooks";
import { Badge, Card, Fields, Hint, Problem } from "../ui/parts";
import { type Column, Table } from "../ui/table";

interface Sent {
  how: string;
  message: string;
  fields: Json;
  topic?: string;
  to?: { set: string | null; key: Json };
}

interface Span {
  id: string;
  depth?: number;
  trace?: string;
  set: string;
  key: Json;
  message: string;
  fields: Json;
  hlc_text: string;
  start_unix_us: number;
  duration_ns: number;
  node: string;
  device: number;
  worker: number;
  gpu: boolean;
  error?: string;
  sends: Sent[];
}

interface Trace {
  complete: boolean;
  spans: Span[];
  gaps: string[];
}

const LISTED = 50;
/** Deeper spans are indented no further. */
const INDENT_MAX = 12;
/** A trace that is not complete is read again so often, and for so long. */
const [GROW_MS, GROWS_FOR_MS] = [500, 10_000];

/** The id of a new trace, and the W3C header that begins it. */
export function beginTrace(): [string, Record<string, string>] {
  const digits = Array.from(crypto.getRandomValues(new Uint8Array(24)), (byte) => byte.toString(16).padStart(2, "0")).join("");
  return [digits.slice(0, 32), { traceparent: `00-${digits.slice(0, 32)}-${digits.slice(32)}-01` }];
}

const actorOf = ({ set, key }: { set: string | null; key: Json }): string =>
  `${set ?? "(unknown set)"}/${typeof key === "string" ? key : jsonText(key)}`;
const placeOf = (span: Span): string => `${span.node}/${span.device}/${span.worker} ${span.gpu ? "GPU" : "CPU"}`;

function Gaps({ of }: { of?: string[] }): VNode {
  return (
    <>
      {of?.map((gap) => (
        <p key={gap} class="notice warn">
          Gap: {gap}
        </p>
      ))}
    </>
  );
}

function Details({ span }: { span: Span }): VNode {
  const target = ({ topic, to, how }: Sent): string => topic ?? (how === "broadcast" ? to?.set : to && actorOf(to)) ?? "the client";
  return (
    <>
      <h3>
        {actorOf(span)} {span.message}
      </h3>
      <Hint>
        HLC {span.hlc_text}, on {placeOf(span)}
      </Hint>
      {span.error && <p class="notice bad">{span.error}</p>}
      <Fields of={span.fields} />
      {span.sends.map((sent, at) => (
        <Hint key={at}>
          {sent.how} to {target(sent)}: {sent.message} <code>{cut(jsonText(sent.fields), 200)}</code>
        </Hint>
      ))}
    </>
  );
}

/** Give each trace a `key` of its own. */
export function Timeline({ id }: { id: string }): VNode {
  const [[turn, mayGrow], setTurn] = useState([0, true]);
  const [chosen, choose] = useState<string>();
  const [trace, setTrace] = useState<Trace>();
  const isGrowing = mayGrow && !trace?.complete;
  // A new trace may not have reached its node yet.
  const { error } = useLoad(
    `${turn}`,
    () =>
      call<Trace>(path`/v1/traces/${id}`).then(setTrace, (error: { code?: string }) => {
        if (error.code !== "not_found") throw error;
      }),
    isGrowing ? GROW_MS : undefined,
  );
  useEffect(() => {
    const timer = setTimeout(() => setTurn([turn, false]), GROWS_FOR_MS);
    return () => clearTimeout(timer);
  }, [turn]);

  const spans = trace?.spans ?? [];
  const beganUs = spans.reduce((least, it) => Math.min(least, it.start_unix_us), Infinity);
  const startNs = (span: Span): number => 1000 * (span.start_unix_us - beganUs);
  const totalNs = spans.reduce((most, it) => Math.max(most, startNs(it) + it.duration_ns), 1);
  const shown = spans.find((it) => it.id === chosen) ?? spans.at(0);
  const name = (span: Span): VNode => (
    <button class="link" style={{ marginLeft: `${Math.min(span.depth ?? 0, INDENT_MAX)}em` }} onClick={() => choose(span.id)}>
      {cut(actorOf(span), 60)} {span.message} {span.error && <Badge tone="bad">failed</Badge>}
    </button>
  );
  const bar = (span: Span): VNode => (
    <span class="lane">
      <i
        class={span.error ? "bad" : ""}
        style={{ left: `${(100 * startNs(span)) / totalNs}%`, width: `${(100 * span.duration_ns) / totalNs}%` }}
      />
    </span>
  );
  const columns: Column<Span>[] = [
    { title: "Actor and message", value: (it) => `${actorOf(it)} ${it.message}`, show: name },
    { title: "Worker", value: placeOf },
    { title: "Start", value: startNs, show: (it) => seconds(startNs(it) / 1e9), isFigure: true },
    { title: "Took", value: (it) => it.duration_ns, show: (it) => seconds(it.duration_ns / 1e9), isFigure: true },
    { title: `0 to ${seconds(totalNs / 1e9)}`, value: startNs, show: bar, isFigure: true },
  ];
  const tools = (
    <>
      {trace && (
        <Badge tone={trace.complete ? "good" : "warn"}>{`spans: ${whole(spans.length)}${trace.complete ? "" : ", incomplete"}`}</Badge>
      )}
      <code>{id}</code>
      <button onClick={() => setTurn([turn + 1, false])}>Read again</button>
    </>
  );
  const empty = mayGrow ? "Waiting for its first span." : "No node has this trace any more.";
  return (
    <Card title="Timeline" tools={tools}>
      <Problem error={error} />
      <Table name="spans" columns={columns} rows={spans} pageRows={20} empty={empty} isChosen={(it) => it === shown} idOf={(it) => it.id} />
      <Gaps of={trace?.gaps} />
      {shown && <Details span={shown} />}
    </Card>
  );
}

export function Traces({ set, chosen, onChoose }: { set: string; chosen?: string; onChoose: (id: string) => void }): VNode {
  const [isOn, setOn] = useState(false);
  const { data, error } = useGet<{ traces: Span[]; gaps: string[] }>(isOn ? path`/v1/sets/${set}/traces?limit=${LISTED}` : null, POLL_MS);
  const show = ({ trace = "" }: Span): VNode => (
    <button class="link" onClick={() => onChoose(trace)}>
      <code>{trace}</code>
    </button>
  );
  const columns: Column<Span>[] = [
    { title: "Trace", value: (it) => it.trace, show },
    { title: "Time", value: (it) => it.start_unix_us, show: (it) => clock(it.start_unix_us / 1000) },
    { title: "Actor", value: actorOf },
    { title: "Message", value: (it) => it.message },
  ];
  const empty = data ? "No message to this set was traced lately." : `Lists the last ${LISTED} traces that begin in this set.`;
  return (
    <Card title="Traces" tools={<button onClick={() => setOn(!isOn)}>{isOn ? "Stop listing" : "List"}</button>}>
      <Problem error={error} />
      <Table
        name="traces"
        columns={columns}
        rows={data?.traces ?? []}
        pageRows={8}
        empty={empty}
        isChosen={(it) => it.trace === chosen}
        idOf={(it) => it.id}
      />
      <Gaps of={data?.gaps} />
    </Card>
  );
}
