// Calls to the gateway, with the caller's token.

/** Integers beyond 2^53 are `bigint`. */
export type Json = null | boolean | number | bigint | string | Json[] | { [name: string]: Json };

export interface Actor<Fields = Json> {
  key: number | bigint | string;
  key_hex: string;
  unix_ms: number;
  fields: Fields;
  failure?: string | null;
}

export interface Listing<Fields> {
  actors: Actor<Fields>[];
  complete: boolean;
}

export class ApiError extends Error {
  constructor(
    readonly code: string,
    message: string,
    readonly executed = "unknown",
  ) {
    super(message);
  }

  /** Trying again would change nothing, and the audit log would record every try. */
  get isRefusal(): boolean {
    return this.code === "unauthenticated" || this.code === "forbidden";
  }
}

/** Longer than the gateway's default timeout, so that its error, which names the cause, comes first. */
const TIMEOUT_MS = 15_000;
const TOKEN = "ringfleet token";

export const token = {
  read: (): string | null => sessionStorage.getItem(TOKEN),
  keep: (text: string): void => sessionStorage.setItem(TOKEN, text),
  forget: (): void => sessionStorage.removeItem(TOKEN),
};

/** A path whose inserted parts stay one segment each. */
export function path(parts: TemplateStringsArray, ...values: (string | number | bigint)[]): string {
  return parts.reduce((text, part, at) => text + encodeURIComponent(String(values[at - 1])) + part);
}

export function parse<T>(text: string): T {
  const exact = (_: string, value: unknown, context?: { source?: string }): unknown =>
    typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source ?? "")
      ? BigInt(context?.source ?? 0)
      : value;
  // A reviver is slow, and most documents have no long integer.
  return (/[:,[]-?\d{16}/.test(text) ? JSON.parse(text, exact) : JSON.parse(text)) as T;
}

export async function request(
  url: string,
  body?: string,
  accept = "application/json",
  signal = AbortSignal.timeout(TIMEOUT_MS),
  more: Record<string, string> = {},
): Promise<Response> {
  const headers: Record<string, string> = { accept, "content-type": "application/json", ...more };
  if (token.read()) headers.authorization = `Bearer ${token.read()}`;
  const method = body === undefined ? "GET" : "POST";
  const response = await fetch(url, { method, headers, body, signal }).catch(() => {
    throw new ApiError("unreachable", "the gateway does not answer");
  });
  if (response.ok) return response;
  const refusal = (await response.json().catch(() => null)) as { error?: ApiError } | null;
  const { code = "unreachable", message = `the gateway has answered ${response.status}`, executed } = refusal?.error ?? {};
  throw new ApiError(code, message, executed);
}

/** A GET, or with a body a POST. */
export async function call<T>(url: string, body?: string, headers?: Record<string, string>): Promise<T> {
  return parse<T>(await (await request(url, body, undefined, undefined, headers)).text());
}

export function states<Fields>(set: string, limit = 10_000): Promise<Listing<Fields>> {
  return call(path`/v1/sets/${set}/actors?limit=${limit}`);
}

/** A struct within a state, whose fields the gateway names `outer.inner`. */
export function struct<T>(fields: object, name: string): T {
  const inner = Object.entries(fields).filter(([path]) => path.startsWith(`${name}.`));
  return Object.fromEntries(inner.map(([path, value]) => [path.slice(name.length + 1), value])) as T;
}

export function asError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError("failed", String(error));
}
