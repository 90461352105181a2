// Hashed shards change tables as their actors come and go (C2, C9). The host owns the arena: node/cuda/src/tables/growth.rs.
//
//   half full: the worker asks, and goes on ── the host offers a table ── the worker moves into it when it adopts that version
//                                           └─ or says that there is no memory: a key without a place is `shard_full`
//
// If the table fills up before the answer, messages with new keys wait in their rings, with whatever is behind them (resolve.cuh). The host
// also offers smaller tables. It learns from the shard's entry whether the worker has moved, and frees the other table.
#pragma once
#include "resolve.cuh"

// `table`: base << 32 | capacity.
RF_FN KeyTable table_at(const Params &p, u64 table, u32 record_units) {
    return {record_address(p, (u32)(table >> 32)), (u64)record_units * RECORD_UNIT, (u32)table};
}

RF_FN u32 units_of(const KeyTable &table) {
    return (u32)((reinterpret_cast<u64>(table.words() + table.capacity) - table.records) / RECORD_UNIT);
}

// Zeroes memory of the arena. All threads of the block.
RF_FN void clear_units(u64 address, u32 units) {
    uint4 *words = reinterpret_cast<uint4 *>(address);
#pragma unroll 1
    for (u64 i = threadIdx.x; i < (u64)units * (RECORD_UNIT / 16); i += THREADS) words[i] = make_uint4(0, 0, 0, 0);
}

// Points the shard's entry at a table. One thread.
RF_FN void enter_table(const Params &p, u32 shard, const KeyTable &table) {
    ShardEntry &entry = reinterpret_cast<ShardEntry *>(p.shards)[shard];
    entry.base = (u32)((table.records - p.arena) / RECORD_UNIT);
    entry.capacity = table.capacity;
    entry.units = units_of(table);
}

// Takes the first free place on a key's way, in a table that has no left ones. NO_PLACE if a search would not reach it.
RF_FN u32 claim_place(const KeyTable &table, u64 word) {
    const u32 first = table.home_of(mix64(~word)) * KEY_GROUP;
#pragma unroll 1
    for (u32 step = 0; step < table.probed() * KEY_GROUP; step++) {
        const u32 index = (first + step) & (table.capacity - 1);
        if (swap_word(table.words() + index, FREE, word) == FREE) return index;
    }
    return NO_PLACE;
}

// This thread's part of copying the actors into an empty table. Returns false if one of them has no place there.
RF_FN bool move_actors(const KeyTable &from, const KeyTable &to) {
    RecordHeader last = from.head()->last;
    u32 moved = 0;
#pragma unroll 1
    for (u32 at = threadIdx.x; at < from.capacity + APART; at += THREADS) {
        u32 index = at - from.capacity + to.capacity;
        if (at < from.capacity) {
            const u64 word = __ldcg(from.words() + at);
            if (word <= LEFT) continue;
            const RecordHeader header = *from.header(at);
            if (is_dormant(header.hlc)) {
                // C6: as in a sweep.
                if (header.generation > last.generation) last.generation = header.generation;
                if (header.hlc > last.hlc) last.hlc = header.hlc;
                continue;
            }
            if ((index = claim_place(to, word)) == NO_PLACE) return false;
            moved++;
        }
        const uint4 *source = reinterpret_cast<const uint4 *>(from.header(at));
        uint4 *target = reinterpret_cast<uint4 *>(to.header(index));
#pragma unroll 2
        for (u32 k = 0; k < (u32)from.record_bytes / 16; k++) target[k] = source[k];
    }
    raise_word(&to.head()->last.generation, last.generation);
    raise_word(&to.head()->last.hlc, last.hlc);
    add_word(&to.head()->taken, moved);
    return true;
}

// Moves a shard into the table that the host has offered, or declines and leaves it as it is. Uniform over the block, between two batches.
RF_SLOW void take_offer(const Params &p, Shared &s, KnownShard &here) {
    Growth &growth = growth_of(p, here.index);
    __syncthreads();
    if (threadIdx.x == 0) {
        const u64 offer = load_relaxed(&growth.offer);
        // The shard may have grown since the host chose a smaller table.
        const bool fits = load_relaxed(reinterpret_cast<const u32 *>(p.live) + here.index) <= (u32)offer / 2 + APART;
        s.offer = fits && !(s.job_next != 0 && s.job_shard == here.index) ? offer : 0;
        s.scratch = 0;
    }
    __syncthreads();
    const KeyTable from = table_of(p, here), to = table_at(p, s.offer, here.record_units);
    if (to.capacity != 0) {
        clear_units(to.records, units_of(to));
        __syncthreads();
        if (!move_actors(from, to)) s.scratch = 1;
    }
    __syncthreads();
    if (threadIdx.x == 0) {
        if (to.capacity != 0 && s.scratch == 0) {
            enter_table(p, here.index, to);
            here.base = (u32)(s.offer >> 32);
            here.capacity = to.capacity;
            s.counters[RF_COUNTER(actor_bytes_now)] += ((u64)units_of(to) - units_of(from)) * RECORD_UNIT;
        }
        // The release of `tables_seen` publishes these and the entry.
        store_relaxed(&growth.offer, (u64)0);
        store_relaxed(&growth.pending, 0u);
    }
    __syncthreads();
}
