// Figures as text. A figure that is not known is a dash.

import type { Json } from "./api";

type Figure = number | null | undefined;

const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const WHOLE = new Intl.NumberFormat("en");
const MONEY = new Intl.NumberFormat("en", { minimumFractionDigits: 2, maximumFractionDigits: 2 });

function known(format: (value: number) => string): (value: Figure) => string {
  return (value) => (value == null ? "–" : format(value));
}

function scaled(units: [string, number][]): (value: Figure) => string {
  return known((value) => {
    const [unit, size] = units.findLast(([, size]) => value >= size) ?? units[0];
    return value === 0 ? "0" : `${Number((value / size).toPrecision(value / size < 999 ? 3 : 4))} ${unit}`;
  });
}

export const compact = known((value) => COMPACT.format(value).replace("K", "k").replace("B", "G"));
export const whole = known((value) => WHOLE.format(value));
export const money = known((cents) => MONEY.format(cents / 100));
export const percent = known((ratio) => `${Math.round(100 * ratio)}%`);
export const bytes = scaled(["B", "KiB", "MiB", "GiB", "TiB"].map((unit, power) => [unit, 1024 ** power]));
// prettier-ignore
export const seconds = scaled([["µs", 1e-6], ["ms", 1e-3], ["s", 1], ["min", 60], ["h", 3600], ["d", 86_400]]);
export const clock = (unixMs: number): string => new Date(unixMs).toLocaleTimeString("en-GB");
export const utc = (unixMs: number): string => new Date(unixMs).toISOString().slice(0, 16).replace("T", " ");

export function jsonText(value: Json): string {
  if (Array.isArray(value)) return `[${value.map(jsonText).join(", ")}]`;
  if (typeof value === "bigint") return String(value);
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  const fields = Object.entries(value).map(([name, field]) => `${JSON.stringify(name)}: ${jsonText(field)}`);
  return `{${fields.join(", ")}}`;
}

export function cut(text: string, lengthMax: number): string {
  return text.length > lengthMax ? `${text.slice(0, lengthMax - 1)}…` : text;
}
