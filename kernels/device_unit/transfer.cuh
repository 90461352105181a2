// A worker's part of capture and restore (C7, C8): between two batches it closes or opens a shard, and moves its timers. The host copies the
// records of a closed shard while the kernel runs (node/cuda/src/transfer.rs). For a move within a group, the worker copies them
// (node/cuda/src/staging.rs).
//
// A device has one Transfer. The host writes its fields, then `order`, and then announces a table version. It reads the outcome once the
// worker has adopted that version. The worker may also see the order while it adopts an earlier version, with the same result. Other workers
// read only `order`, which is a single word, so none sees a mix of two transfers.
//
// A shard is closed when its table entry names no worker. The host does not change that entry until the transfer ends.
// For a snapshot the shard stays open, and its worker is frozen while the host copies the records.
#pragma once
#include "growth.cuh"
#include "timers.cuh"

// The bits of `Shared::frozen`: the host is copying a shard's records; the device is halted for a shadow (shadow.cuh).
static constexpr u32 LENT_TO_HOST = 1, HALTED = 2;

RF_FN MovedTimer *timers_of(Transfer &transfer) { return reinterpret_cast<MovedTimer *>(&transfer + 1); }

// In no order: the host sorts them.
RF_FN void take_timers(const Params &p, Shared &s, u32 me, Transfer &transfer) {
    const SetEntry &set = sets_of(p)[transfer.set_place];
    if (threadIdx.x == 0) transfer.now_ms = s.now_ns / 1000000;
#pragma unroll 1
    for (u32 slot = threadIdx.x; slot < s.timers_high; slot += THREADS) {
        const Timer &timer = timer_at(p, me, slot);
        const Envelope message = message_of(timer);
        u32 shard;
        if (timer.due_ms == 0 || message.to_set != set.id || !shard_of(set, message.to_key, mix64(message.to_key), shard)) continue;
        if (set.route_base + shard != transfer.shard) continue;
        MovedTimer &moved = timers_of(transfer)[atomicAdd(&transfer.timers, 1)];
        copy_message(moved.envelope, &message);
        moved.due_ms = timer.due_ms;
        moved.number = timer.number;
        free_timer(p, s, me, slot);
        count(s, RF_COUNTER(timers_captured));
    }
    rebuild_timers(p, s, me);
}

// There is room for them. They are numbered in the host's order.
RF_FN void give_timers(const Params &p, Shared &s, u32 me, Transfer &transfer) {
#pragma unroll 1
    for (u32 k = threadIdx.x; k < transfer.timers; k += THREADS) {
        const MovedTimer &moved = timers_of(transfer)[k];
        const u32 index = s.timers_used + k;
        arm_timer(p, s, me, index, moved.envelope, moved.due_ms == 0 ? OVERDUE_MS : due_after(s, (u32)moved.due_ms), s.timers_set + index);
        count(s, RF_COUNTER(timers_restored));
    }
    __syncthreads();
    if (threadIdx.x == 0) {
        s.timers_used += transfer.timers;
        settle_timers(s);
    }
}

// Uniform over the block. Loads bypass L1, because another GPU may have written the source.
RF_FN void copy_records(u64 to, u64 from, u64 bytes) {
#pragma unroll 4
    for (u64 at = threadIdx.x * 16ull; at < bytes; at += THREADS * 16ull) {
        *reinterpret_cast<ulonglong2 *>(to + at) = load_keys(reinterpret_cast<const void *>(from + at));
    }
    // Release: pairs with the fence in `take_order` of the worker that restores the shard.
    fence_system();
    __syncthreads();
}

// Uniform over the block. An absent device gets no token, so a restore there is refused.
RF_FN void stage_records(const Params &p, const Transfer &transfer, u32 device) {
    const u64 fabric = p.peer_rings[device];
    if (fabric == 0) return;
    copy_records(fabric + transfer.staged_at, p.arena + transfer.records_at, transfer.copy_bytes);
    if (threadIdx.x == 0) {
        store_system(reinterpret_cast<u64 *>(fabric + transfer.token_at), transfer.token);
        fence_system();
    }
}

// One thread: the op that is ordered of this worker, or 0.
RF_FN u32 take_order(u32 me, Transfer &transfer) {
    const u32 order = load_system(&transfer.order), op = order >> 16;
    if (op == 0 || (order & 0xffff) != me) return 0;
    // Acquire: the host's copies before the order, of the transfer and of records, had ended when it wrote this word.
    fence_system();
    store_system(&transfer.order, 0u);
    return op;
}

// One thread: closes or opens the shard, if that is possible. Gives the op that was carried out, or 0.
RF_FN u32 carry_out(const Params &p, Shared &s, u32 me, Transfer &transfer, u32 op) {
    u32 *owner = &reinterpret_cast<ShardEntry *>(p.shards)[transfer.shard].worker;
    u32 *live = reinterpret_cast<u32 *>(p.live) + transfer.shard;
    if (op == TRANSFER_FREEZE || op == TRANSFER_THAW) {
        transfer.done = op == TRANSFER_FREEZE && load_relaxed(owner) == me;
        s.frozen = (s.frozen & HALTED) | (transfer.done ? LENT_TO_HOST : 0);
        return op;
    }
    if (op == TRANSFER_REPLACE) return op;
    const bool is_possible = op == TRANSFER_TAKE    ? load_relaxed(owner) == me
                             : op == TRANSFER_CLOSE ? load_relaxed(live) == 0
                                                    : transfer.timers == 0 || s.timers_used + transfer.timers <= timer_limit(s, transfer.actors);
    if (!is_possible) return 0;
    store_relaxed(owner, op == TRANSFER_GIVE ? me : NONE);
    const u32 before = load_relaxed(live);
    store_relaxed(live, transfer.actors);
    transfer.actors = before;
    transfer.done = 1;
    return op;
}

// Uniform over the block, before the worker reads which shards it has. The release of `tables_seen` publishes what is written here.
RF_SLOW void transfer_shard(const Params &p, Shared &s, u32 me) {
    Transfer &transfer = *reinterpret_cast<Transfer *>(p.transfer);
    if (threadIdx.x == 0) s.scratch = take_order(me, transfer);
    __syncthreads();
    const u32 op = s.scratch;
    if (op == TRANSFER_GIVE) grow_timers(p, s, me, transfer.timers);
    if (threadIdx.x == 0) s.later_count = op == 0 ? 0 : carry_out(p, s, me, transfer, op);
    __syncthreads();
#if RF_DEVICES > 1
    if (s.later_count == TRANSFER_TAKE && transfer.copy_bytes != 0) {
        stage_records(p, transfer, p.device);
        if (transfer.peer != p.device) stage_records(p, transfer, (u32)transfer.peer);
    }
    if (s.later_count == TRANSFER_GIVE && transfer.copy_bytes != 0) {
        copy_records(p.arena + transfer.records_at, p.rings + transfer.staged_at, transfer.copy_bytes);
    }
#endif
    if (s.later_count == TRANSFER_REPLACE) {
        const KeyTable table = table_at(p, transfer.table, sets_of(p)[transfer.set_place].record_units);
        clear_units(table.records, units_of(table));
        if (threadIdx.x == 0) enter_table(p, transfer.shard, table);
    }
    if (s.later_count == TRANSFER_TAKE) take_timers(p, s, me, transfer);
    if (s.later_count == TRANSFER_GIVE) give_timers(p, s, me, transfer);
    __syncthreads();
}
