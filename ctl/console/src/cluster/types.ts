// The documents of /console/cluster. ctl/commands/src/survey writes them.

import type { Json } from "../api";

export interface Row {
  name: string;
  shards: number;
  shards_migrating: number;
  actors: number | null;
  messages_per_second: number | null;
  client_messages_per_second: number | null;
  dead_letters_per_second: number | null;
  queued_messages: number | null;
  queue_memory_ratio: number | null;
  queue_delay_p99_seconds: number | null;
  ask_p99_seconds: number | null;
  busy_ratio: number | null;
  skew: number | null;
}

export interface Place {
  node: string;
  device: number | null;
}

export interface Migration {
  id: number;
  shard: { set: string; index: number; from: Place; to: Place; cause: string };
  phase: string;
  finished: boolean;
  error: string | null;
  stats: { bytes: number; actors: number; pause_us: number };
}

interface SafeGpu {
  name: string;
  uuid: string;
  cause: string;
  why: string;
}

export interface Member {
  name: string;
  state: string;
  address: string;
  devices: { index: number; kind: string; workers: number; lost: boolean; safe_mode: SafeGpu[] }[];
}

export interface Checkpoint {
  checkpoint: { id: number; time_ms: number };
  actors: number;
  bytes: number;
  written_bytes: number;
}

export interface Group {
  name: string;
  sets: string[];
  interval_ms: number;
  serving: boolean;
  checkpoints: Checkpoint[];
  recovery: { cause: string; finished_ms: number | null; replayed: number } | null;
  problems: string[];
}

export interface HotKey {
  set: string;
  key: number | bigint | string;
  node: string;
  messages_per_second: number;
}

export interface Overview {
  unix_ms: number;
  healthy: boolean;
  problems: string[];
  warnings: string[];
  scrape_errors: string[];
  cluster: Row;
  nodes: Row[];
  devices: Row[];
  sets: Row[];
  members: Member[];
  specs: { name: string; type: string; durability: string }[];
  coordinators: { name: string; addr: string; leader: boolean; voter: boolean; unreachable?: boolean }[];
  migrations: Migration[];
  hot_keys: HotKey[];
  groups: Group[];
  shards_version: string;
}

export interface Placement {
  devices: string[];
  /** By shard: a place in `devices`, or -1. */
  sets: Record<string, number[]>;
}

export interface DeadLetters {
  set: string;
  reason: string;
  count: number;
  samples: {
    time: string;
    node: string;
    key: number | bigint | string;
    message: string;
    fields: Json;
    /** Only if the actor has failed. */
    fault?: string;
    location?: string | null;
  }[];
}

/** A set with failed actors, or whose scan did not finish. */
export interface Failures {
  set: string;
  count: number;
  actors: { key: number | bigint | string; unix_ms: number; fault: string; location: string | null }[];
  error: string | null;
}

export interface SharedTable {
  name: string;
  schema: string | null;
  state: string;
  sets: string[];
  is_model: boolean;
  is_settled: boolean;
  problems: string[];
  versions: { version: number; states: string[]; rows: number | null; bytes: number; time_ms: number; digest: string; note: string }[];
}

export interface UploadedType {
  name: string;
  tenant: string | null;
  version: number;
  versions: { version: number; digest: string; bytes: number; note: string; time_ms: number }[];
  sets: string[];
  switch: { version: number; waiting_for: string[] } | null;
  problems: string[];
}

export interface Connector {
  name: string;
  route: string;
  state: string;
  reason: string | null;
  lag: number | null;
  delivered: number;
  dead_letters: number;
  watermark_ms: number | bigint | null;
  watermark_lag_ms: number | bigint | null;
  late: number;
  age_ms: number;
  /** The rows of a source that were not handled, by cause. */
  counts?: Record<"diverted" | "dropped", Record<string, number | undefined>>;
  /** Of a sink that delivers at least once. */
  live?: { is_live: boolean; sent_live: number; sent_durable: number; undone: number };
}
