// What the block does for its shards between two batches, a bounded step in each round (C9): it sweeps tables, removes idle actors and publishes records.
#pragma once
#include "handle.cuh"

// Groups that a thread sweeps in one round. It waits for some 40 reads, two for each group and a few behind them, which are about 30 us. A
// shard of 2^19 places takes 13 rounds.
static constexpr u32 SWEEP_GROUPS = 16;
// Records that a thread checks for expiry in one round.
static constexpr u32 EXPIRY_RECORDS = 16;

// Gives back places of actors that are gone (keys.cuh).
RF_FN void sweep_shard(const Params &p, Shared &s) {
    const KeyTable table = table_of(p, s.shards[s.sweep]);
    const u32 done = s.swept, first = done + threadIdx.x * SWEEP_GROUPS;
    const u32 end = min(first + SWEEP_GROUPS, table.groups());
    if (first < end) sweep_places(table, first, end);
    __syncthreads();
    if (threadIdx.x == 0) {
        s.swept = done + THREADS * SWEEP_GROUPS;
        if (s.swept >= table.groups()) {
            s.sweep = NONE;
            s.swept = 0;
        }
    }
    __syncthreads();
}

// The set of one of the worker's shards, and how long its actors may be idle; 0: for ever.
RF_FN u64 expiry_of(const Params &p, const Shared &s, const KnownShard &here, const SetEntry *&set) {
#pragma unroll 1
    for (u32 at = 0; at < SETS_KNOWN; at++) {
        set = &s.sets[at];
        if (s.set_known[at] != 0 && here.index - set->route_base < set->shards) return load_relaxed(&rules_of(p)[s.set_place[at]].expire_after_ms);
    }
    return 0;
}

// Whether this pass searches a shard: one does in each period of its set. Twin: `expiry_period_ms` in kernels/abi/src/limits.rs.
RF_FN bool is_due(const Params &p, const Shared &s, const KnownShard &here) {
    if (here.index == NONE || load_relaxed(reinterpret_cast<const u32 *>(p.live) + here.index) == 0) return false;
    const SetEntry *set;
    const u64 after_ms = expiry_of(p, s, here, set);
    const u64 period_ms = max(min(after_ms / 8, (u64)RINGFLEET_EXPIRY_PERIOD_MS_MAX), (u64)RINGFLEET_EXPIRY_PERIOD_MS_MIN);
    return after_ms != 0 && s.pass_ms / period_ms != s.last_pass_ms / period_ms;
}

// Stops the idle actors among this thread's share of the records from `first` on. Returns the shard's records.
RF_FN u32 expire_records(const Params &p, Shared &s, const KnownShard &here, u32 first) {
    const SetEntry *set;
    const u64 after_ms = expiry_of(p, s, here, set), now_ms = s.now_hlc >> RINGFLEET_HLC_COUNTER_BITS;
    // Expiry lags as far as the worker's timers do, so it overtakes none.
    const u64 device_ms = s.now_ns / 1000000, idle_ms = after_ms + device_ms - min(device_ms, s.timers_next_ms);
    if (after_ms == 0 || idle_ms > now_ms) return 0;
    const KeyTable table = table_of(p, here);
    const u32 records = table.capacity + (set->dense ? 0 : APART);
    u32 expired = 0;
#pragma unroll 1
    for (u32 k = 0, at = first + threadIdx.x; k < EXPIRY_RECORDS && at < records; k++, at += THREADS) {
        if (!set->dense && at < table.capacity && __ldcg(table.words() + at) <= LEFT) continue;
        RecordHeader *header = table.header(at);
        const u64 stamp = header->hlc & HLC_MAX;
        if (is_dormant(header->hlc) || stamp >> RINGFLEET_HLC_COUNTER_BITS >= now_ms - idle_ms) continue;
        // No generation of this record has been as high as this stamp, so its timers find it gone.
        *header = {stamp + 1, (stamp + 1) | RECORD_STOPPED};
        if (set->keeps) *reinterpret_cast<Keep *>(reinterpret_cast<char *>(header + 1) + facts_of(set->type_index).state_bytes) = {};
        expired++;
    }
    if (expired != 0) {
        count(s, RF_COUNTER(expired), expired);
        count(s, RF_COUNTER(actors_now), 0 - expired);
        atomicSub(reinterpret_cast<u32 *>(p.live) + here.index, expired);
    }
    return records;
}

// One step of a pass over the shards that are due. If shards or tables change meanwhile, some actors are left to the next pass.
RF_FN void expire_actors(const Params &p, Shared &s, u32 me) {
    if (threadIdx.x == 0) {
        if (s.expiry_shard == NONE) {
            s.last_pass_ms = s.pass_ms;
            s.pass_ms = s.now_ns / 1000000;
            s.expiry_shard = s.expiry_next = 0;
        }
        s.scratch = NONE;
    }
    __syncthreads();
    const u32 from = s.expiry_shard, next = s.expiry_next;
#pragma unroll 1
    for (u32 at = from + threadIdx.x; at < SHARDS_KNOWN; at += THREADS)
        if (is_due(p, s, s.shards[at])) atomicMin(&s.scratch, at);
    __syncthreads();
    const u32 shard = s.scratch, first = shard == from ? next : 0;
    const u32 records = shard == NONE ? 0 : expire_records(p, s, s.shards[shard], first);
    __syncthreads();
    if (threadIdx.x == 0) {
        const bool goes_on = first + THREADS * EXPIRY_RECORDS < records;
        s.expiry_shard = goes_on || shard == NONE ? shard : shard + 1;
        s.expiry_next = goes_on ? first + THREADS * EXPIRY_RECORDS : 0;
        if (shard == NONE) s.expiry_ns = s.now_ns + RINGFLEET_EXPIRY_PERIOD_MS_MIN * 1000000ull;
    }
    // C7: no batch may follow.
    if (threadIdx.x >= THREADS - 32) write_counters(p, s, me);
}

// Uniform over the block.
RF_SLOW void do_chores(const Params &p, Shared &s, u32 me) {
    const bool expires = s.now_ns >= s.expiry_ns && s.timers_next_ms > OVERDUE_MS;
    __syncthreads();
    if (s.sweep != NONE) sweep_shard(p, s);
    if (expires) expire_actors(p, s, me);
    if (threadIdx.x == 0) {
        s.chores_ns = s.sweep != NONE ? 0 : s.expiry_ns;
        publish_spans(p, s, me);
    }
    __syncthreads();
}
