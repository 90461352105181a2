// Admission control: how many inputs a worker takes in a round (C9). Also compiled for the host, where a model tests it.
//
// No thread waits within a batch, because an input is taken only if the spill has room for all that it may send. New work (clients' messages
// and due timers) may use half of the spill. The other half is reserved for messages between actors, so a short burst waits in the ingress
// ring. After CROWDED_NS without room for new work, the worker is *crowded* and takes new work again, because the ingress also carries
// messages from other nodes and for other sets. Its spill then overflows (overflow.cuh), and the agent applies backpressure to the clients
// that cause the backlog.
#pragma once
#include "base.cuh"

static constexpr u64 CROWDED_NS = 100000000;

static constexpr u32 WIDE_FIRST = 8, WIDE_MOST = 64;
static constexpr u64 WIDE_ROUND_NS = 4000000, WIDE_SLOW_ROUND_NS = 100000000;

// How many wide invocations fit into `round_ns`, from 1 to `most`, if `invocations` took so long.
RF_FN constexpr u32 wide_fitting(u32 invocations, u64 took_ns, u64 round_ns, u32 most) {
    const u64 fitting = invocations * round_ns / (took_ns + 1);
    return fitting < 1 ? 1 : fitting < most ? (u32)fitting : most;
}

// The next bound on the wide invocations of a round (wide_limit.cuh). Invocations run side by side, so a small bound costs throughput:
// it falls below WIDE_FIRST only for rounds that would hold up a swap or a route change noticeably.
RF_FN constexpr u32 next_wide_limit(u32 limit, u32 invocations, u64 took_ns) {
    const u32 fitting = wide_fitting(invocations, took_ns, WIDE_ROUND_NS, WIDE_MOST);
    if (took_ns > WIDE_ROUND_NS) return fitting > WIDE_FIRST ? fitting : wide_fitting(invocations, took_ns, WIDE_SLOW_ROUND_NS, WIDE_FIRST);
    const u32 grown = fitting < 2 * invocations ? fitting : 2 * invocations;
    return grown > limit ? grown : limit;
}

// Sizes of a worker's spill: its slots, those among them that are kept for markers, and how many an input may fill.
struct SpillSizes {
    u32 slots, markers, each;
};

// Inputs of any kind that have room, so many slots being free.
RF_FN constexpr u32 room_for_inputs(SpillSizes spill, u32 free) {
    return free > spill.markers ? (free - spill.markers) / spill.each : 0;
}

// Inputs of new work that have room: it leaves half of the spill free, and a quarter where there was none for long (`crowded`), but an empty
// spill always has room for one. Clients and timers each have half of that, rounded up.
RF_FN constexpr u32 room_for_new_work(SpillSizes spill, u32 free, bool crowded) {
    const u32 part = crowded ? spill.slots / 4 : spill.slots / 2, most = spill.slots - spill.markers - spill.each;
    const u32 kept = part < most ? part : most;
    return free > kept ? (room_for_inputs(spill, free - kept) + 1) / 2 : 0;
}

// Whether the spill is so full that batches get small: less than an eighth of it is free.
RF_FN constexpr bool needs_eviction(SpillSizes spill, u32 free) {
    return free < spill.markers + spill.each + (spill.slots - spill.markers - spill.each) / 8;
}
