// The wide invocations of a batch (C2, C3), which run behind its other messages.
//
// Each is run by one thread, its owner, as any other message is (run.cuh), but on the record in global memory. Owners sit in the first few
// warps. All other warps are helpers: they run the pieces of the owners' parallel loops (wide_loops.cuh), and so does an owners' warp when its
// owners have finished. Helpers never wait for an owner of their own warp, so nothing here depends on how a warp schedules diverged lanes.
//
// The step ends when every loop has, stolen pieces included. Captures, shadows, table switches and hot swaps come between rounds, and
// therefore wait for stolen work.
#pragma once
#include "run.cuh"

#if RF_WIDE
// Generated from the list of types (kernels/src/source.rs): run_actor() of a wide type, for the chain from `j` on.
RF_FN void dispatch_wide(const Params &p, Shared &s, u32 me, u32 j, u32 set_index, const SetEntry &set, Tally &tally, Seat &seat);

// One thread, before any other block of the cluster looks.
RF_FN void start_wide(Shared &s) {
    u32 *words = reinterpret_cast<u32 *>(&s.wide);
#pragma unroll 1
    for (u32 at = 0; at < sizeof(WideShared) / 4; at++) words[at] = 0;
    s.wide.most = WIDE_FIRST;
}

// What dispatch() does with a message to a wide actor.
RF_FN u32 defer_wide(Shared &s, u32 j, bool chain) {
    if (!(chain && s.bucket[j] & ASIDE)) {
        atomicOr(&s.wide.deferred[j / 32], 1u << j % 32);
        s.wide.has_deferred = 1;
    }
    return chain ? s.after[j] : NONE16;
}

// Chains the deferred messages of each actor in `after`, and lists the first ones in `later`. Uniform over the block.
RF_FN void chain_deferred(Shared &s) {
    WideShared &w = s.wide;
#pragma unroll 1
    for (u32 j = threadIdx.x; j < s.batch; j += THREADS) {
        if (s.record[j] == NONE) continue;
        const bool is_deferred = (w.deferred[j / 32] >> j % 32 & 1) != 0;
        atomicMin(&w.used_from, j);
        atomicMax(&w.used_to, j + (is_deferred ? slots_after_at(s, j) + 1 : 1));
        if (!is_deferred) continue;
        s.next[atomicAdd(&w.listed, 1)] = (u16)j;
        atomicMax(&w.scratch_bytes, wide_facts_of(set_of(s, head_of(s, j).to_set)->type_index).scratch_bytes);
    }
    __syncthreads();
#pragma unroll 1
    for (u32 k = threadIdx.x; k < w.listed; k += THREADS) {
        const u32 j = s.next[k];
        u32 after = NONE16;
        bool is_first = true;
#pragma unroll 1
        for (u32 at = 0; at < w.listed; at++) {
            const u32 other = s.next[at];
            if (s.record[other] != s.record[j]) continue;
            if (other < j) is_first = false;
            if (other > j) after = min(after, other);
        }
        s.after[j] = (u16)after;
        if (is_first) s.later[atomicAdd(&w.actors, 1)] = (u16)j;
    }
    for (u32 word = threadIdx.x; word < BATCH_WORDS; word += THREADS) w.deferred[word] = 0;
    __syncthreads();
}

// Scratch memory lies in the parts of the stage before and behind the slots that are still needed.
struct NearScratch {
    u32 slots_each, below, seats;

    RF_FN explicit NearScratch(const WideShared &w) : slots_each((w.scratch_bytes + 63) / 64), below(0), seats(0) {
        if (slots_each == 0 || w.spreads) return;
        below = w.used_from / slots_each;
        seats = below + (BATCH - min(w.used_to, BATCH)) / slots_each;
    }
    RF_FN unsigned char *of(Shared &s, u32 seat) const {
        if (seat >= seats) return nullptr;
        return reinterpret_cast<unsigned char *>(&s.stage[4 * (seat < below ? seat * slots_each : s.wide.used_to + (seat - below) * slots_each)]);
    }
};

// One thread runs actors until none is left.
RF_SLOW void own_actors(const Params &p, Shared &s, u32 me, u32 index, unsigned char *near_scratch) {
    Tally tally = {};
    Seat seat = {p, s, me, index, near_scratch, 0, false, false};
#pragma unroll 1
    for (u32 k = index; k < s.wide.actors; k = atomicAdd(&s.wide.next_actor, 1)) {
        const u32 j = s.later[k], set_index = head_of(s, j).to_set;
        const SetEntry &set = *set_of(s, set_index);
        const WideFacts type = wide_facts_of(set.type_index);
        seat.type_index = set.type_index;
        seat.is_wide_as_block = type.width == WIDTH_BLOCK;
        seat.may_offer = type.scratch_bytes == 0 || near_scratch == nullptr;
        dispatch_wide(p, s, me, j, set_index, set, tally, seat);
    }
    if (RF_COUNT) {
        atomicAdd(&s.handled, tally.handled);
        atomicAdd(&s.sent, tally.sent);
        atomicAdd(&s.to_rings, tally.to_rings);
    }
    atomicSub(&s.wide.owners, 1);
}

// One warp runs pieces until all owners have finished.
RF_FN void help_owners(const Params &p, Shared &s, u32 me) {
    WideShared &w = s.wide;
    LoopTable &far = wide_memory(p).workers[me].table;
    const u32 turn = (threadIdx.x >> 5) * SEATS / WARPS;
#pragma unroll 1
    while (true) {
        if (claim_from(p, w.tickets, w.table, me, REACH_BLOCK, turn) != 0) continue;
        if (CLUSTER > 1 && claim_from(p, w.table.tickets, w.table, me, REACH_BLOCK, turn) != 0) continue;
        if (__any_sync(~0u, load_block(&w.offers_grid) != 0) && claim_from(p, far.tickets, far, me, REACH_BLOCK, turn) != 0) continue;
        if (__any_sync(~0u, load_block(&w.owners) == 0)) return;
        pause_ns(POLL_PAUSE_NS);
    }
}

// One thread, when all owners have finished.
RF_FN void close_wide(const Params &p, Shared &s, u32 me, u64 began_ns) {
    WideShared &w = s.wide;
    WideMemory &memory = wide_memory(p);
    if (w.offers_grid != 0) {
        atomicSub(&memory.offering[me / 32], 1u << me % 32);
        atomicSub(&memory.offers, 1);
    }
    if (p.steal_reach == REACH_GRID) atomicSub(&memory.busy, 1);
    w.most = next_wide_limit(w.most, w.listed, timer_ns() - began_ns);
    // Scratch leaves shared memory only while every long loop finds idle workers.
    w.spreads = w.long_loops != 0 && w.long_loops_kept == 0;
    w.offers_grid = w.long_loops = w.long_loops_kept = 0;
    atomicExch(&w.offers_cluster, 0);
    w.linger = LINGER_ROUNDS;
    if (times_handlers(s)) end_lap(s, LAP_WIDE);
}

// Uniform over the block, behind the barrier that ends the other messages of the batch.
RF_SLOW void run_wide(const Params &p, Shared &s, u32 me) {
    WideShared &w = s.wide;
    const u64 began_ns = timer_ns();
    if (threadIdx.x == 0) {
        w.listed = w.actors = w.used_to = w.scratch_bytes = 0;
        w.used_from = NONE;
        if (times_handlers(s)) end_lap(s, PHASE_HANDLE);
        if (p.steal_reach == REACH_GRID) atomicAdd(&wide_memory(p).busy, 1);
    }
    __syncthreads();
    chain_deferred(s);
    const NearScratch near(w);
    // Fewer owners with scratch in shared memory are faster than more without.
    const u32 seats = min(min(w.actors, SEATS_USED), near.seats != 0 ? near.seats : SEATS);
    if (threadIdx.x == 0) {
        atomicExch(&w.owners, seats);
        w.next_actor = seats;
    }
    __syncthreads();
    const u32 warp = threadIdx.x >> 5, index = (threadIdx.x & 31) * OWNER_WARPS + warp;
    if (warp < OWNER_WARPS && index < seats) own_actors(p, s, me, index, near.of(s, index));
    __syncwarp();
    help_owners(p, s, me);
    __syncthreads();
    if (threadIdx.x == 0) close_wide(p, s, me, began_ns);
}
#endif
