// Trims a staged batch to whole messages and to the free room in the spill (C3, C9). Only METERED builds have it: those with a type that
// has long messages or broadcasts.
//
// In such a build the most that one input can send differs between sets by orders of magnitude. So each message is charged the cost of its
// own set, and the batch ends when the charges reach the free room. Trimmed messages stay in their rings, and no-op control slots fill their
// places in the batch.
#pragma once
#include "send.cuh"

// What the kernel knows of an actor type beside its handlers.
struct TypeFacts {
    u32 state_bytes; // 0: no such type
    u32 send_slots;  // that one handler may send, a broadcast counted once
    bool broadcasts;
};
// Generated from the list of types (kernels/src/source.rs).
RF_FN TypeFacts facts_of(u32 type_index);

// One thread, when the sets have changed. A failure sends a verdict, an event and an escalation.
RF_SLOW void learn_costs(Shared &s) {
    s.cost_most = 1;
#pragma unroll 1
    for (u32 at = 0; at < SETS_KNOWN; at++) {
        if (s.set_known[at] == 0) continue;
        const TypeFacts type = facts_of(s.sets[at].type_index);
        s.set_cost[at] = max(type.send_slots, 2u) + 1 + (type.broadcasts ? min(type.send_slots * s.shards_most, FAN_OUT_MAX) : 0);
        s.cost_most = max(s.cost_most, s.set_cost[at]);
    }
}

RF_FN u32 cost_of(const Shared &s, const SetEntry &set) { return METERED ? s.set_cost[&set - s.sets] : SPILL.each; }

// A message is charged at its first slot.
RF_FN u32 cost_at(const Shared &s, u32 j) {
    const Head h = head_of(s, j);
    if (is_control(h.bits) || (LONG_MESSAGES && is_continuation(h.bits))) return 0;
    const SetEntry *set = set_of(s, h.to_set);
    return set == nullptr ? 1 : cost_of(s, *set);
}

RF_FN void make_hole(Shared &s, u32 j) { set_bits_at(s, j, RINGFLEET_FLAG_CONTROL << RINGFLEET_FLAGS_SHIFT); }

// The sum over this lane and those below it.
RF_FN u32 running_sum(u32 value) {
#pragma unroll
    for (u32 step = 1; step < 32; step <<= 1) {
        const u32 other = __shfl_up_sync(~0u, value, step);
        if ((threadIdx.x & 31) >= step) value += other;
    }
    return value;
}

// Leaves a message in its ring if the batch has only its first slots.
RF_FN void trim_ring(Shared &s, u32 ring) {
    const u32 from = s.in_from[ring], end = from + s.in_take[ring];
    if (end == from || following_slots(bits_at(s, end - 1)) == 0) return;
    u32 first = end - 1;
    while (first > from && end - first < RINGFLEET_MESSAGE_SLOTS_MAX && is_continuation(bits_at(s, first))) first--;
    if (is_continuation(bits_at(s, first)) || first + following_slots(bits_at(s, first)) < end) return;
    s.in_take[ring] = first - from;
    for (u32 j = first; j < end; j++) make_hole(s, j);
}

// Whether slot `j` is the next of the message in the slot before it: `Envelope::continues` in kernels/abi/src/slots.rs.
RF_FN bool continues(const Shared &s, u32 j) {
    if (j <= s.timers_take || j >= s.batch) return false;
    const Head h = head_of(s, j), before = head_of(s, j - 1);
    return is_continuation(h.bits) && following_slots(h.bits) + 1 == following_slots(before.bits) &&
           (h.bits ^ before.bits) >> RINGFLEET_FLAGS_SHIFT == 0 && h.to_key == before.to_key && h.from_key == before.from_key &&
           h.hlc == before.hlc && h.to_set == before.to_set && h.from_set == before.from_set && h.kind == before.kind;
}

// Whether a slot fits its neighbours. If all do, all messages are whole.
RF_FN bool is_linked(const Shared &s, u32 j) {
    const u32 bits = bits_at(s, j);
    if (is_continuation(bits) && !continues(s, j)) return false;
    return following_slots(bits) == 0 || ((bits & RINGFLEET_LEN_MASK) != 0 && j + 1 < s.batch && is_continuation(bits_at(s, j + 1)));
}

// Gives every slot that belongs to no whole message an invalid length, so that it is dead-lettered by itself. One thread.
RF_SLOW void isolate_broken(Shared &s) {
    for (u32 j = s.timers_take; j < s.batch;) {
        const u32 bits = bits_at(s, j), slots = following_slots(bits) + 1;
        bool is_whole = !is_continuation(bits) && is_linked(s, j);
        for (u32 k = 1; k < slots && is_whole; k++) is_whole = continues(s, j + k);
        if (!is_whole) set_bits_at(s, j, RINGFLEET_LEN_CONTINUATION - 1);
        j += is_whole ? slots : 1;
    }
}

// Ends the batch before the first message that has no room. One warp.
RF_SLOW void cut_at_room(Shared &s) {
    const u32 lane = threadIdx.x, room = spill_room(s), batch = s.batch;
    u32 spent = 0, end = batch;
#pragma unroll 1
    for (u32 base = 0; base < end; base += 32) {
        const u32 sum = spent + running_sum(base + lane < batch ? cost_at(s, base + lane) : 0);
        const u32 over = __ballot_sync(~0u, sum > room);
        if (over != 0) end = base + __ffs(over) - 1;
        spent = __shfl_sync(~0u, sum, 31);
    }
    __syncwarp();
    for (u32 ring = lane; ring < INBOUND; ring += 32) s.in_take[ring] = min(s.in_take[ring], end - min(end, s.in_from[ring]));
    if (lane != 0) return;
    // A batch is never empty.
    s.batch = max(end, 1u);
    if (end == 0) make_hole(s, 0);
}

// Uniform over the team, between staging and resolving. Timers and copies of a broadcast were staged within the room.
RF_SLOW void frame_batch(Shared &s, Team team) {
    if (LONG_MESSAGES) {
        for (u32 ring = threadIdx.x; ring < INBOUND; ring += team.size) trim_ring(s, ring);
        team.sync();
    }
    u32 cost = 0;
#pragma unroll 1
    for (u32 j = threadIdx.x; j < s.batch; j += team.size) {
        if (LONG_MESSAGES && j >= s.timers_take && !is_linked(s, j)) s.is_broken = 1;
        cost += cost_at(s, j);
    }
    cost = __reduce_add_sync(~0u, cost);
    if ((threadIdx.x & 31) == 0 && cost != 0) atomicAdd(&s.cost, cost);
    team.sync();
    if (s.is_broken == 0 && s.cost <= spill_room(s)) return;
    if (threadIdx.x < 32) {
        if (threadIdx.x == 0 && s.is_broken != 0) isolate_broken(s);
        __syncwarp();
        cut_at_room(s);
    }
    team.sync();
}
