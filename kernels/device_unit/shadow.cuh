// A worker's part of a shadow (C5): it halts, and copies its shards, its timers and the messages that it has in flight to a part of the
// arena. The host reads that while the worker runs again (node/cuda/src/shadow.rs).
//
// The host writes the order and then announces a table version; workers follow it whenever they adopt one, so rounds pay nothing for it.
// A worker that cannot halt yet, or has something to publish, says so in its report, and the host announces another version.
//
// The order to copy comes when every worker of every device of the group has halted and published its heads. From then on the messages in
// flight are exactly the positions of each outbound ring between that head and the virtual tail, and the held ones.
#pragma once
#include "overflow.cuh"
#include "transfer.cuh"

RF_FN const ShadowTask &shadow_task(const Params &p, u32 me) { return reinterpret_cast<const ShadowTask *>(p.shadow + SHADOW_TASKS_AT)[me]; }
RF_FN ShadowReport &shadow_report(const Params &p, u32 me) {
    return reinterpret_cast<ShadowReport *>(p.shadow + SHADOW_TASKS_AT + WORKERS * sizeof(ShadowTask))[me];
}

// Copies `chunks` of 16 bytes with `threads` threads, of which this is number `t`. Four loads are under way before the first store.
RF_SLOW void copy_chunks(u64 to, u64 from, u64 chunks, u32 t, u32 threads) {
    ulonglong2 *target = reinterpret_cast<ulonglong2 *>(to);
    const ulonglong2 *source = reinterpret_cast<const ulonglong2 *>(from);
    u64 at = t;
#pragma unroll 1
    for (; at + 3 * threads < chunks; at += 4 * threads) {
        ulonglong2 words[4];
#pragma unroll
        for (u32 k = 0; k < 4; k++) words[k] = load_keys(source + at + k * threads);
#pragma unroll
        for (u32 k = 0; k < 4; k++) target[at + k * threads] = words[k];
    }
#pragma unroll 1
    for (; at < chunks; at += threads) target[at] = load_keys(source + at);
}

// Packs the active actors of a table into the first places of `to`, which is laid out like a table but cannot be searched. Returns whether
// they had room. Uniform over the block.
RF_FN bool pack_actors(Shared &s, const KeyTable &from, const KeyTable &to) {
    if (threadIdx.x == 0) {
        s.later_count = 0;
        to.head()->last = from.head()->last;
    }
    __syncthreads();
    RecordHeader last = {0, 0};
#pragma unroll 1
    for (u32 at = threadIdx.x; at < from.capacity + APART; at += THREADS) {
        u32 index = at - from.capacity + to.capacity;
        if (at < from.capacity) {
            const u64 word = __ldcg(from.words() + at);
            if (word <= LEFT) continue;
            const u64 hlc = from.header(at)->hlc;
            if (is_dormant(hlc)) {
                // C6: as in a sweep.
                if (hlc > last.hlc) last.hlc = hlc;
                continue;
            }
            if ((index = atomicAdd(&s.later_count, 1)) >= to.capacity) continue;
            to.words()[index] = word;
        }
        copy_chunks(reinterpret_cast<u64>(to.header(index)), reinterpret_cast<u64>(from.header(at)), from.record_bytes / 16, 0, 1);
    }
    if (last.hlc != 0) raise_word(&to.head()->last.hlc, last.hlc);
    __syncthreads();
    const u32 packed = s.later_count;
#pragma unroll 1
    for (u32 at = packed + threadIdx.x; at < to.capacity; at += THREADS) to.words()[at] = FREE;
    __syncthreads();
    return packed <= to.capacity;
}

// Returns whether every shard of the task is open here and had room. Uniform over the block.
RF_SLOW bool shadow_shards(const Params &p, Shared &s, const ShadowTask &task) {
    bool is_whole = true;
#pragma unroll 1
    for (u32 k = 0; k < task.shards; k++) {
        const ShadowShard shard = reinterpret_cast<const ShadowShard *>(p.arena + task.shards_at)[k];
        const KnownShard *here = shard_here(s, shard.index);
        if (here == nullptr) return false;
        const KeyTable from = table_of(p, *here), to = table_at(p, shard.table, here->record_units);
        if (shard.is_hashed) is_whole &= pack_actors(s, from, to);
        else copy_chunks(to.records, from.records, to.capacity * to.record_bytes / 16, threadIdx.x, THREADS);
    }
    return is_whole;
}

// All of the worker's timers, in no order. Returns how many there are. Uniform over the block.
RF_SLOW u32 shadow_timers(const Params &p, Shared &s, u32 me, const ShadowTask &task) {
    if (threadIdx.x == 0) s.later_count = 0;
    __syncthreads();
#pragma unroll 1
    for (u32 slot = threadIdx.x; slot < s.timers_high; slot += THREADS) {
        const Timer &timer = timer_at(p, me, slot);
        const u32 index = timer.due_ms == 0 ? NONE : atomicAdd(&s.later_count, 1);
        if (index >= task.timers) continue;
        MovedTimer &moved = reinterpret_cast<MovedTimer *>(p.arena + task.timers_at)[index];
        copy_message(moved.envelope, timer.envelope);
        moved.due_ms = timer.due_ms;
        moved.number = timer.number;
    }
    __syncthreads();
    const u32 timers = s.later_count;
    __syncthreads();
    return timers;
}

RF_FN u32 waiting_for(const Shared &s, u32 ring) { return s.out_overflow[ring] + s.out_waiting[ring]; }

// The slots that this worker has sent to a ring, or holds, and that nobody has taken. `heads` is its row of consumed heads.
RF_FN u32 in_flight_on(const Params &p, const Shared &s, const u32 *heads, u32 ring) {
    if (ring == HELD) return waiting_for(s, ring);
    const bool is_open = ring != EGRESS && (DEVICES == 1 || (p.absent >> ring / WORKERS & 1) == 0);
    return is_open ? s.out_tail[ring] - load_peer(heads + ring) : 0;
}

// Copies the `slots` in flight on a ring, oldest first, with a team as in copy_chunks(). The spill is linked.
RF_SLOW void shadow_ring(const Params &p, const Shared &s, u32 me, u32 ring, u32 slots, u64 to, u32 t, u32 threads) {
    const u32 spilled = s.out_tail[ring] - s.out_waiting[ring];
    u32 at = s.out_tail[ring] - slots;
#pragma unroll 1
    for (u32 step; at != overflow_front(s, ring); at += step, to += step * sizeof(Envelope)) {
        const u32 slot = at & (RING_SLOTS - 1);
        step = min(overflow_front(s, ring) - at, RING_SLOTS - slot);
        copy_chunks(to, s.out_base[ring] + (u64)slot * sizeof(Envelope), step * 4, t, threads);
    }
    u32 page = queue_of(p, me, ring).first_page;
#pragma unroll 1
    for (u32 step; at != spilled; at += step, to += step * sizeof(Envelope), page = next_page(p, page)) {
        step = min(spilled - at, PAGE_MESSAGES - at % PAGE_MESSAGES);
        copy_chunks(to, reinterpret_cast<u64>(queued_message(p, page, at)), step * 4, t, threads);
    }
#pragma unroll 1
    for (u32 k = t; k < s.out_waiting[ring]; k += threads)
        copy_message(reinterpret_cast<Envelope *>(to) + k, spill_of(p, me) + (u64)spilled_slot(p, me, ring, at + k) * sizeof(Envelope));
}

// A warp copies each ring for which nothing waits, and the block the others. Returns how many slots there are. Uniform over the block.
RF_SLOW u32 shadow_messages(const Params &p, Shared &s, u32 me, const u32 *heads, const ShadowTask &task) {
    const u64 to = p.arena + task.messages_at;
    const u32 lane = threadIdx.x & 31;
    if (threadIdx.x == 0) s.later_count = 0;
    link_spill(p, s, me);
#pragma unroll 1
    for (u32 ring = threadIdx.x >> 5; ring < PEERS; ring += WARPS) {
        const u32 slots = __shfl_sync(~0u, waiting_for(s, ring) == 0 ? in_flight_on(p, s, heads, ring) : 0, 0);
        if (slots == 0) continue;
        const u32 first = __shfl_sync(~0u, lane == 0 ? atomicAdd(&s.later_count, slots) : 0, 0);
        if (first + slots <= task.messages) shadow_ring(p, s, me, ring, slots, to + (u64)first * sizeof(Envelope), lane, 32);
    }
    __syncthreads();
    u32 first = s.later_count;
#pragma unroll 1
    for (u32 ring = 0; ring < SPILL_RINGS; ring++) {
        const u32 slots = waiting_for(s, ring) == 0 ? 0 : in_flight_on(p, s, heads, ring);
        if (slots == 0) continue;
        if (first + slots <= task.messages) shadow_ring(p, s, me, ring, slots, to + (u64)first * sizeof(Envelope), threadIdx.x, THREADS);
        first += slots;
    }
    __syncthreads();
    return first;
}

// Reports whether the worker has halted with everything published, and the most that a copy will take. Uniform over the block.
RF_FN void report_halt(const Params &p, Shared &s, u32 me, const u32 *heads) {
    constexpr u32 UNPUBLISHED = 1u << 31;
#pragma unroll 1
    for (u32 ring = threadIdx.x; ring < SPILL_RINGS; ring += THREADS) {
        atomicAdd(&s.later_count, in_flight_on(p, s, heads, ring));
        if (ring < INBOUND && s.in_head[ring] + s.in_take[ring] != s.in_published[ring]) atomicOr(&s.later_count, UNPUBLISHED);
    }
    __syncthreads();
    if (threadIdx.x != 0) return;
    ShadowReport &report = shadow_report(p, me);
    report.order = SHADOW_HALT;
    report.is_done = (s.frozen & HALTED) != 0 && s.later_count < UNPUBLISHED && s.out_published[EGRESS] == s.out_tail[EGRESS];
    report.timers = s.timers_used;
    report.messages = s.later_count;
}

// Uniform over the block, as the last step of adopting a version. The release of `tables_seen` publishes the report and the copy.
RF_SLOW void follow_shadow_order(const Params &p, Shared &s, u32 me, const u32 *heads) {
    ShadowReport &report = shadow_report(p, me);
    __syncthreads();
    if (threadIdx.x == 0) {
        const u32 order = load_system(reinterpret_cast<const u32 *>(p.shadow));
        // Acquire: the host's copies of the task had ended when it wrote this word, and it had seen every worker's heads published.
        if (order != 0) fence_system();
        bool halts = order != 0 && (s.job_next == 0 || s.job_next == NONE);
#if RF_BULK
        s.gather_paused = order != 0;
        halts &= s.gather_copied == 0;
#endif
        s.frozen = (s.frozen & ~HALTED) | (halts ? HALTED : 0);
        s.scratch = order == SHADOW_COPY && report.order == SHADOW_COPY ? 0 : order;
        s.later_count = 0;
    }
    __syncthreads();
    const u32 order = s.scratch;
    if (order == SHADOW_HALT) report_halt(p, s, me, heads);
    if (order == SHADOW_COPY) {
        const ShadowTask &task = shadow_task(p, me);
        const bool has_shards = shadow_shards(p, s, task);
        const u32 timers = shadow_timers(p, s, me, task), messages = shadow_messages(p, s, me, heads, task);
        if (threadIdx.x == 0) {
            report.order = SHADOW_COPY;
            report.is_done = has_shards && timers <= task.timers && messages <= task.messages;
            report.timers = timers;
            report.messages = messages;
            report.now_ms = s.now_ns / 1000000;
        }
    }
    __syncthreads();
}
