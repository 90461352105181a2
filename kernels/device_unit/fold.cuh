// Combiners at the receiver: a warp folds consecutive messages of a hot actor into one (C3, C6, C7).
//
// The staged messages are not changed. If the handler does not simply succeed on the result, they run one by one after all.
#pragma once
#include "combine.cuh"
#include "members.cuh"

// Merges a field into `a`, unless they differ without a merge or their sum overflows. A field of 32 bits is in the upper half.
RF_FN bool merge_field(u64 &a, u64 b, u32 code) {
    const u32 merge = code & MERGE_MASK;
    const u64 sum = a + b;
    if (merge == 0) return a == b;
    if (merge == MERGE_SUM) {
        const bool overflows = code & MERGE_SIGNED ? ((a ^ sum) & (b ^ sum)) >> 63 != 0 : sum < a;
        a = sum;
        return !overflows;
    }
    const bool is_less = code & MERGE_SIGNED ? (int64_t)a < (int64_t)b : a < b;
    if (is_less != (merge == MERGE_MIN)) a = b;
    return true;
}

// What merging changes of a message.
struct Folded {
    u64 payload[4], hlc;

    RF_FN static Folded of(const Envelope &e) {
        const u64 *words = reinterpret_cast<const u64 *>(e.payload);
        return {{words[0], words[1], words[2], words[3]}, e.hlc};
    }
    // `Combiner::merge` in kernels/abi/src/combine.rs. False: nothing has changed.
    RF_FN bool add(const Folded &other, u32 combiner) {
        Folded both = *this;
        bool merges = true;
#pragma unroll
        for (u32 w = 0; w < 4; w++) {
            const u32 code = combiner >> 8 * w & 15, upper_code = combiner >> (8 * w + 4) & 15;
            if (code & MERGE_WIDE) {
                merges &= merge_field(both.payload[w], other.payload[w], code);
            } else {
                u64 lower = payload[w] << 32, upper = payload[w] >> 32 << 32;
                merges &= merge_field(lower, other.payload[w] << 32, code);
                merges &= merge_field(upper, other.payload[w] >> 32 << 32, upper_code);
                both.payload[w] = upper | lower >> 32;
            }
        }
        both.hlc = max(hlc, other.hlc);
        if (merges) *this = both;
        return merges;
    }
    RF_FN Folded take_from_lane_after(u32 by) const {
        Folded there;
#pragma unroll
        for (u32 w = 0; w < 4; w++) there.payload[w] = __shfl_down_sync(~0u, payload[w], by);
        there.hlc = __shfl_down_sync(~0u, hlc, by);
        return there;
    }
};

// `m` is member `from`. Merges the members that follow it into `m` of lane 0, up to one that does not merge, and returns how many that
// holds. The others' `m` is undefined afterwards.
RF_FN u32 fold_members(const Shared &s, const Members &members, u32 from, u32 combiner, Envelope &m) {
    // Each lane folds its own stretch of the batch.
    Folded own = Folded::of(m);
    u32 parts = 0;
    bool is_cut = false;
    members.visit_own(from, members.count, [&](u32 j) {
        Envelope part;
        stage_load(s, j, part);
        is_cut = part.from_set != m.from_set || part.kind != m.kind || part.bits != m.bits;
        if (!is_cut && parts == 0) own = Folded::of(part);
        else if (!is_cut) is_cut = !own.add(Folded::of(part), combiner);
        parts += !is_cut;
        return !is_cut;
    });
    // Then neighbours join. A stretch that was cut takes nothing more, so what lane 0 ends with has no gap.
#pragma unroll 1
    for (u32 by = 1; by < 32; by *= 2) {
        const Folded next = own.take_from_lane_after(by);
        const u32 next_parts = __shfl_down_sync(~0u, parts, by);
        const bool next_is_cut = __shfl_down_sync(~0u, (u32)is_cut, by) != 0;
        if (is_cut) continue;
        if (parts == 0) own = next;
        else if (next_parts != 0) is_cut = !own.add(next, combiner);
        if (is_cut) continue;
        parts += next_parts;
        is_cut = next_is_cut;
    }
#pragma unroll
    for (u32 w = 0; w < 4; w++) reinterpret_cast<u64 *>(m.payload)[w] = own.payload[w];
    m.hlc = own.hlc;
    return __shfl_sync(~0u, parts, 0);
}
