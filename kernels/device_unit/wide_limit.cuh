// Bounds the wide invocations of a round (C9), so that a worker goes on checking its lease, acknowledging and serving other sets.
//
// The bound follows the time that the last round took. Wide messages beyond it stay in their rings, with whatever is behind them there (C3).
// Other rings go on, and the rings take turns at being first. Timers and copies of a broadcast have half of the bound.
#pragma once
#include "frame.cuh"
#include "room.cuh"

#if RF_WIDE
// Generated from the list of types (kernels/src/source.rs).
struct WideFacts {
    u32 width; // 0: the type is not wide
    u32 scratch_bytes;
};
RF_FN WideFacts wide_facts_of(u32 type_index);

static constexpr u32 LINGER_ROUNDS = 64;

// One thread, when the sets have changed.
RF_FN void learn_wide_sets(Shared &s) {
    s.wide.sets = 0;
#pragma unroll 1
    for (u32 at = 0; at < SETS_KNOWN; at++)
        if (s.set_known[at] != 0 && wide_facts_of(s.sets[at].type_index).width != 0) s.wide.sets |= 1ull << at;
}

RF_FN bool is_wide_set(const Shared &s, const SetEntry *set) { return set != nullptr && (s.wide.sets >> (set - s.sets) & 1) != 0; }

// Whether slot `j` begins a message to a wide actor.
RF_FN bool is_wide_at(const Shared &s, u32 j) {
    const Head h = head_of(s, j);
    return !is_control(h.bits) && !is_continuation(h.bits) && is_wide_set(s, set_of(s, h.to_set));
}

RF_FN u32 half_wide_limit(const Shared &s) { return (s.wide.most + 1) / 2; }
RF_FN bool admits_timer(Shared &s, u32 set) { return !is_wide_set(s, set_of(s, set)) || atomicAdd(&s.wide.timers, 1) < half_wide_limit(s); }
RF_FN u32 admitted_copies(const Shared &s, const SetEntry &set, u32 copies) { return is_wide_set(s, &set) ? min(copies, half_wide_limit(s)) : copies; }

// The marks of the slots below `end`. One warp.
RF_FN u32 marks_before(const Shared &s, u32 end) {
    u32 marks = 0;
#pragma unroll 1
    for (u32 word = threadIdx.x & 31; word * 32 < end; word += 32)
        marks += __popc(end - word * 32 >= 32 ? s.wide.marks[word] : s.wide.marks[word] & ((1u << end % 32) - 1));
    return __reduce_add_sync(~0u, marks);
}

// Ends a ring's part of the batch before its wide message number `kept`, which exists. One warp.
RF_FN void cut_ring(Shared &s, u32 ring, u32 kept) {
    const u32 lane = threadIdx.x & 31, from = s.in_from[ring], end = from + s.in_take[ring];
    u32 cut = end;
#pragma unroll 1
    for (u32 base = from; base < cut; base += 32) {
        const u32 j = base + lane;
        u32 marks = __ballot_sync(~0u, j < end && (s.wide.marks[j / 32] >> j % 32 & 1) != 0);
        for (; marks != 0 && kept != 0; kept--) marks &= marks - 1;
        if (marks != 0) cut = base + __ffs(marks) - 1;
    }
    __syncwarp(); // all lanes have read before the first writes
    for (u32 j = cut + lane; j < end; j += 32) make_hole(s, j);
    if (lane == 0) s.in_take[ring] = cut - from;
}

// Uniform over the block, between staging and framing.
RF_SLOW void limit_wide(Shared &s) {
    const u32 lane = threadIdx.x & 31;
#pragma unroll 1
    for (u32 base = threadIdx.x - lane; base < s.batch; base += THREADS) {
        const u32 j = base + lane, marks = __ballot_sync(~0u, j >= s.timers_take && j < s.batch && is_wide_at(s, j) && !is_handed_back(s, j));
        if (lane == 0) s.wide.marks[base / 32] = marks;
        if (lane == 0 && marks != 0) atomicAdd(&s.wide.arrived, __popc(marks));
    }
    // The ring that used up the last bound comes last.
    if (threadIdx.x == 0) s.wide.pivot = min(s.in_from[s.wide.last_ring] + s.in_take[s.wide.last_ring], s.batch);
    __syncthreads();
    const u32 arrived = s.wide.arrived, most = s.timers_take == 0 ? s.wide.most : half_wide_limit(s);
    if (arrived <= most) return;
    const u32 before_pivot = marks_before(s, s.wide.pivot);
#pragma unroll 1
    for (u32 ring = threadIdx.x >> 5; ring < INBOUND; ring += WARPS) {
        const u32 from = s.in_from[ring], take = s.in_take[ring];
        if (take == 0) continue;
        const u32 before = marks_before(s, from), own = marks_before(s, from + take) - before;
        const u32 ahead = before >= before_pivot ? before - before_pivot : before + arrived - before_pivot;
        if (own == 0 || ahead + own < most) continue;
        if (ahead < most && lane == 0) s.wide.last_ring = ring;
        if (ahead + own > most) cut_ring(s, ring, most - min(most, ahead));
    }
    __syncthreads();
}

// A warp that works alone has no helpers. If it has staged a wide message, it leaves the batch in its rings for the block.
RF_FN bool leaves_to_block(Shared &s) {
    if (!__any_sync(~0u, threadIdx.x < s.batch && is_wide_at(s, threadIdx.x))) return false;
    for (u32 ring = threadIdx.x; ring < INBOUND; ring += 32) s.in_take[ring] = 0;
    if (threadIdx.x == 0) s.wide.linger = LINGER_ROUNDS;
    __syncwarp();
    return true;
}
#else
RF_FN bool admits_timer(Shared &, u32) { return true; }
RF_FN u32 admitted_copies(const Shared &, const SetEntry &, u32 copies) { return copies; }
#endif
