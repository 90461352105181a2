// The layout of a worker's shared memory.
#pragma once
#include "team.cuh"
#include "hlc.cuh"
#include "progress.cuh"
#include "wide_layout.cuh"

static constexpr u32 NONE = ~0u;
static constexpr u16 NONE16 = 0xffff;

// A message's place: a slot of an outbound ring (ring << 20 | slot), or of the spill (SPILLED | slot), or NONE.
static constexpr u32 SPILLED = 1u << 31;
static constexpr u32 SLOT_BITS = 20;
static_assert(RINGFLEET_RING_SLOTS_MAX <= 1u << SLOT_BITS && RINGFLEET_WORKERS_MAX < 1u << (30 - SLOT_BITS), "places fit");
static_assert(SLOT_BITS + RING_BITS < 32, "a ring's number leaves SPILLED clear");

// In `record`: from here on it is not a record but why there is none.
static constexpr u32 NO_RECORD = 0xffffff00u;
static constexpr u32 IS_CONTROL = NO_RECORD + 0xff; // a marker, not a message
static constexpr u32 IS_PART = NO_RECORD + 0xfe;    // a later slot of a long message
static constexpr u32 IS_WAITING = NO_RECORD + 0xfd; // for a place in its shard's table: it stays in its ring

static constexpr u32 SCAN_WARPS = (RINGS_CAP + 31) / 32; // warps that look at inbound rings, a lane per ring
#if RF_COMBINE_SLOTS
static constexpr u32 COMBINE_SLOTS = RF_COMBINE_SLOTS; // entries of the table of combine.cuh, a power of two
#endif
static constexpr u32 COUNTERS = sizeof(WorkerCounters) / 8;

// What a worker knows by heart of the tables in device memory; read again when their version changes, between two batches, so
// that a batch sees one state of them.
static constexpr u32 SETS_KNOWN = 64;     // open addressing by id: the worker's own sets, then others up to RF_WORKER_SETS_MAX
static_assert(RF_WORKER_SETS_MAX < SETS_KNOWN, "probing ends at an empty place");
static constexpr u32 ROUTES_KNOWN = 4096; // larger tables are read from memory
static constexpr u32 SHARDS_KNOWN = 256;  // of this worker, open addressing; the host assigns at most RF_SHARDS_MAX to a worker
static_assert(RF_SHARDS_MAX < SHARDS_KNOWN, "probing ends at an empty place");

// In `bucket`, beside the bucket's number, when a message has been ranked.
static constexpr u32 BUCKET_MASK = 0x1fff;
static constexpr u32 ASIDE = 0x2000;     // it is not run, or has been by a warp (hot.cuh)
static constexpr u32 FIRST_OF_MANY = 0x4000;
static constexpr u32 NOT_FIRST = 0x8000; // of its bucket
static_assert(BUCKETS - 1 <= BUCKET_MASK, "bucket numbers and flags share 16 bits");
static constexpr u32 MANY = 8; // messages of one bucket, all of one actor most likely

// In `KnownShard::growth`: what the host had said when the tables were read (growth.cuh).
static constexpr u32 MAY_GROW = 1, OFFERED = 2;

// In `Shared::hands_back`.
static constexpr u32 SKIPS_INGRESS = 1, RETURNS_RINGS = 2;

struct KnownShard {
    u32 index; // into routes and shards; NONE: empty
    u32 base, capacity;
    u16 record_units;
    uint8_t closed; // the gate: messages of clients are refused
    uint8_t growth;
    u32 fresh;        // units to be emptied before the first message
    u32 opened;       // 1 + index of the last gate marker in this batch, or 0
    u32 full_from;    // index of the first message of this batch that closed the gate, or NONE
    u32 taken_before; // of a table that cannot grow: places that were taken before this batch, or NONE if nobody has looked
};

// Of a round that is timed (timing.cuh).
struct Laps {
    u64 began_ns; // the one under way
    u32 ns[8];
    u32 times_handlers;
};

struct Shared {
    uint4 stage[BATCH * 4];   // the batch, 16-byte chunks swizzled (chunk_at); later, in the same places, what is sent
#if RF_COMBINE_SLOTS
    Envelope combined[COMBINE_SLOTS];  // what has merged so far (combine.cuh)
    u32 combine_state[COMBINE_SLOTS];  // the target's mark, and a phase
    u32 combine_place[COMBINE_SLOTS];  // of an open entry
    u32 combine_barred[COMBINE_SLOTS]; // a Bloom filter of senders and entries
    u32 combine_used;                  // this batch has claimed an entry or barred a sender
#endif
    u32 bucket_head[BUCKETS]; // grouping: last message of a bucket
    u32 record[BATCH];        // of the target actor, in units; when handled, the place of the first message that it sent
    u16 next[BATCH];          // chain within a bucket
    u16 bucket[BATCH];        // with flags; NONE16: not for an actor
    u16 later[BATCH];         // messages that are the second of their bucket
    u16 after[BATCH];         // the next of the same bucket, in order
    SetEntry sets[SETS_KNOWN];
    u32 set_known[SETS_KNOWN]; // ids; 0: empty
    u32 set_place[SETS_KNOWN];   // index in the host's table of sets
    u32 set_handled[SETS_KNOWN]; // in this round
    u32 set_cost[SETS_KNOWN];    // slots that one message to the set may send (frame.cuh)
    u16 set_traced[SETS_KNOWN];  // the trace flag of an envelope's bits, if a probe is on for the set (spans.cuh)
#if RF_TABLES
    u16 set_table_list[SETS_KNOWN]; // which list of shared tables its handlers see
#endif
    KnownShard shards[SHARDS_KNOWN];
    u16 routes[ROUTES_KNOWN];
    u32 in_head[RINGS_CAP];     // consumed
    u32 in_take[RINGS_CAP];     // of this batch
    u32 in_from[RINGS_CAP];     // where they lie in the batch
    u32 in_published[RINGS_CAP];
    u32 out_tail[RINGS_CAP + 1]; // virtual
    u32 out_head[RINGS_CAP + 1]; // as polled
    u32 out_published[RINGS_CAP];
    u32 out_waiting[RINGS_CAP + 1]; // in the spill
    u32 out_linked[RINGS_CAP + 1];  // of these, in pages
    u32 out_overflow[RINGS_CAP + 1]; // in the overflow queue, before those in the spill
    u64 out_base[RINGS_CAP];   // slots of the ring
    u64 counters[COUNTERS];
    u32 counts[COUNTERS]; // since they were last added up
    u64 now_hlc, limit_hlc, lease_ns, wall_offset_ns, now_ns, round_began_ns, roomy_ns, ingress_told;
    u64 ingress_noted; // may be told when the egress ring is published up to noted_tail; 0: nothing waits for that
    u64 ended_ns;
    u64 timers_next_ms; // when the first timer is due, or before
    u64 timers_set;     // base of the numbers of new timers
    u64 chores_ns, expiry_ns;  // when the block has something to do between batches (chores.cuh); when it looks for idle actors
    u64 pass_ms, last_pass_ms; // when this search for idle actors began, and the one before it
    u64 skip_until;            // the ingress is dropped up to this position (hand_back.cuh)
    u64 offer;                 // the table that a shard is moving into (growth.cuh)
    u32 ready[SCAN_WARPS];
    u32 batch, later_count, spill_live, spill_fresh, spill_free, spill_free_pages, spill_ready, tables_version, tables_wanted, stop;
    u32 handled, sent, to_rings, egress_used, may_publish, gates, crowded, left_dirty, rounds;
    u32 taken_in; // of the ingress, in this round
    u32 held_to;    // where messages for held shards go: HELD, or EGRESS when the holds of this table are over
    u32 spill_link; // somewhere more has room than is in pages (spill.cuh)
    u32 hot, hot_next; // buckets with many messages: in the last batch, if any this one is ranked first; in this one
    u32 hot_buckets;   // those that a warp handles each: a message of each lies at the end of `later`, from there down
    u32 timers_used, timers_high, timer_pages;
    u32 timers_take;                 // slots at the front of the batch that no ring brought: timers, or copies of a broadcast
    u32 timers_fit;                  // every timer that this batch can set is within the limit
    u32 timers_extra, timers_paused; // from the host's budget
    u32 overflow_live;               // in all overflow queues
    u32 shed_order;                  // the last that was carried out
    u32 frozen;                      // not 0: it handles nothing (transfer.cuh)
    u32 hands_back;                  // SKIPS_INGRESS and RETURNS_RINGS
    u32 scratch;                     // for steps between batches
    u32 sweep, swept; // the shard that is being swept, by its place in `shards`, or NONE; how many groups of it are done
    u32 expiry_shard, expiry_next;   // the search for idle actors: a place in `shards`, or NONE between two passes; the next record there
    u32 recovering[SETS_KNOWN / 32]; // a bit for each place in `sets`
    u32 markers, markers_of[DEVICES_CAP]; // route markers sent less those received, signed: in all, and by device of a group
    u32 noted_tail, flush_tail; // of the egress
    u32 out_exported, sorts_egress; // the end of the egress that is in host memory; whether the host takes bundles (pack.cuh)
    u32 flush_due; // the version of the routes of which every marker is there, until that is told; 0: none
    u32 cost, cost_most, is_broken; // of this batch; of any one message; the batch has slots that form no message (frame.cuh)
    u32 parked[SCAN_WARPS];         // a bit for each ring that has a job at its head (jobs.cuh)
    u32 must_cut;                   // this batch has a job, or a message that waits
    u32 job_ring, job_ready;        // the parked ring that is served, or NONE; the slots that can be read there
    u32 job_shard, job_next;        // of a broadcast: its shard, and the next record; 0 before it has begun, NONE if the shard is gone
#if RF_BULK
    u32 awaiting[SCAN_WARPS];         // a bit for each ring whose first message has to be gathered (bulk_gather.cuh)
    u32 gather_ring, gather_ready;    // the one whose turn it is, or NONE; the slots that can be read there
    u32 gather_slots, gather_copied;  // of its message
    u32 gathered_at, gather_paused;   // its place in this batch, or NONE; a shadow is waiting
#endif
    u16 warp_found[WARPS];
    union {
        u64 phase[8]; // clock ticks, in a build with RF_PROFILE
        Laps laps;
    };
    // Of all sets of the device: the highest id, the longest probe for an id, the most shards, and the end of their routes.
    u32 set_newest, set_probes, shards_most, routes_end;
    u32 sets_cached;
    u32 unsampled; // slots taken since the last key sample (sample.cuh)
    u64 sample_ns; // when the next is due
    u64 span_ring;                          // its address (spans.cuh)
    u32 span_tail, span_head, spans_lost;   // reserved; read by the host, at the last look
    u32 has_probes, keeps_spans, spans_behind; // of any of its own sets; for provenance; and it waits for the host
#if RF_CLUSTER > 1
    uint4 near_bell[5]; // the doorbell for the workers of this cluster (bell_lanes.cuh)
#endif
#if RF_WIDE
    WideShared wide;
#endif
};

static_assert(sizeof(Shared) <= RF_SHARED_BYTES, "Geometry::shared_bytes is an upper bound");

// What a lane counts in registers.
struct Tally {
    u32 handled, sent, to_rings;
};

// Consecutive messages' equal chunks fall into different banks: 8 lanes reading chunk q of 8 messages touch all 32.
RF_FN u32 chunk_at(u32 message, u32 q) { return message * 4 + (q ^ (message >> 1 & 3)); }

RF_FN void stage_load(const Shared &s, u32 message, Envelope &e) {
    uint4 *words = reinterpret_cast<uint4 *>(&e);
#pragma unroll
    for (u32 q = 0; q < 4; q++) words[q] = s.stage[chunk_at(message, q)];
}
RF_FN void stage_store(Shared &s, u32 message, const Envelope &e) {
    const uint4 *words = reinterpret_cast<const uint4 *>(&e);
#pragma unroll
    for (u32 q = 0; q < 4; q++) s.stage[chunk_at(message, q)] = words[q];
}

RF_FN u32 bits_at(const Shared &s, u32 message) { return s.stage[chunk_at(message, 1)].w >> 16; }
RF_FN void set_bits_at(Shared &s, u32 message, u32 bits) {
    u32 &word = s.stage[chunk_at(message, 1)].w;
    word = (word & 0xffff) | bits << 16;
}

// Counts in the round's own small counters; write_counters() adds them up. Counting down is adding ~0.
RF_FN void count(Shared &s, u32 counter, u32 by = 1) { atomicAdd(&s.counts[counter], by); }
#define RF_COUNTER(field) ((u32)(offsetof(WorkerCounters, field) / 8))
