// A worker: the only owner of its shards' actors (C2). Handlers need no atomics and no fences. Only parallel loops leave it (steal.cuh).
//
//   export, exchange positions -> lease -> spill -> tables -> chores -> a job or timers -> choose -> stage -> frame -> resolve -> handle -> send
//        ^                                                                                                                                  |
//        +----------------------------------------------------------------------------------------------------------------------------------+
//
// Under light load one warp runs the round (alone.cuh), so a single message passes no block barrier.
//
// C9: a round takes as many inputs as room.cuh allows, so no thread ever waits for room to send.
//
// All threads of the block execute every barrier. The condition of a branch around one is read from shared memory after a barrier,
// so it is uniform.
#pragma once
#include "alone.cuh"
#include "bulk_gather.cuh"
#include "peers.cuh"
#include "sample.cuh"
#include "saved.cuh"

// Words that a worker keeps from one launch to the next: spill, timers, then these. Whatever has been taken, handled or promised stays so,
// published or not: a kernel may end while its lease is over.
static constexpr u32 SAVE_GATES = 7, SAVE_MARKERS = 8, SAVE_ABSENT = 9, SAVE_FLUSH_TAIL = 10, SAVE_FLUSH_DUE = 11, SAVE_TABLES = 12,
                     SAVE_PAGES = 13, SAVE_HELD = 14, SAVE_SHED = 17, SAVE_OVERFLOW = 18, SAVE_FROZEN = 19, SAVE_JOB = 20;
static constexpr u32 SAVE_TAILS = 23;
#define SAVE_HEADS (SAVE_TAILS + OUTBOUND)
#define SAVE_WAITING (SAVE_HEADS + INBOUND)
#define SAVE_CLOSED (SAVE_WAITING + OUTBOUND)
#define SAVE_MARKERS_OF (SAVE_CLOSED + RF_SHARDS_MAX)
#ifndef RF_PEERS_CAP
static_assert(SAVE_MARKERS_OF + DEVICES <= SAVE_WORDS, "what is kept has room");
#endif

// One thread. Only a broadcast that has begun is kept: batches find other jobs again. One from a device that was lost is lost with it.
RF_FN void resume_job(const Params &p, Shared &s, const u32 *save) {
    const u32 ring = save[SAVE_JOB];
    const bool goes_on = save[SAVE_JOB + 1] != 0 && !is_absent(p.absent | save[SAVE_ABSENT], ring);
    for (u32 i = 0; i < SCAN_WARPS; i++) s.parked[i] = goes_on && i == ring / 32 ? 1u << ring % 32 : 0;
    s.job_ring = goes_on ? ring : NONE;
    s.job_next = goes_on ? save[SAVE_JOB + 1] : 0;
    s.job_shard = save[SAVE_JOB + 2];
    s.must_cut = 0;
}

RF_SLOW void start_worker(const Params &p, Shared &s, u32 me) {
    const u32 *save = reinterpret_cast<const u32 *>(p.saves) + me * SAVE_WORDS;
    const bool again = save[0] != 0;
#pragma unroll 1
    for (u32 i = threadIdx.x; i < BUCKETS; i += THREADS) s.bucket_head[i] = NONE;
#pragma unroll 1
    for (u32 i = threadIdx.x; i < SHARDS_KNOWN; i += THREADS) s.shards[i].index = NONE;
    for (u32 i = threadIdx.x; i < INBOUND; i += THREADS) {
        s.in_published[i] = i == INGRESS ? save[SAVE_HEADS + i] : load_peer(head_at(p, i, me));
        s.in_head[i] = again ? save[SAVE_HEADS + i] : s.in_published[i];
        s.in_take[i] = s.in_from[i] = 0;
    }
    for (u32 i = threadIdx.x; i < OUTBOUND; i += THREADS) {
        const u32 published = i == EGRESS ? load_system(&host_of(p)->egress_tail[me]) : load_peer(tail_at(p, i, me));
        s.out_published[i] = published;
        s.out_tail[i] = again ? save[SAVE_TAILS + i] : published;
        s.out_head[i] = load_peer(&heads_of(p, me)[i]);
        s.out_waiting[i] = s.out_linked[i] = again ? save[SAVE_WAITING + i] : 0;
        s.out_base[i] = i == EGRESS ? p.staged_egress + egress_offset(me, 0) : slots_at(p, i, me);
    }
    for (u32 i = threadIdx.x; i < COUNTERS; i += THREADS) {
        s.counts[i] = 0;
        s.counters[i] = (reinterpret_cast<const u64 *>(p.counters) + me * (RF_COUNTERS_STRIDE / 8))[i];
    }
    for (u32 i = threadIdx.x; i < SPILL_RINGS; i += THREADS) s.out_overflow[i] = queue_of(p, me, i).saved_messages;
    if (!again) clear_spill(p, s, me);
    start_combining(s);
    // Of a ring that begins anew positions come again. No ring: what no ring could ring is not added up at every poll.
    if (threadIdx.x < BELL_CHUNKS) store_system_16(bell_at(p, own_peer(p, me)) + threadIdx.x, make_uint4(0, NONE, 0, 0));
    __syncthreads();
    start_timers(p, s, me, save);
    if (threadIdx.x == 0) {
        s.spill_live = again ? save[1] : 0;
        s.spill_free = again ? save[2] : SPILL_SLOTS;
        s.spill_free_pages = again ? save[SAVE_PAGES] : SPILL_PAGES;
        s.spill_fresh = 0;
        s.out_tail[HELD] = save[SAVE_HELD];
        s.out_waiting[HELD] = s.out_linked[HELD] = save[SAVE_HELD + 1];
        keep_held(s);
        s.overflow_live = save[SAVE_OVERFLOW];
        s.shed_order = save[SAVE_SHED];
        s.frozen = save[SAVE_FROZEN];
        resume_job(p, s, save);
#if RF_BULK
        resume_gather(p, s, me, again, p.absent | save[SAVE_ABSENT]);
#endif
        s.spill_ready = all_waiting(s) != 0;
        s.egress_used = again; // what was written before this launch is published by this one
        s.may_publish = 0;
        s.out_exported = s.out_published[EGRESS];
        s.sorts_egress = 0;
        s.ingress_told = load_system(&host_of(p)->ingress_done[me]);
        s.ingress_noted = 0;
        s.noted_tail = 0;
        s.flush_tail = save[SAVE_FLUSH_TAIL];
        s.flush_due = save[SAVE_FLUSH_DUE];
        s.tables_version = save[SAVE_TABLES];
        s.tables_wanted = again ? load_relaxed(&device_of(p)->tables_version) : 0;
        s.stop = 0;
        s.markers = save[SAVE_MARKERS];
        for (u32 i = 0; i < DEVICES; i++) s.markers_of[i] = save[SAVE_MARKERS_OF + i];
        s.gates = 0;
        s.expiry_shard = NONE;
        s.pass_ms = 0;
        s.crowded = s.spill_link = s.left_dirty = s.rounds = s.hot = s.hot_next = 0;
        s.batch = s.unsampled = 0;
        s.sample_ns = 0;
        s.has_probes = 0;
        start_spans(p, s, me);
        s.now_ns = s.roomy_ns = timer_ns();
        for (u32 i = 0; i < 8; i++) s.phase[i] = 0;
    }
    __syncthreads();
    if (DEVICES > 1) {
        if ((p.absent | save[SAVE_ABSENT]) != 0) meet_peers(p, s, me, save[SAVE_ABSENT]);
        count_given(p, s, -1);
    }
    // Heads have moved since the kernel before; markers come behind what waits.
    drain_waiting(p, s, me);
    learn_tables(p, s, me);
#pragma unroll 1
    for (u32 i = threadIdx.x; again && i < save[SAVE_GATES]; i += THREADS) {
        KnownShard *here = shard_here(s, save[SAVE_CLOSED + i]);
        if (here != nullptr) here->closed = 1;
    }
    // C7: what was drained here may be the last that this worker does for long.
    if (again && threadIdx.x >= THREADS - 32) write_counters(p, s, me);
    __syncthreads();
}

RF_FN void end_worker(const Params &p, Shared &s, u32 me) {
    u32 *save = reinterpret_cast<u32 *>(p.saves) + me * SAVE_WORDS;
#if RF_BULK
    if (threadIdx.x == 0) save_gather(p, s, me);
#endif
    if (DEVICES > 1) count_given(p, s, 1);
    link_spill(p, s, me);
    for (u32 i = threadIdx.x; i < SPILL_RINGS; i += THREADS) queue_of(p, me, i).saved_messages = s.out_overflow[i];
    for (u32 i = threadIdx.x; i < OUTBOUND; i += THREADS) {
        save[SAVE_WAITING + i] = s.out_waiting[i];
        save[SAVE_TAILS + i] = s.out_tail[i];
        save[SAVE_HEADS + i] = s.in_head[i] + s.in_take[i];
    }
    if (threadIdx.x == 0) s.later_count = 0;
    __syncthreads();
#pragma unroll 1
    for (u32 i = threadIdx.x; i < SHARDS_KNOWN; i += THREADS)
        if (s.shards[i].index != NONE && s.shards[i].closed) save[SAVE_CLOSED + atomicAdd(&s.later_count, 1)] = s.shards[i].index;
    if (threadIdx.x >= THREADS - 32) write_counters(p, s, me);
    __syncthreads();
    if (threadIdx.x == 0) {
        save[SAVE_GATES] = s.later_count;
        save[SAVE_MARKERS] = s.markers;
        for (u32 i = 0; i < DEVICES; i++) save[SAVE_MARKERS_OF + i] = s.markers_of[i];
        save[SAVE_ABSENT] = p.absent;
        save[SAVE_FLUSH_TAIL] = s.flush_tail;
        save[SAVE_FLUSH_DUE] = s.flush_due;
        save[SAVE_TABLES] = s.tables_version;
        save[0] = 1;
        save[1] = s.spill_live;
        save[2] = s.spill_free;
        save[SAVE_PAGES] = s.spill_free_pages;
        save[SAVE_HELD] = s.out_tail[HELD];
        save[SAVE_HELD + 1] = s.out_waiting[HELD];
        save[SAVE_OVERFLOW] = s.overflow_live;
        save[SAVE_SHED] = s.shed_order;
        save[SAVE_FROZEN] = s.frozen;
        save[SAVE_JOB] = s.job_ring;
        save[SAVE_JOB + 1] = s.job_next;
        save[SAVE_JOB + 2] = s.job_shard;
        save_timers(s, save);
        publish_spans(p, s, me);
        for (u32 i = 0; i < 8; i++) reinterpret_cast<u64 *>(p.profile)[me * 8 + i] = s.phase[i];
        mark_progress(p, MARK_ENDED);
        atomicAdd(&device_of(p)->ended, 1);
    }
}

#define OTHERS (INBOUND - 1) // rings that take turns
#define STEP (OTHERS > 37 ? 37u : OTHERS > 1 ? 1u : 0u)

// Free slots of the spill as new work sees them: eviction makes room only for what actors send.
RF_FN u32 free_for_new_work(const Shared &s) { return s.spill_free - min(s.spill_free, s.overflow_live); }

RF_FN void run_worker(const Params &p, Shared &s, u32 me) {
    start_worker(p, s, me);
#if RF_PROFILE
    u64 phase_began = clock64();
#endif
    const u32 own = own_peer(p, me);
    u32 start = me % OTHERS, round = 0;
    bool dirty = true, parked = false;
    Team team = {THREADS};
    while (true) {
        if (team.is_alone()) {
            Found found = {round, false};
            if (!dirty) found = stage_alone(p, s, me, round);
#if RF_WIDE
            if (found.staged && leaves_to_block(s)) found.staged = false;
#endif
            round = found.round;
            RF_TIMED(begin_timing(s));
            if (!found.staged) {
                // Back to the block, whose other warps wait here.
                if (threadIdx.x == 0) {
                    s.rounds = round;
                    s.left_dirty = dirty;
                }
                team.size = THREADS;
            }
        }
        if (!team.is_alone()) {
            if (parked) {
                __syncthreads();
                round = s.rounds;
                dirty = s.left_dirty != 0;
                parked = false;
            }
            if (p.rounds_max != 0 && round >= p.rounds_max) break;
            round++;
            RF_TIMED(begin_timing(s));
            if (dirty && s.out_tail[EGRESS] != s.out_exported) export_egress(p, s, me);
            // The worker's own ring comes first: what a worker sends to itself would otherwise wait for a turn that a hot worker
            // gives too rarely, fill the spill, and then nobody could empty it. The others rotate, so that none is always left
            // behind.
            start = start + STEP >= OTHERS ? start + STEP - OTHERS : start + STEP;
            u32 ring[THREAD_RINGS], ready[THREAD_RINGS], before[THREAD_RINGS];
#pragma unroll
            for (u32 k = 0; k < THREAD_RINGS; k++) {
                const u32 t = k * THREADS + threadIdx.x;
                const u32 turn = t - 1 + start >= OTHERS ? t - 1 + start - OTHERS : t - 1 + start;
                ring[k] = t == 0 ? own : turn < own ? turn : turn + 1;
                ready[k] = exchange_positions(p, s, me, t, ring[k], dirty);
            }
            // Read before the barrier: the first thread updates it while slower warps still decide whether to park.
            bool crowded = s.crowded != 0;
#pragma unroll
            for (u32 k = 0; k < THREAD_RINGS; k++) {
                if (s.job_ring != NONE && k * THREADS + threadIdx.x < INBOUND && is_parked(s, ring[k])) {
                    if (ring[k] == s.job_ring) s.job_ready = ready[k];
                    ready[k] = 0;
                }
#if RF_BULK
                if (s.gather_ring != NONE && k * THREADS + threadIdx.x < INBOUND) ready[k] = ready_beside_gather(s, ring[k], ready[k]);
#endif
                if (ring[k] == INGRESS && !crowded)
                    ready[k] = min(ready[k], at_least_a_message(room_for_new_work(SPILL, free_for_new_work(s), false)));
            }
            // An actor that keeps sending to its own worker must not starve the other rings.
            if (threadIdx.x == 0 && round % 4 == 0)
                ready[0] = min(ready[0], at_least_a_message(min(BATCH, room_for_inputs(SPILL, s.spill_free)) / 2));
            if (threadIdx.x == THREADS - 1) read_page(p, s);
#pragma unroll
            for (u32 k = 0; k < THREAD_RINGS; k++) before[k] = scan_ready(s, k * THREADS + threadIdx.x, ready[k]);
            const bool published = s.may_publish != 0;
            if (published) dirty = false;
            __syncthreads();
            RF_PHASE(0);
            if (s.stop != 0) break;
            if (all_ready(s) <= ALONE_MAX && !dirty && !crowded && is_plain(s)) {
                // One warp goes on alone; the others wait at the barrier above.
                __syncthreads();
                parked = true;
                if (threadIdx.x < 32) team.size = 32;
                continue;
            }
            // C2: past the lease a worker keeps everything and does nothing.
            bool leased = s.now_ns < s.lease_ns;
            const bool drain = s.spill_ready != 0, learn = s.tables_wanted != s.tables_version;
            bool evict = leased && (needs_eviction(SPILL, s.spill_free) || lacks_room(s));
            bool upkeep = drain || learn || evict;
            u32 unclaimed = free_for_new_work(s);
            if (threadIdx.x == 0) {
                if (published) s.egress_used = 0;
                s.may_publish = leased;
                open_round(s);
                s.hot = s.hot_next;
                s.hot_next = 0;
                if (!leased || room_for_new_work(SPILL, unclaimed, false) != 0) s.roomy_ns = s.now_ns;
            }
            // Before tables are learned, whose markers would else take room that belongs to what waits (spill.cuh).
            if (drain) {
                drain_waiting(p, s, me);
                dirty = true;
            }
            if (learn) {
                RF_WITH_SAVED(learn_tables(p, s, me), round, start, ring[0], ready[0], before[0], unclaimed, crowded, leased, evict);
                upkeep = dirty = true;
            }
            bool works = leased && s.frozen == 0;
#if RF_WIDE
            // Read before the next barrier, behind which the last thread may be a round ahead.
            const bool may_steal = works && s.wide.sees_offers != 0;
#endif
            if (works && s.now_ns >= s.chores_ns) {
                do_chores(p, s, me);
                works = s.spans_behind == 0;
                RF_TIMED(end_timing(p, s, me, PHASE_UPKEEP));
            }
            if (evict) evict_spill(p, s, me, false);
            if (timers_should_grow(s)) grow_timers(p, s, me, TIMER_HEADROOM);
            else if (timers_should_shrink(s)) rebuild_timers(p, s, me);
#if RF_BULK
            const bool gathers = works && should_gather(s);
            if (gathers) {
                gather(p, s, me);
                dirty = true;
            }
#else
            constexpr bool gathers = false;
#endif
            // A job and timers both need the front of the batch, so they take turns.
            const bool serve = works && s.job_ring != NONE && (round % 2 == 0 || !timers_are_due(s));
            if (serve) {
                const u32 room = crowded ? BATCH : room_for_new_work(SPILL, unclaimed, false);
                RF_WITH_SAVED(serve_job(p, s, me, room), round, start, ring[0], ready[0], before[0], unclaimed, crowded);
                upkeep = dirty = true;
            }
            u32 limit = works ? min(min(BATCH, room_for_timers(s)), at_least_a_message(room_for_inputs(SPILL, s.spill_free))) : 0;
            if (METERED && serve) limit = max(limit, s.timers_take);
            if (!serve && timers_are_due(s)) {
                u32 timers = min(limit, max(room_for_new_work(SPILL, unclaimed, crowded), crowded ? limit / 16 + 1 : 0));
                if (METERED) timers = min(timers, spill_room(s) / s.cost_most);
                if (timers != 0) fire_timers(p, s, me, timers);
            }
            u32 end = 0;
#pragma unroll
            for (u32 k = 0; k < THREAD_RINGS; k++)
                end = share_batch(s, k * THREADS + threadIdx.x, ring[k], ready[k], before[k], s.timers_take, limit);
            if (threadIdx.x == 0) {
                s.batch = end;
                // C2: emptying the memory of new shards takes time.
                if (end == 0 && (upkeep || gathers)) s.may_publish = timer_ns() < s.lease_ns;
                s.crowded = s.now_ns - s.roomy_ns > CROWDED_NS;
                check_timer_room(s);
            }
            __syncthreads();
            if (end == 0) {
                if (upkeep || gathers) {
                    if (threadIdx.x >= THREADS - 32) write_counters(p, s, me);
                    __syncthreads();
                    RF_TIMED(end_timing(p, s, me, PHASE_UPKEEP));
                }
#if RF_WIDE
                if (may_steal && !dirty) {
                    steal(p, s, me);
                    RF_TIMED(end_timing(p, s, me, PHASE_STEAL));
                }
#endif
                if (limit == 0) pause_ns(500);
                RF_PHASE(6);
                continue;
            }
        }
        dirty = true;
        RF_PHASE(1);
        if (!team.is_alone()) {
            stage_batch(p, s, me);
            __syncthreads();
#if RF_WIDE
            if (s.wide.sets != 0) limit_wide(s);
#endif
        }
        RF_PHASE(2);
        if (METERED) frame_batch(p, s, me, team);
        if (s.hands_back != 0) RF_WITH_SAVED(hand_back(p, s, me, team), round, start, team.size);
        sample_key(p, s, me);
#pragma unroll 1
        while (true) {
            resolve_batch(p, s, team);
            team.sync();
            if (s.must_cut == 0) break;
            park_rings(s, team);
        }
        RF_PHASE(3);
        if (is_ranked_first(s, team)) RF_WITH_SAVED(rank_batch(p, s, me, team), round, start, team.size);
        handle_batch(p, s, me, team);
        RF_PHASE(4);
        if (team.is_alone()) {
            if (threadIdx.x == 0) close_round(s);
            __syncwarp();
            ring_alone(p, s, me);
        }
        send_combined(p, s, me, team);
        send_batch(p, s, me, team);
        if (threadIdx.x >= team.size - 32) {
            if (threadIdx.x == team.size - 32 && !team.is_alone()) close_round(s);
            __syncwarp();
            if (team.is_alone()) {
                publish_alone(p, s, me);
                dirty = s.may_publish == 0;
            }
            if (threadIdx.x == team.size - 32) add_round(s);
#if RF_BULK
            if (threadIdx.x == team.size - 32) close_gather(s);
#endif
            __syncwarp();
            write_counters(p, s, me);
        }
        team.sync();
        RF_PHASE(5);
    }
    __syncthreads();
    end_worker(p, s, me);
}
