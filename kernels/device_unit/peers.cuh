// The loss and return of other devices of the group (C2, C3, C7, C9). The set of absent devices (`Params::absent`) changes only between
// launches, so this code runs when a worker starts or exits, and never in a round.
//
// The rings to and from an absent device are closed. Its kernel may outlive its process and keep writing to this device, so closing does
// not rely on its silence:
//
// * Inbound (C2): the head moves far ahead of the tail. No tail that the sender can still publish makes a slot ready, and no doorbell has
//   the next position. Unread messages are lost with their sender.
// * Outbound (C9): the spill drains into the closed inbound ring, which has no reader. The host has already redirected all routes.
//   Positions are stored in local memory, because the peer's may be unmapped.
// * Markers (C3): the worker sends none to the absent device, and waits for none from it.
//
// When a device returns, both sides reset their rings. Neither sends before both have done so (node/process/src/group.rs).
//
// C7: the last copy of a lost device's counters is stale. So its losses are computed from what its peers sent to it and received from it
// (`DevicePage::given`): the distance that their ring positions have moved, less the markers.
#pragma once
#include "rounds.cuh"

static constexpr u32 FAR_AHEAD = 1u << 30;
static_assert(RINGFLEET_RING_SLOTS_MAX < FAR_AHEAD, "a sender gets no further without credit");
// Where a ring begins anew: just before positions wrap, so that every test of a return meets that.
static constexpr u32 FIRST_POSITION = 0u - 1000;

// In place of what a worker has read and kept of its rings with a peer that is absent, or was in the launch before.
RF_FN void close_or_open(const Params &p, Shared &s, u32 me, u32 ring) {
    if (is_absent(p.absent, ring)) {
        s.in_head[ring] = s.in_published[ring] = load_peer(&tails_of(p, me)[ring]) + FAR_AHEAD;
        s.out_base[ring] = reinterpret_cast<u64>(inbound_base(p, me, ring));
        return;
    }
    s.in_head[ring] = s.in_published[ring] = s.out_tail[ring] = s.out_head[ring] = s.out_published[ring] = FIRST_POSITION;
    // Released by the fence before `tables_seen` (learn_tables), which the host waits for.
    store_peer(&tails_of(p, me)[ring], FIRST_POSITION);
    store_peer(&heads_of(p, me)[ring], FIRST_POSITION);
}

// Closes the rings with absent devices, and opens those with devices that are back. Uniform over the block, before the first round.
RF_SLOW void meet_peers(const Params &p, Shared &s, u32 me, u32 absent_before) {
    for (u32 ring = threadIdx.x; ring < PEERS; ring += THREADS)
        if (is_absent(p.absent | absent_before, ring)) close_or_open(p, s, me, ring);
    if (threadIdx.x == 0) {
        const bool waits = (int32_t)s.markers > 0;
        for (u32 device = 0; device < DEVICES; device++) {
            if ((p.absent >> device & 1) == 0) continue;
            s.markers -= s.markers_of[device];
            s.markers_of[device] = 0;
        }
        if (waits && s.markers == 0) s.flush_due = s.tables_version;
    }
    // As if the receivers took a ring's worth each time. C9: it ends when nothing moves.
    for (u32 waiting = 0; all_waiting(s) != 0 && all_waiting(s) != waiting;) {
        waiting = all_waiting(s);
        for (u32 ring = threadIdx.x; ring < PEERS; ring += THREADS)
            if (is_absent(p.absent, ring)) s.out_head[ring] = overflow_front(s, ring);
        __syncthreads();
        drain_waiting(p, s, me);
    }
    for (u32 ring = threadIdx.x; ring < PEERS; ring += THREADS)
        if (is_absent(p.absent, ring)) s.out_tail[ring] = s.out_published[ring] = s.out_head[ring] = load_peer(&heads_of(p, me)[ring]);
    __syncthreads();
}

// Adds this worker's positions to what each device was given, `sign` times: -1 when it starts, 1 when it ends. Published positions
// that wrap in between are counted there (count_lap).
RF_SLOW void count_given(const Params &p, const Shared &s, int64_t sign) {
    const u32 device = threadIdx.x;
    if (device >= DEVICES) return;
    int64_t given = -(int64_t)(int32_t)s.markers_of[device];
#pragma unroll 1
    for (u32 ring = device * WORKERS; ring < (device + 1) * WORKERS; ring++) {
        given += ring_unwrapped(s.out_published[ring], s.out_tail[ring]);
        given -= ring_unwrapped(s.in_published[ring], s.in_head[ring] + s.in_take[ring]);
    }
    add_given(p, device, sign * given);
}
