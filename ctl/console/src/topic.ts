// Follows a topic. `EventSource` cannot send a token, and the gateway has no tickets for OIDC, so this reads the events with `fetch`.

import { createParser, type EventSourceMessage } from "eventsource-parser";
import { useEffect, useRef, useState } from "preact/hooks";
import { type Actor, ApiError, asError, parse, path, request } from "./api";
import { POLL_MS } from "./hooks";

export interface Published<Fields> extends Actor<Fields> {
  message: string;
}

export interface Following {
  isOpen: boolean;
  /** How often messages may have been missed. */
  gaps: number;
  error?: ApiError;
}

/** Messages are handed over this often, so that a busy topic does not draw the page for each. */
const BATCH_MS = 250;
/** A batch beyond this keeps only its newest half, which counts as a gap. */
const BATCH_MAX = 2000;
/** The gateway writes at least every 15 s. A stream that is silent for this long has lost its connection. */
const SILENCE_MS = 40_000;

/** Reads a topic until its stream ends, and throws why. */
async function read(topic: string, stop: AbortSignal, onOpen: () => void, onEvent: (event: EventSourceMessage) => void): Promise<never> {
  const ended = new AbortController();
  const watch = (): number => window.setTimeout(() => ended.abort(), SILENCE_MS);
  let timer = watch();
  try {
    const { body } = await request(path`/v1/topics/${topic}`, undefined, "text/event-stream", AbortSignal.any([stop, ended.signal]));
    onOpen();
    const [reader, parser] = [body?.pipeThrough(new TextDecoderStream()).getReader(), createParser({ onEvent })];
    for (;;) {
      const text = (await reader?.read().catch(() => undefined))?.value;
      if (text === undefined) throw new ApiError("unreachable", "the gateway has ended the stream");
      clearTimeout(timer);
      timer = watch();
      parser.feed(text);
    }
  } finally {
    clearTimeout(timer);
    ended.abort();
  }
}

/** Follows a topic until it changes or is null, and subscribes again whenever the stream ends, unless the caller is refused. */
export function useTopic<Fields>(topic: string | null, receive: (messages: Published<Fields>[]) => void): Following {
  const [following, setFollowing] = useState<Following>({ isOpen: false, gaps: 0 });
  const receiver = useRef(receive);
  receiver.current = receive;
  useEffect(() => {
    let [wasOpen, gaps, timer] = [false, 0, 0];
    const [batch, left] = [[] as string[], new AbortController()];
    const report = (isOpen: boolean, error?: ApiError): void => void (left.signal.aborted || setFollowing({ isOpen, gaps, error }));
    report(false);
    if (topic === null) return;
    const onOpen = (): void => {
      gaps += Number(wasOpen);
      wasOpen = true;
      report(true);
    };
    const onEvent = ({ event, data }: EventSourceMessage): void => {
      if (event === "error") {
        const { code, message } = parse<{ error: ApiError }>(data).error;
        throw new ApiError(code, message);
      }
      if (event !== "gap") {
        if (batch.push(data) <= BATCH_MAX) return;
        batch.splice(0, BATCH_MAX / 2);
      }
      gaps += 1;
      report(true);
    };
    const follow = async (): Promise<void> => {
      const error = await read(topic, left.signal, onOpen, onEvent).catch(asError);
      report(false, error);
      if (!left.signal.aborted && !error.isRefusal) timer = window.setTimeout(follow, POLL_MS);
    };
    void follow();
    const flush = setInterval(() => batch.length && receiver.current(batch.splice(0).map(parse<Published<Fields>>)), BATCH_MS);
    return () => {
      left.abort();
      clearTimeout(timer);
      clearInterval(flush);
    };
  }, [topic]);
  return following;
}
