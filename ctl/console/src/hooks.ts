// Data that keeps itself current: polls, and what the browser says of the page.

import { useEffect, useState } from "preact/hooks";
import { type ApiError, asError, call } from "./api";

export const POLL_MS = 2000;

export interface Loaded<T> {
  /** The last success, which a later error leaves in place. */
  data?: T;
  error?: ApiError;
}

/** Loads again when `key` changes, after an error other than a refusal, and every `everyMs` if given. A hidden tab asks for nothing. */
export function useLoad<T>(key: string | null, load: (key: string) => Promise<T>, everyMs?: number): Loaded<T> {
  const [state, setState] = useState<Loaded<T> & { key?: string }>({});
  useEffect(() => {
    if (key === null) return;
    let [isCurrent, timer] = [true, 0];
    const turn = async (): Promise<void> => {
      if (!document.hidden) {
        try {
          const data = await load(key);
          if (isCurrent) setState({ key, data });
          if (everyMs === undefined) return;
        } catch (thrown) {
          const error = asError(thrown);
          if (isCurrent) setState((old) => ({ key, data: old.key === key ? old.data : undefined, error }));
          if (error.isRefusal) return;
        }
      }
      if (isCurrent) timer = window.setTimeout(turn, everyMs ?? POLL_MS);
    };
    void turn();
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [key, everyMs]);
  return state.key === key ? state : {};
}

export function useGet<T>(url: string | null, everyMs?: number): Loaded<T> {
  return useLoad(url, call<T>, everyMs);
}

/** The width of an element, once it is laid out. */
export function useWidth(element: { current: HTMLElement | null }): number {
  const [width, setWidth] = useState(0);
  useEffect(() => {
    const observer = new ResizeObserver(([entry]) => setWidth(Math.floor(entry.contentRect.width)));
    if (element.current) observer.observe(element.current);
    return () => observer.disconnect();
  }, []);
  return width;
}

/** For what is drawn on a canvas, which style sheets do not reach. */
export function useDark(): boolean {
  const [query] = useState(() => matchMedia("(prefers-color-scheme: dark)"));
  const [isDark, setDark] = useState(query.matches);
  useEffect(() => {
    query.onchange = () => setDark(query.matches);
    return () => void (query.onchange = null);
  }, []);
  return isDark;
}
