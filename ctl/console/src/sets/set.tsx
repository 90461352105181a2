// One set: look an actor up, send it a message, and follow what the set publishes.

import type { VNode } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type Actor, type ApiError, asError, call, type Json, type Listing, path, states } from "../api";
import { SetLink } from "../cluster/columns";
import { FailedActors } from "../cluster/failures";
import type { Failures, Row } from "../cluster/types";
import { clock, compact, cut, jsonText, seconds, whole } from "../format";
import { POLL_MS, useGet, useLoad } from "../hooks";
import { type Published, useTopic } from "../topic";
import { encode, Inputs, type Texts } from "../ui/form";
import { Badge, Card, Choice, Fields, Hint, Problem, Stats } from "../ui/parts";
import { type Column, Table } from "../ui/table";
import { catalogue, type SetType } from "./catalogue";
import { beginTrace, Timeline, Traces } from "./traces";

const MESSAGES_KEPT = 500;
const SAMPLE = 100;

function actorColumns(set: string): Column<Actor>[] {
  return [
    {
      title: "Key",
      value: (it) => String(it.key),
      show: (it) => (
        <>
          <SetLink set={set} actor={String(it.key)} /> {it.failure && <Badge tone="warn">failed</Badge>}
        </>
      ),
    },
    { title: "Time", value: (it) => it.unix_ms, show: (it) => clock(it.unix_ms) },
    { title: "Fields", value: (it) => jsonText(it.fields), show: (it) => <code>{cut(jsonText(it.fields), 200)}</code> },
  ];
}

function Lookup({ set, actor }: { set: string; actor: string }): VNode {
  const [typed, setTyped] = useState(actor);
  useEffect(() => setTyped(actor), [actor]);
  const { data, error } = useGet<Actor>(actor ? path`/v1/sets/${set}/actors/-?key=${actor}` : null, POLL_MS);
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    location.hash = path`#/sets/${set}/${typed}`;
  };
  return (
    <Card title="Actor">
      <form class="row" onSubmit={onSubmit}>
        <label class="inline grow">
          Key
          <input value={typed} required spellcheck={false} onInput={(event) => setTyped(event.currentTarget.value)} />
        </label>
        <button class="primary">Look up</button>
      </form>
      {!actor && <Hint>Looking an actor up does not activate it.</Hint>}
      {error?.code === "not_active" ? (
        <Hint>This actor is not active. Its first message will activate it.</Hint>
      ) : (
        <Problem error={error} />
      )}
      {data && error?.code !== "not_active" && (
        <>
          <Hint>
            {data.key_hex}, last ran at {clock(data.unix_ms)}
          </Hint>
          {data.failure && <p class="notice bad">Failed: {data.failure}</p>}
          <Fields of={data.fields} />
        </>
      )}
    </Card>
  );
}

function Send({ type, actor, onTrace }: { type: SetType; actor: string; onTrace: (id: string) => void }): VNode {
  const [isTraced, setTraced] = useState(false);
  const [message, setMessage] = useState(Object.keys(type.messages)[0]);
  const [texts, setTexts] = useState<Texts>({});
  const [outcome, setOutcome] = useState<{ isWaiting?: boolean; reply?: { message?: string; fields?: Json }; error?: ApiError }>({});
  const schema = type.messages[message] ?? {};
  const send = async (event: Event): Promise<void> => {
    event.preventDefault();
    if (outcome.isWaiting) return;
    setOutcome({ isWaiting: true });
    const [trace, headers] = isTraced ? beginTrace() : [];
    try {
      setOutcome({ reply: await call(path`/v1/sets/${type.name}/actors/-/ask/${message}?key=${actor}`, encode(schema, texts), headers) });
      if (trace) onTrace(trace);
    } catch (thrown) {
      const error = asError(thrown);
      if (trace && error.executed !== "no") onTrace(trace);
      setOutcome(error.code === "no_reply" ? { reply: {} } : { error });
    }
  };
  const choose = (name: string): void => void [setMessage(name), setTexts({}), setOutcome({})];
  return (
    <Card title="Send a message" tools={<Choice label="Message" options={Object.keys(type.messages)} value={message} onChange={choose} />}>
      <form onSubmit={send}>
        <Inputs schema={schema} texts={texts} onChange={setTexts} />
        <div class="row">
          <button class="primary" disabled={!actor}>
            Send
          </button>
          <span class="hint">{actor ? `to ${actor}` : "Look an actor up first."}</span>
          <label class="inline">
            <input type="checkbox" checked={isTraced} onChange={(event) => setTraced(event.currentTarget.checked)} />
            Trace it
          </label>
        </div>
      </form>
      <Problem error={outcome.error} />
      {outcome.error?.executed === "unknown" && <Hint>The message may have been handled. Look at the actor before you send it again.</Hint>}
      <div role="status">
        {outcome.reply && (
          <p class="notice good">{outcome.reply.message ? `Replied with ${outcome.reply.message}` : "Handled, without a reply"}</p>
        )}
        {outcome.reply?.fields && <Fields of={outcome.reply.fields} />}
      </div>
    </Card>
  );
}

function Follow({ set, topic }: { set: string; topic: string }): VNode {
  const [isOn, setOn] = useState(false);
  const [messages, setMessages] = useState<Published<Json>[]>([]);
  const { isOpen, gaps, error } = useTopic<Json>(isOn ? topic : null, (batch) =>
    setMessages((old) => [...batch.reverse(), ...old].slice(0, MESSAGES_KEPT)),
  );
  const tools = (
    <>
      {gaps > 0 && <Badge tone="warn">gaps: {whole(gaps)}</Badge>}
      {isOn && !error?.isRefusal && <Badge tone={isOpen ? "good" : "warn"}>{isOpen ? "following" : "connecting"}</Badge>}
      <button onClick={() => setOn(!isOn)}>{isOn ? "Stop" : "Follow"}</button>
    </>
  );
  return (
    <Card title={`Topic ${topic}`} tools={tools}>
      <Problem error={error} />
      <Table
        name={`messages of ${topic}`}
        columns={actorColumns(set)}
        rows={messages}
        pageRows={8}
        empty={`While you follow, the last ${MESSAGES_KEPT} messages appear here.`}
      />
    </Card>
  );
}

function Sample({ set }: { set: string }): VNode {
  const [{ data, error }, setLoaded] = useState<{ data?: Listing<Json>; error?: ApiError }>({});
  const read = (): Promise<void> =>
    states<Json>(set, SAMPLE).then(
      (data) => setLoaded({ data }),
      (error) => setLoaded({ error: asError(error) }),
    );
  return (
    <Card title="Active actors" tools={<button onClick={read}>Read up to {SAMPLE}</button>}>
      <Problem error={error} />
      <Table
        name="actors"
        columns={actorColumns(set)}
        rows={data?.actors ?? []}
        pageRows={8}
        empty={data ? "No actor is active." : "Read some to find a key."}
      />
    </Card>
  );
}

interface SetProps {
  name: string;
  actor: string;
  figures?: Row;
  failures?: Failures[];
  maySend: boolean;
}

export function SetPage({ name, actor, figures, failures, maySend }: SetProps): VNode {
  const { data, error } = useLoad(name, catalogue);
  const type = data?.find((set) => set.name === name);
  const [trace, setTrace] = useState<string>();
  useEffect(() => setTrace(undefined), [name]);
  return (
    <>
      <h2 class="title">{name}</h2>
      {figures && (
        <Stats
          of={{
            "Messages/s": compact(figures.messages_per_second),
            Actors: compact(figures.actors),
            Queued: compact(figures.queued_messages),
            "Ask p99": seconds(figures.ask_p99_seconds),
            Shards: whole(figures.shards),
          }}
        />
      )}
      <FailedActors failures={failures} />
      <Problem error={error} />
      {data && !type && <p class="notice bad">There is no such set, or no live node has its actor type.</p>}
      {!maySend && <p class="notice">Your role may not read actors or send messages.</p>}
      {type && maySend && (
        <>
          <div class="columns">
            <Lookup set={name} actor={actor} />
            <Send type={type} actor={actor} onTrace={setTrace} />
          </div>
          {trace && <Timeline key={trace} id={trace} />}
          <Traces set={name} chosen={trace} onChoose={setTrace} />
          {type.topics.map((topic) => (
            <Follow key={topic} set={name} topic={topic} />
          ))}
          <Sample set={name} />
        </>
      )}
    </>
  );
}
