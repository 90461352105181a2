// Work stealing between workers (C2): one that has nothing to do runs pieces of the parallel loops that another offers (wide_loops.cuh).
//
// A thief claims a piece only within its lease. It writes nothing but what the loop's body writes, and sends nothing. The owner waits for the
// piece, and then commits the invocation under its own check of the lease. A thief finishes each piece that it has claimed, so it holds none
// when its kernel ends.
#pragma once
#include "handle.cuh"

#if RF_WIDE
static constexpr u64 STEAL_SLICE_NS = 100000; // after which a thief looks at its own rings again
static constexpr u32 STEAL_MISSES = 8, STEAL_PAUSE_NS = 150;

// One lane, when it reads the page.
RF_FN void look_for_offers(const Params &p, Shared &s) {
    u32 offers = p.steal_reach == REACH_GRID ? load_relaxed(&wide_memory(p).offers) : 0;
#if RF_CLUSTER > 1
    for (u32 k = 1; k < CLUSTER; k++)
        if (sibling(blockIdx.x, k) < WORKERS) offers |= load_block(in_block(&s.wide.offers_cluster, sibling(blockIdx.x, k)));
#endif
    s.wide.sees_offers = offers;
    s.wide.linger = offers != 0 ? LINGER_ROUNDS : s.wide.linger - (s.wide.linger != 0);
}

// Returns whether it ran a piece. One warp.
RF_FN bool steal_in_cluster(const Params &p, Shared &s, u32 me, u32 turn) {
#if RF_CLUSTER > 1
#pragma unroll 1
    for (u32 k = 1; k < CLUSTER; k++) {
        const u32 victim = sibling(me, k);
        if (victim >= WORKERS) continue;
        LoopTable &table = *in_block(&s.wide.table, victim);
        const u32 chunks = claim_from(p, table.tickets, table, victim, REACH_CLUSTER, turn);
        if (chunks == 0) continue;
        if ((threadIdx.x & 31) == 0) count(s, RF_COUNTER(stolen_in_cluster), chunks);
        return true;
    }
#endif
    return false;
}

RF_FN bool steal_in_grid(const Params &p, Shared &s, u32 turn) {
    WideMemory &memory = wide_memory(p);
    const u32 lane = threadIdx.x & 31, offering = lane * 32 < WORKERS ? load_relaxed(&memory.offering[lane]) : 0;
    const u32 words = __ballot_sync(~0u, offering != 0);
    if (words == 0) return false;
    const u32 word = next_bit(words, (turn >> 10) % ((WORKERS + 31) / 32));
    const u32 victim = word * 32 + next_bit(__shfl_sync(~0u, offering, word), turn >> 5);
    LoopTable &table = memory.workers[victim].table;
    const u32 chunks = claim_from(p, table.tickets, table, victim, REACH_GRID, turn);
    if (lane == 0 && chunks != 0) count(s, RF_COUNTER(stolen_in_grid), chunks);
    return chunks != 0;
}

// Uniform over the block, in a round without a batch and with everything published.
RF_SLOW void steal(const Params &p, Shared &s, u32 me) {
    const u64 until_ns = timer_ns() + STEAL_SLICE_NS;
    u32 misses = 0;
#pragma unroll 1
    for (u32 attempt = 0; misses < STEAL_MISSES; attempt++) {
        const u64 now_ns = timer_ns();
        if (__any_sync(~0u, now_ns >= s.lease_ns || (attempt != 0 && now_ns >= until_ns))) break;
        const u32 turn = (u32)mix64(s.now_ns + pack64(attempt, me * WARPS + (threadIdx.x >> 5)));
        if (steal_in_cluster(p, s, me, turn) || steal_in_grid(p, s, turn)) misses = 0;
        else pause_ns(STEAL_PAUSE_NS * ++misses);
    }
    __syncthreads();
    if (threadIdx.x >= THREADS - 32) write_counters(p, s, me);
    __syncthreads();
}
#endif
