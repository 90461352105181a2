// Overflow queues: the growable tier behind a worker's fixed spill (C3, C9).
//
// The positions of an outbound ring, oldest first:
//
//   | in the ring | overflow queue (`out_overflow`) | spill (`out_waiting`) | <- `out_tail`
//
// Handlers only write to the ring and the spill. When the spill is nearly full, the worker evicts its oldest messages to the back of the
// overflow queues, between two batches. A queue is a linked list of pool pages, and position p lies at p % PAGE_MESSAGES of its page.
// One warp works on a queue at a time, a lane per message.
#pragma once
#include "spill.cuh"

static constexpr u32 PAGE_MESSAGES = PAGE_BYTES / sizeof(Envelope);
// Messages evicted per ring and round. Bounds the length of a round.
static constexpr u32 EVICT_MAX = 4096;

RF_FN OverflowQueue &queue_of(const Params &p, u32 me, u32 ring) {
    return reinterpret_cast<OverflowQueue *>(p.overflow_queues)[me * SPILL_RINGS + ring];
}
RF_FN Envelope *queued_message(const Params &p, u32 page, u32 position) {
    return reinterpret_cast<Envelope *>(pool_page(p, page)) + position % PAGE_MESSAGES;
}
RF_FN u32 next_page(const Params &p, u32 page) { return load_relaxed(page_link(p, page)) - 1; }
RF_FN u32 overflow_front(const Shared &s, u32 ring) { return s.out_tail[ring] - s.out_waiting[ring] - s.out_overflow[ring]; }
// How many of `wanted` messages from `position` on a warp handles in one step. They lie in one page.
RF_FN u32 step_size(u32 position, u32 wanted) { return min(wanted, 32 - position % 32); }

// The set that a queued envelope is charged to: its sender's, or the clients' if it may never be shed.
RF_FN u32 charged_set(const Envelope &e) {
    return is_control(e.bits) || e.to_set == RINGFLEET_SET_CLIENT ? RINGFLEET_SET_CLIENT : e.from_set;
}

// Adds `by` to the backlog of each lane's set. NONE: the lane has no message.
RF_FN void add_backlog(const Params &p, u32 set, u32 by) {
    const u32 same = __match_any_sync(~0u, set);
    if (set != NONE && (threadIdx.x & 31) == __ffs(same) - 1) atomicAdd(reinterpret_cast<u32 *>(p.backlog) + set, by * __popc(same));
}

// Moves up to `wanted` of a ring's oldest linked messages from the spill to its queue. One warp.
RF_FN void evict_ring(const Params &p, Shared &s, u32 me, u32 ring, u32 wanted, u32 message_limit, u32 page_limit) {
    const u32 lane = threadIdx.x & 31, first = s.out_tail[ring] - s.out_waiting[ring], queued = s.out_overflow[ring];
    OverflowQueue &queue = queue_of(p, me, ring);
    u32 page = queue.last_page, moved = 0;
    const u32 granted = __shfl_sync(~0u, lane == 0 ? reserve_up_to(&pool_of(p)->messages, wanted, message_limit) : 0, 0);
    if (granted == 0) return;
#pragma unroll 1
    while (moved < granted) {
        const u32 at = first + moved, step = step_size(at, granted - moved);
        if (queued + moved == 0 || at % PAGE_MESSAGES == 0) {
            const u32 added = __shfl_sync(~0u, lane == 0 ? allocate_page(p, page_limit) : 0, 0);
            if (added == NONE) break;
            if (lane == 0 && queued + moved == 0) queue.first_page = added;
            else if (lane == 0) store_relaxed(page_link(p, page), added + 1);
            page = added;
        }
        u32 set = NONE;
        if (lane < step) {
            const u32 slot = spilled_slot(p, me, ring, at + lane);
            Envelope e;
            copy_message(&e, spill_of(p, me) + (u64)slot * sizeof(Envelope));
            copy_message(queued_message(p, page, at + lane), &e);
            set = charged_set(e);
            spill_free_of(p, me)[atomicAdd(&s.spill_free, 1)] = slot;
        }
        add_backlog(p, set, 1);
        moved += step;
    }
    unlink_spilled(p, s, me, ring, moved);
    if (lane == 0) {
        if (moved != granted) atomicSub(&pool_of(p)->messages, granted - moved);
        queue.last_page = page;
        s.out_overflow[ring] = queued + moved;
        atomicAdd(&s.overflow_live, moved);
        atomicSub(&s.spill_live, moved);
    }
    __syncwarp();
}

// Whether the costliest message has to wait for room (frame.cuh).
RF_FN bool lacks_room(const Shared &s) { return METERED && spill_room(s) < s.cost_most; }

// Makes room in the spill, as far as budget and pool allow. `rerouting`: the messages were in a queue a moment ago, so the budget does not
// apply and the pool's reserve may be used. Uniform over the block, between two batches.
RF_SLOW void evict_spill(const Params &p, Shared &s, u32 me, bool rerouting) {
    // Short queues stay in the spill: each would occupy a whole page.
    const u32 shortest = max(s.spill_live / (2 * SPILL_RINGS), 1u);
    const u32 free_before = s.spill_free;
    link_spill(p, s, me);
#pragma unroll 1
    for (u32 ring = threadIdx.x >> 5; ring < SPILL_RINGS; ring += WARPS) {
        const u32 waiting = s.out_waiting[ring];
        if (waiting < shortest) continue;
        evict_ring(p, s, me, ring, min(waiting, EVICT_MAX), rerouting ? NONE : load_system(&pool_of(p)->message_limit),
                   rerouting ? p.pool_pages_usable : p.pool_pages_queued);
    }
    __syncthreads();
    if (threadIdx.x == 0 && (room_for_inputs(SPILL, s.spill_free) == 0 || (s.spill_free == free_before && lacks_room(s)))) {
        atomicAdd(&pool_of(p)->stalls, 1);
        count(s, RF_COUNTER(overload_rounds));
    }
    __syncthreads();
}

// Removes up to `wanted` messages, at least one, from the front of a queue; lane k gets the k-th. Returns how many. One warp.
RF_FN u32 pop_overflow(const Params &p, Shared &s, u32 me, u32 ring, u32 wanted, Envelope &e) {
    OverflowQueue &queue = queue_of(p, me, ring);
    const u32 lane = threadIdx.x & 31, at = overflow_front(s, ring), queued = s.out_overflow[ring];
    const u32 step = step_size(at, min(wanted, queued)), page = queue.first_page;
    if (lane < step) copy_message(&e, queued_message(p, page, at + lane));
    add_backlog(p, lane < step ? charged_set(e) : NONE, ~0u);
    __syncwarp();
    if (lane == 0) {
        if (step == queued || (at + step) % PAGE_MESSAGES == 0) {
            queue.first_page = next_page(p, page);
            free_page(p, page);
        }
        s.out_overflow[ring] = queued - step;
        atomicSub(&s.overflow_live, step);
        atomicSub(&pool_of(p)->messages, step);
    }
    __syncwarp();
    return step;
}

// Moves everything that has room in its ring now, from the queues and then from the spill. Uniform over the block.
RF_SLOW void drain_waiting(const Params &p, Shared &s, u32 me) {
    const u32 lane = threadIdx.x & 31;
    const bool any = s.overflow_live != 0;
    // Every thread has read the counts that the first warps are about to change.
    __syncthreads();
#pragma unroll 1
    for (u32 ring = threadIdx.x >> 5; any && ring < OUTBOUND; ring += WARPS) {
        if (s.out_overflow[ring] == 0) continue;
        const u32 slots = outbound_slots(ring), first = overflow_front(s, ring);
        const u32 end = ring_published_tail(first + s.out_overflow[ring], s.out_head[ring], slots);
        u32 messages = 0;
#pragma unroll 1
        for (u32 at = first; at != end;) {
            Envelope e = {};
            const u32 step = pop_overflow(p, s, me, ring, end - at, e);
            if (lane < step) {
                write_place(p, s, me, ring << SLOT_BITS | ((at + lane) & (slots - 1)), e);
                messages += !is_control(e.bits);
            }
            at += step;
        }
        messages = __reduce_add_sync(~0u, messages);
        if (lane == 0 && first != end) {
            count(s, RF_COUNTER(spill_now), ~messages + 1);
            count(s, ring == EGRESS ? RF_COUNTER(egress_out) : RF_COUNTER(ring_out), messages);
            atomicAdd(&pool_of(p)->drains, 1);
            if (ring == EGRESS) s.egress_used = 1;
        }
    }
    drain_spill(p, s, me);
}

RF_FN u32 all_waiting(const Shared &s) { return s.spill_live + s.overflow_live; }

// Sends up to `wanted` held messages from the overflow queue by the current routes. Returns how many. One warp.
RF_FN u32 reroute_step(const Params &p, Shared &s, u32 me, u32 wanted) {
    const u32 lane = threadIdx.x, room = s.spill_free > PEERS ? s.spill_free - PEERS : 0;
    Envelope e = {};
    const u32 step = pop_overflow(p, s, me, HELD, room == 0 ? wanted : min(wanted, room), e);
    const u32 ring = lane >= step ? NONE : room == 0 ? NO_RECORD + RINGFLEET_DEAD_OVERLOADED : reroute(p, s, e);
    const u32 same = __match_any_sync(~0u, ring), leader = __ffs(same) - 1;
    u32 position = lane == leader && ring < NO_RECORD ? atomicAdd(&s.out_tail[ring], __popc(same)) : 0;
    position = __shfl_sync(~0u, position, leader) + __popc(same & ((1u << lane) - 1));
    if (ring < NO_RECORD) {
        write_place(p, s, me, reserve_spill(p, s, me, ring, position), e);
    } else if (lane < step) {
        dead_letter(p, s, room == 0 ? e.from_set : e.to_set, ring - NO_RECORD, e);
        count(s, RF_COUNTER(spill_now), ~0u);
    }
    return step;
}

// Gives all held messages new positions, in their order, before anything else is sent by the routes that were just learned (C3). Those whose
// shard is still held go to the back of HELD. Uniform over the block, between two batches.
RF_SLOW void release_held(const Params &p, Shared &s, u32 me) {
    u32 left = s.out_overflow[HELD] + s.out_waiting[HELD];
#pragma unroll 1
    while (left != 0 && s.out_overflow[HELD] != 0) {
        if (s.spill_free < PEERS + 32) evict_spill(p, s, me, true);
        __syncthreads();
        if (threadIdx.x < 32) {
            // The worker cannot stop before all is released, so the block meets again only when the spill needs it.
            u32 released = 0;
#pragma unroll 1
            do {
                mark_progress(p, MARK_LONG_STEP);
                released += reroute_step(p, s, me, left - released);
                __syncwarp();
            } while (released != left && s.out_overflow[HELD] != 0 && s.spill_free >= PEERS + 32);
            if (threadIdx.x == 0) s.scratch = released;
        }
        __syncthreads();
        left -= s.scratch;
    }
    reroute_spilled(p, s, me, left);
    // What has room is written before it is published.
    drain_waiting(p, s, me);
}
