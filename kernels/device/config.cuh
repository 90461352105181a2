// Geometry, fixed when the device code is compiled for a device. Every RF_ name is an option of that compilation
// (kernels/src/geometry.rs).
#pragma once
#include "memory.cuh"
#include "rf_layout.cuh"

// A linked kernel is portable: it runs with any number of workers and devices, so it reads these sizes at run time. In every other
// kernel they are constants. Arrays and constant expressions must therefore use the *_CAP bounds, not these or what is derived from them.
#ifdef RF_PEERS_CAP
struct Sizes {
    u32 workers, devices, ring_slots, spill_pages, save_words; // `Geometry::sizes`
};
extern "C" __constant__ Sizes ringfleet_sizes = {};
#define RF_SIZE(constant, field) (+ringfleet_sizes.field)
static constexpr u32 WORKERS_CAP = RINGFLEET_WORKERS_MAX, PEERS_CAP = RF_PEERS_CAP;
#else
#define RF_SIZE(constant, field) ((u32)constant)
static constexpr u32 WORKERS_CAP = RF_WORKERS, PEERS_CAP = RF_DEVICES * RF_WORKERS;
static_assert((RF_RING_SLOTS & (RF_RING_SLOTS - 1)) == 0, "rings have a power of two of slots");
static_assert(RF_SPILL_PAGES >= RF_SPILL_SLOTS / RF_SPILL_PAGE + 2 * (PEERS_CAP + 2) && RF_SPILL_PAGES < 0xffff,
              "C9: the last pages of each ring");
#endif
#define WORKERS RF_SIZE(RF_WORKERS, workers)             // worker blocks of a device; block WORKERS is the router
#define DEVICES RF_SIZE(RF_DEVICES, devices)             // of this node, each with as many workers
#define RING_SLOTS RF_SIZE(RF_RING_SLOTS, ring_slots)    // worker to worker
#define SPILL_PAGES RF_SIZE(RF_SPILL_PAGES, spill_pages) // of a worker
#define SAVE_WORDS RF_SIZE(RF_SAVE_WORDS, save_words)    // that a worker keeps from one launch to the next
#define PEERS (DEVICES * WORKERS)                        // all workers; worker w of device d is peer d * WORKERS + w
static constexpr u32 DEVICES_CAP = RF_DEVICES, RINGS_CAP = PEERS_CAP + 1; // RINGS_CAP bounds INBOUND and OUTBOUND

static constexpr u32 THREADS = RF_THREADS;             // threads of a block
static constexpr u32 WARPS = THREADS / 32;
static constexpr u32 CLUSTER = RF_CLUSTER;             // consecutive blocks that reach each other's shared memory
static constexpr u32 BATCH = RF_BATCH;                 // messages of one round, at most
static constexpr u32 BUCKETS = RF_BUCKETS;             // of the grouping table, a power of two
static constexpr u32 INGRESS_SLOTS = RF_INGRESS_SLOTS; // router to worker
static constexpr u32 EGRESS_SLOTS = RF_EGRESS_SLOTS;   // worker to host
static constexpr u32 SPILL_SLOTS = RF_SPILL_SLOTS;     // of a worker
static constexpr u32 SPILL_PAGE = RF_SPILL_PAGE;       // positions of a page of the spill
static constexpr u32 SPILL_TABLE = RF_SPILL_TABLE;     // pages that one ring may span
static constexpr u32 TIMER_SLOTS = RF_TIMER_SLOTS;     // fixed timer slots of a worker
static constexpr u32 MAX_SENDS = RF_MAX_SENDS;         // of any type that this build can have
// The most sends, and timers, of one handler in this kernel. A linked kernel reads them from its table of types.
#if RF_LINKED
#define HANDLER_SENDS (+rf_linked_limits.sends)
#define TIMER_SENDS (+rf_linked_limits.timer_sends)
#else
#define HANDLER_SENDS ((u32)RF_MAX_SENDS)
#define TIMER_SENDS ((u32)RF_TIMER_SENDS)
#endif
static constexpr bool LONG_MESSAGES = RF_LONG_MESSAGES; // some type of this build has messages of several slots
#ifndef RF_SAFE_MODE
#define RF_SAFE_MODE 0
#endif
static constexpr bool SAFE_MODE = RF_SAFE_MODE; // the build has no optional paths (node/cuda/src/safe_mode.rs)
#ifndef RF_BULK
#define RF_BULK 0
#endif
static constexpr bool BULK = RF_BULK; // some type of this build has bulk messages (bulk.cuh)
static_assert(LONG_MESSAGES || !BULK, "bulk messages are framed as long ones are");
static constexpr bool METERED = LONG_MESSAGES || RF_BROADCASTS; // an input may send more than MAX_SENDS slots (frame.cuh)
static constexpr u32 FAN_OUT_MAX = SPILL_SLOTS / 2 < RINGFLEET_BROADCAST_SLOTS_MAX ? SPILL_SLOTS / 2 : RINGFLEET_BROADCAST_SLOTS_MAX;

#define INBOUND (PEERS + 1)              // rings into a worker: of every worker (itself too), of the router
#define OUTBOUND INBOUND                 // rings out of a worker: to every worker, to the host. One thread looks after one of each
#define INGRESS PEERS                    // index of the router's ring among the inbound
#define EGRESS PEERS                     // index of the host's ring among the outbound
#define HELD (PEERS + 1)                 // no ring: what is sent to shards whose route is not said yet (spill.cuh)
#define SPILL_RINGS (PEERS + 2)          // for all of these messages may wait in the spill
#define ROW ((PEERS + 1 + 31) / 32 * 32) // words of a row of positions: whole lines
#define TAILS_ROW (ROW + BELL_WORDS)     // tails into a worker, and its bell
static constexpr u32 BELL_WORDS = 32;                  // a line
static constexpr u32 RING_BITS = 11;                   // of a ring's number
static constexpr u32 RING_MASK = (1u << RING_BITS) - 1;
// Rings that a thread looks after: more than one only in a large group. For the k-th it acts as thread k * THREADS + threadIdx.x.
static constexpr u32 THREAD_RINGS = (RINGS_CAP + THREADS - 1) / THREADS;

static constexpr u32 RECORD_UNIT = 32; // bytes; records are counted in units, so that 32 bits reach 128 GiB

static_assert(THREADS % 32 == 0 && THREADS >= 96 && THREADS <= 1024, "whole warps, and the router needs three");
static_assert((BUCKETS & (BUCKETS - 1)) == 0, "buckets are the lower bits of a hash");
static_assert(BATCH <= 16384, "batch indices are 16 bits with a sentinel");
static_assert((INGRESS_SLOTS & (INGRESS_SLOTS - 1)) == 0 && (EGRESS_SLOTS & (EGRESS_SLOTS - 1)) == 0, "rings have a power of two of slots");
static_assert(WORKERS_CAP <= RINGFLEET_WORKERS_MAX, "C9: workers");
static_assert(DEVICES_CAP <= RF_DEVICES_MAX && RINGS_CAP < 1u << RING_BITS, "C9: ring numbers fit");
static_assert(SPILL_SLOTS >= MAX_SENDS + 1 + PEERS_CAP && SPILL_SLOTS <= (1u << 20), "C9: one input can always be taken");
static_assert(TIMER_SLOTS >= 1 && TIMER_SLOTS <= (1u << 20), "C9: timers");

static_assert((SPILL_PAGE & (SPILL_PAGE - 1)) == 0 && (SPILL_TABLE & (SPILL_TABLE - 1)) == 0 && SPILL_TABLE >= 8 &&
                  SPILL_TABLE >= SPILL_SLOTS / SPILL_PAGE + 2,
              "C9: all that waits may wait for one ring");

// The slots of the message that begins with a staged slot. A build without long messages dead-letters them slot by slot.
// Of a bulk message the bits tell only the most.
RF_FN u32 slots_of(u32 bits) { return BULK && is_bulk(bits) ? RINGFLEET_BULK_SLOTS_MAX : LONG_MESSAGES ? following_slots(bits) + 1 : 1; }
// The exact number, for any message whose head was checked.
RF_FN u32 slots_of(const Envelope &e) { return BULK && is_bulk(e.bits) ? (e.payload[4] | e.payload[5] << 8) + 1 : slots_of(e.bits); }
// `Envelope::slots_after`, of a slot that this worker has sent.
RF_FN u32 slots_after(const Envelope &e) {
    if (BULK && is_bulk(e.bits)) return slots_of(e) - 1;
    return BULK && is_continuation(e.bits) && following_slots(e.bits) == RINGFLEET_SLOTS_MASK ? e.kind : following_slots(e.bits);
}
// A limit on the slots that a batch takes, raised so that any message can pass it.
RF_FN u32 at_least_a_message(u32 slots) { return LONG_MESSAGES && slots != 0 ? max(slots, RINGFLEET_MESSAGE_SLOTS_MAX) : slots; }

// The k-th block behind this one in its cluster. It is a worker only if it is below WORKERS.
RF_FN u32 sibling(u32 block, u32 k) { return block - block % CLUSTER + (block + k) % CLUSTER; }

// Whether the k-th group of 32 inbound rings exists. Loops up to a *_CAP bound also test this: it is constant except in a portable kernel,
// whose polls would otherwise cost as much as in the largest group.
RF_FN bool has_rings(u32 k) { return k * 32 < INBOUND; }

RF_FN u32 inbound_slots(u32 ring) { return ring == INGRESS ? INGRESS_SLOTS : RING_SLOTS; }
RF_FN u32 outbound_slots(u32 ring) { return ring == EGRESS ? EGRESS_SLOTS : RING_SLOTS; }
