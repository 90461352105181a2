// The messages of a hot bucket in their order, as one warp sees them (C3). All its lanes call each function together.
#pragma once
#include "shared.cuh"

RF_FN u32 lane_id() { return threadIdx.x & 31; }
RF_FN u32 lanes_before() { return (1u << lane_id()) - 1; }
// The lowest lane of a mask, or 32.
RF_FN u32 first_lane(u32 lanes) { return __popc(~lanes & (lanes - 1)); }

// The sum of `value` in the lanes before this one.
template <class T> RF_FN T sum_before(T value) {
    T sum = value;
#pragma unroll
    for (u32 by = 1; by < 32; by *= 2) {
        const T other = __shfl_up_sync(~0u, sum, by);
        if (lane_id() >= by) sum += other;
    }
    return sum - value;
}

// The lane that has item `n` of a list, of which each lane has a stretch that begins at its `first`.
RF_FN u32 owner_of(u32 first, u32 n) {
    u32 owner = 0;
#pragma unroll
    for (u32 by = 16; by != 0; by /= 2)
        if (__shfl_sync(~0u, first, owner + by) <= n) owner += by;
    return owner;
}

// The position of the set bit that has `n` set bits below it.
RF_FN u32 nth_bit(u32 bits, u32 n) {
    u32 at = 0;
#pragma unroll
    for (u32 width = 16; width != 0; width /= 2) {
        const u32 below = __popc(bits >> at & ((1u << width) - 1));
        if (n >= below) n -= below, at += width;
    }
    return at;
}

// A bit for each message of the batch. Each lane has the bits of one stretch, so the list needs no shared memory.
struct Members {
    static constexpr u32 WORDS = (BATCH + 1023) / 1024;
    u32 words[WORDS];
    u32 first;       // members in the lanes before this one
    u32 count;       // in all lanes
    bool has_others; // the bucket also has messages of other actors

    // The index in the batch of member `n`, or of the last.
    RF_FN u32 nth(u32 n) const {
        n = min(n, count - 1);
        const u32 owner = owner_of(first, n);
        n -= __shfl_sync(~0u, first, owner);
        u32 bits = __shfl_sync(~0u, words[0], owner), word = owner * WORDS;
#pragma unroll
        for (u32 w = 1; w < WORDS; w++) {
            const u32 next = __shfl_sync(~0u, words[w], owner), below = __popc(bits);
            if (n >= below) n -= below, bits = next, word++;
        }
        return word * 32 + nth_bit(bits, n);
    }

    // Calls `visit(j)` for this lane's members from member `from` up to `end`, until it returns false. Needs no other lane.
    template <class F> RF_FN void visit_own(u32 from, u32 end, F visit) const {
        u32 n = first;
#pragma unroll
        for (u32 w = 0; w < WORDS; w++) {
#pragma unroll 1
            for (u32 bits = words[w]; bits != 0 && n < end; bits &= bits - 1, n++)
                if (n >= from && !visit((lane_id() * WORDS + w) * 32 + __ffs(bits) - 1)) end = 0;
        }
    }
};

// The messages of a bucket that are still to be run: those for `record`, or with NO_RECORD all.
RF_FN Members members_of(const Shared &s, u32 bucket, u32 record) {
    Members members = {};
    const u32 end = s.batch;
    bool others = false;
#pragma unroll 4
    for (u32 word = 0; word * 32 < end; word++) {
        const u32 j = word * 32 + lane_id();
        // Other warps change only the flags of their own buckets. NONE16 has ASIDE set.
        const bool waits = j < end && (s.bucket[j] & (BUCKET_MASK | ASIDE)) == bucket;
        const bool is_member = waits && (record == NO_RECORD || s.record[j] == record);
        const u32 bits = __ballot_sync(~0u, is_member);
        others |= waits && !is_member;
#pragma unroll
        for (u32 w = 0; w < Members::WORDS; w++)
            if (word == lane_id() * Members::WORDS + w) members.words[w] = bits;
    }
    u32 own = 0;
#pragma unroll
    for (u32 w = 0; w < Members::WORDS; w++) own += __popc(members.words[w]);
    members.first = sum_before(own);
    members.count = __shfl_sync(~0u, members.first + own, 31);
    members.has_others = __any_sync(~0u, others);
    return members;
}
