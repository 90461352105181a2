// The columns that nodes, devices and sets share.

import type { VNode } from "preact";
import { path } from "../api";
import { compact, percent, seconds } from "../format";
import { type Column, figure } from "../ui/table";
import type { Row } from "./types";

export function SetLink({ set, actor }: { set: string; actor?: string }): VNode {
  return <a href={actor === undefined ? path`#/sets/${set}` : path`#/sets/${set}/${actor}`}>{actor ?? set}</a>;
}

type Figures = Partial<Row>;

export const LOAD: Column<Figures>[] = [
  figure("Shards", (row) => row.shards),
  figure("Actors", (row) => row.actors, compact),
  figure("Messages/s", (row) => row.messages_per_second, compact),
  figure("Queued", (row) => row.queued_messages, compact),
];

export const DELAY = figure<Figures>("Delay p99", (row) => row.queue_delay_p99_seconds, seconds);
export const SKEW = figure<Figures>(
  "Skew",
  (row) => row.skew,
  (skew) => skew?.toFixed(1) ?? "–",
);
export const BUSY: Column<Figures> = {
  ...figure("Busy", (row) => row.busy_ratio),
  show: (row) => (
    <span class="gauge">
      <i aria-hidden="true">
        <b style={{ width: `${100 * Math.min(1, row.busy_ratio ?? 0)}%` }} />
      </i>
      {percent(row.busy_ratio)}
    </span>
  ),
};
