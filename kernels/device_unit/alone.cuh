// The low-latency path of a lightly loaded worker (C2, C3, C7). Its first warp polls, handles and publishes by itself, while the other warps
// wait at a barrier. A message between idle workers thus passes no block barrier. If it arrives by doorbell (bell_lanes.cuh), it also
// avoids the sender's fence and the receiver's acquire.
//
// The warp handles only ordinary messages. For a table change, a spill, a due timer, the end of the lease, or more messages than lanes,
// it hands over to the block, in the state that the block leaves between two of its own rounds.
#pragma once
#include "chores.cuh"
#include "jobs.cuh"
#include "pack.cuh"
#include "steal.cuh"
#include "timing.cuh"

#if RF_PROFILE
#define RF_PHASE(n)                                                                                                    \
    do {                                                                                                               \
        if (threadIdx.x == 0) {                                                                                        \
            const u64 now = clock64();                                                                                 \
            s.phase[n] += now - phase_began;                                                                           \
            phase_began = now;                                                                                         \
        }                                                                                                              \
    } while (0)
#else
#define RF_PHASE(n) RF_TIMED(end_phase<n>(p, s, me))
#endif

// What the router relays, and the time: one lane, once a round.
RF_FN void read_page(const Params &p, Shared &s) {
    const DevicePage *page = device_of(p);
    const u32 stop = load_relaxed(&page->stop), tables = load_relaxed(&page->tables_version);
    const u32 sorts = load_relaxed(&page->sorts_egress);
    const u64 lease_ns = load_relaxed(&page->lease_deadline_ns), offset_ns = load_relaxed(&page->wall_offset_ns);
    if (TIMER_SENDS != 0) {
        const u32 extra = load_relaxed(&pool_of(p)->timers_extra), paused = load_relaxed(&pool_of(p)->timers_paused);
        s.timers_extra = extra;
        s.timers_paused = paused;
    }
#if RF_WIDE
    look_for_offers(p, s);
#endif
    mark_progress(p, MARK_ROUND);
    s.stop = stop;
    s.sorts_egress = sorts;
    s.tables_wanted = tables;
    s.lease_ns = lease_ns;
    s.wall_offset_ns = offset_ns;
    s.now_ns = timer_ns();
    const u64 now_ms = (s.now_ns + offset_ns) / 1000000;
    s.now_hlc = hlc_from_ms(now_ms);
    s.limit_hlc = hlc_limit(now_ms);
}

// Whether the worker is in no state that a single warp does not know. Read behind a barrier, with nothing unpublished.
RF_FN bool is_plain(const Shared &s) {
#if RF_WIDE
    if (s.wide.linger != 0) return false;
#endif
#if RF_BULK
    if (s.gather_ring != NONE) return false;
#endif
    return s.stop == 0 && s.tables_wanted == s.tables_version && s.now_ns < s.lease_ns && all_waiting(s) == 0 &&
           s.now_ns < s.chores_ns && s.frozen == 0 && s.job_ring == NONE &&
           !timers_are_due(s) && !timers_should_grow(s) && !timers_should_shrink(s);
}

static constexpr u32 LANE_RINGS = (RINGS_CAP + 31) / 32; // of a lane: ring k * 32 + lane
static constexpr u32 PAGE_LOOK = 16;                   // polls between two looks at the page and the time
static constexpr u32 IDLE_POLLS = 16;                  // without a find, count as one round of bounded mode

// A bit for each of a lane's rings.
template <bool WIDE> struct MaskOf { using Type = u32; };
template <> struct MaskOf<true> { using Type = u64; };
using LaneMask = MaskOf<(LANE_RINGS > 32)>::Type;
RF_FN u32 lowest_bit(LaneMask mask) { return LANE_RINGS > 32 && (u32)mask == 0 ? 31 + __ffs((u32)((u64)mask >> 32)) : __ffs((u32)mask) - 1; }

// The batch is staged.
RF_FN void begin_alone(Shared &s, u32 end) {
    if (threadIdx.x == 0) {
        s.batch = end;
        s.egress_used = 0;
        s.roomy_ns = s.now_ns;
        check_timer_room(s);
        s.hot_next = 0;
        open_round(s);
    }
    __syncwarp();
}

// What a batch of one has sent first is told to its receiver at once, if it is the next of its ring that is published. Behind close_round().
RF_SLOW void ring_alone(const Params &p, Shared &s, u32 me) {
    const u32 place = s.batch == 1 && s.may_publish ? s.record[0] : NONE;
    if (place & SPILLED) return; // also NONE
    const u32 ring = place >> SLOT_BITS, position = s.out_published[ring];
    if (((position ^ place) & (outbound_slots(ring) - 1)) != 0) return;
    const uint4 chunk = s.stage[chunk_at(0, threadIdx.x & 3)];
#if RF_CLUSTER > 1
    const u32 worker = ring - own_peer(p, 0);
    if (worker < WORKERS && worker / CLUSTER == me / CLUSTER) {
        const uint4 part = bell_chunk(chunk, own_peer(p, me), position);
        if (threadIdx.x < BELL_CHUNKS) store_cluster_16(in_block(s.near_bell, worker) + threadIdx.x, part);
        return;
    }
#endif
    if (ring == EGRESS) ring_bell(reinterpret_cast<uint4 *>(host_of(p)->egress_bell), chunk, me, position);
    else ring_bell(bell_at(p, ring), chunk, own_peer(p, me), position);
}

#if RF_CLUSTER > 1
// Looks at the doorbell in shared memory for about as long as one poll of global memory takes. Returns whether `bell` has a message now.
RF_FN bool hear_cluster(Shared &s, uint4 &bell) {
    constexpr u32 LOOKS = 8;
    const u32 lane = threadIdx.x;
#pragma unroll 1
    for (u32 look = 0; look < LOOKS; look++) {
        if (lane < BELL_CHUNKS) bell = load_cluster_16(s.near_bell + lane);
        if (!__any_sync(~0u, lane == 4 && bell.y < INBOUND && bell.x == s.in_head[bell.y]) || !bell_is_new(bell, s.now_hlc)) continue;
        if (lane == 0) count(s, RF_COUNTER(cluster_in));
        return true;
    }
    return false;
}
#endif

// What stage_alone() found.
struct Found {
    u32 round;
    bool staged;
};

// Polls until something is there, and stages it. Not staged: there is something for the block, which is untouched. One warp.
//
// Half of the time between two polls is part of every hop, so the loop reads nothing but what it polls for.
RF_SLOW Found stage_alone(const Params &p, Shared &s, u32 me, u32 round) {
    const u32 lane = threadIdx.x, *tails = tails_of(p, me);
    const uint4 *line = bell_at(p, own_peer(p, me)) + lane;
    u32 heads[LANE_RINGS], ready[LANE_RINGS], all = 0;
#pragma unroll
    for (u32 k = 0; k < LANE_RINGS && has_rings(k); k++) heads[k] = k * 32 + lane < INBOUND ? s.in_head[k * 32 + lane] : 0;
    uint4 bell = make_uint4(0, 0, 0, 0);
    bool rung = false;
    for (u32 idle = 1; all == 0; idle++) {
        // Bounded mode ends in the block's loop.
        if (p.rounds_max != 0 && round >= p.rounds_max) return {round, false};
#pragma unroll
        for (u32 k = 0; k < LANE_RINGS && has_rings(k); k++) ready[k] = k * 32 + lane < INBOUND ? load_peer(&tails[k * 32 + lane]) : 0;
#if RF_CLUSTER > 1
        // While those loads are under way, but not before the first look at the page.
        if (idle != 1 && (rung = hear_cluster(s, bell))) break;
#endif
        if (lane < BELL_CHUNKS) bell = load_peer_16(line);
        const bool look = idle % PAGE_LOOK == 1;
        if (look && lane == 31) read_page(p, s);
        u32 mine = 0;
#pragma unroll
        for (u32 k = 0; k < LANE_RINGS && has_rings(k); k++) {
            ready[k] = k * 32 + lane < INBOUND ? ring_ready(ready[k], heads[k]) : 0;
            mine += ready[k];
        }
        // The bell's position is the next of its ring.
        const bool next = lane == 4 && bell.y < INBOUND && bell.x == s.in_head[bell.y];
        __syncwarp();
        if (look && !is_plain(s)) return {round, false};
        if (__any_sync(~0u, mine != 0)) all = __reduce_add_sync(~0u, mine);
        else if (__any_sync(~0u, next)) rung = bell_is_new(bell, s.now_hlc);
        if (rung) break;
        if (all > ALONE_MAX) return {round, false};
        if (all == 0) {
            round += idle % IDLE_POLLS == 0;
            // The wait is short: it leaves the memory to the others, and costs a message little.
            if (idle > 32768) pause_ns(50);
            __syncwarp();
        }
    }
    round++;
    if (rung) {
        const u32 ring = __shfl_sync(~0u, bell.y, 4);
        if (lane < 4) s.stage[chunk_at(0, lane)] = bell;
        if (lane == 4) {
            s.in_from[ring] = 0;
            s.in_take[ring] = 1;
        }
        begin_alone(s, 1);
        return {round, true};
    }
    // Acquire: pairs with the fence of the sender's round; for the whole warp by the barrier behind it.
    LaneMask rings = 0;
#pragma unroll
    for (u32 k = 0; k < LANE_RINGS && has_rings(k); k++) {
        if (ready[k] != 0) load_peer_acquire(&tails_of(p, me)[k * 32 + lane]);
        rings |= (LaneMask)(__any_sync(~0u, ready[k] != 0) ? 1u : 0u) << k;
    }
    __syncwarp();
    u32 end = 0;
#pragma unroll
    for (u32 k = 0; k < LANE_RINGS && has_rings(k); k++) {
        if ((rings >> k & 1) == 0) continue;
        for (u32 left = __ballot_sync(~0u, ready[k] != 0); left != 0; left &= left - 1) {
            const u32 from = __ffs(left) - 1, take = __shfl_sync(~0u, ready[k], from), ring = k * 32 + from;
            const u32 head = s.in_head[ring], mask = inbound_slots(ring) - 1;
            const char *base = inbound_base(p, me, ring);
            for (u32 c = lane; c < take * 4; c += 32)
                copy_async_16(&s.stage[chunk_at(end + (c >> 2), c & 3)],
                              base + (u64)((head + (c >> 2)) & mask) * sizeof(Envelope) + (c & 3) * 16);
            if (lane == from) {
                s.in_from[ring] = end;
                s.in_take[ring] = take;
            }
            end += take;
        }
    }
    copy_async_wait();
    begin_alone(s, end);
    return {round, true};
}

// Publishes what the warp has done, if the lease allows it. Behind close_round(). Each lane looks at its rings first, all loads under
// way at once: few have changed.
RF_SLOW void publish_alone(const Params &p, Shared &s, u32 me) {
    if (!s.may_publish) return;
    export_alone(p, s, me);
    LaneMask changed = 0;
#pragma unroll
    for (u32 k = 0; k < LANE_RINGS && has_rings(k); k++) {
        const u32 ring = k * 32 + threadIdx.x;
        if (ring < INBOUND && (s.in_take[ring] != 0 || s.out_tail[ring] != s.out_published[ring] || ring == EGRESS))
            changed |= (LaneMask)1 << k;
    }
    fence_round(s);
#pragma unroll 1
    for (; changed != 0; changed &= changed - 1) {
        const u32 ring = lowest_bit(changed) * 32 + threadIdx.x;
        publish_outbound(p, s, me, ring);
        publish_inbound(p, s, me, ring);
    }
    __syncwarp();
}
