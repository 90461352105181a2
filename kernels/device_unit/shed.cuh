// Shedding (C9): when the memory budget is exhausted, the host names a set. Each worker then dead-letters the newer half of what that set
// has in each overflow queue. Other messages keep their order and move up to close the gaps. A long message is dropped whole, and only if all
// of it is in the queue.
#pragma once
#include "overflow.cuh"

// Messages of a set in a queue. One warp.
RF_FN u32 count_queued(const Params &p, const Shared &s, u32 me, u32 ring, u32 set) {
    const u32 lane = threadIdx.x & 31, first = overflow_front(s, ring), end = first + s.out_overflow[ring];
    u32 page = queue_of(p, me, ring).first_page, found = 0;
#pragma unroll 1
    for (u32 at = first; at != end;) {
        const u32 step = step_size(at, end - at);
        mark_progress(p, MARK_LONG_STEP);
        found += lane < step && charged_set(*queued_message(p, page, at + lane)) == set;
        at += step;
        if (at % PAGE_MESSAGES == 0) page = next_page(p, page);
    }
    return __reduce_add_sync(~0u, found);
}

// Removes the newer half of a set's `found` slots in place, frees the pages that this empties, and returns how many it removed. One warp.
RF_FN u32 compact_queue(const Params &p, Shared &s, u32 me, u32 ring, u32 set, u32 found) {
    OverflowQueue &queue = queue_of(p, me, ring);
    const u32 lane = threadIdx.x & 31, below = (1u << lane) - 1;
    const u32 first = overflow_front(s, ring), end = first + s.out_overflow[ring];
    u32 read_page = queue.first_page, write_page = read_page, last_page = NONE, write_at = first, seen = 0;
    const Envelope *front = queued_message(p, read_page, first);
    const u32 spared = max(found / 2, charged_set(*front) == set && is_continuation(front->bits) ? slots_after(*front) + 1 : 0u);
#pragma unroll 1
    for (u32 at = first; at != end;) {
        // Neither cursor leaves its page within a step.
        const u32 step = min(step_size(at, end - at), PAGE_MESSAGES - write_at % PAGE_MESSAGES);
        mark_progress(p, MARK_LONG_STEP);
        Envelope e = {};
        if (lane < step) copy_message(&e, queued_message(p, read_page, at + lane));
        const bool matches = lane < step && charged_set(e) == set;
        const u32 matching = __ballot_sync(~0u, matches);
        // All slots of a message agree on where its last one is.
        const u32 last = seen + __popc(matching & below) + slots_after(e);
        const bool drops = matches && last >= spared && last < found;
        const u32 dropping = __ballot_sync(~0u, drops), kept = step - __popc(dropping);
        __syncwarp(); // all lanes have read before the first writes
        if (lane < step && !drops) copy_message(queued_message(p, write_page, write_at + lane - __popc(dropping & below)), &e);
        if (drops && (dropping & below) == 0) dead_letter(p, s, set, RINGFLEET_DEAD_OVERLOADED, e, __popc(dropping));
        seen += __popc(matching);
        at += step;
        if (at % PAGE_MESSAGES == 0) read_page = next_page(p, read_page);
        if (kept == 0) continue;
        last_page = write_page;
        write_at += kept;
        if (write_at % PAGE_MESSAGES == 0) write_page = next_page(p, write_page);
    }
    __syncwarp();
    if (lane != 0) return end - write_at;
    u32 page = last_page == NONE ? queue.first_page : next_page(p, last_page);
#pragma unroll 1
    for (u32 freed = last_page; freed != queue.last_page;) {
        freed = page;
        page = next_page(p, freed);
        free_page(p, freed);
    }
    queue.last_page = last_page;
    return end - write_at;
}

// Moves the positions of a ring's spilled messages, all linked, down by `gap`. They are unlinked afterwards. One warp.
RF_FN void renumber_spilled(const Params &p, Shared &s, u32 me, u32 ring, u32 gap) {
    const u32 lane = threadIdx.x & 31, waiting = s.out_waiting[ring], first = s.out_tail[ring] - waiting;
#pragma unroll 1
    for (u32 k = lane; k < waiting; k += 32)
        spill_fresh_of(p, me)[atomicAdd(&s.spill_fresh, 1)] = make_uint2(spilled_slot(p, me, ring, first + k) << RING_BITS | ring, first + k - gap);
    unlink_spilled(p, s, me, ring, waiting);
    if (lane != 0) return;
    s.out_waiting[ring] = waiting;
    const u32 tail = s.out_tail[ring] -= gap;
    // Acknowledgements wait for these positions, which may not exist any more.
    if (ring == EGRESS && !is_past(tail, s.noted_tail)) s.noted_tail = tail;
    if (ring == EGRESS && !is_past(tail, s.flush_tail)) s.flush_tail = tail;
}

// Carries out the host's order, if it is new. Uniform over the block, between two batches, with nothing left to drain.
RF_SLOW void shed_overflow(const Params &p, Shared &s, u32 me) {
    const u32 done = s.shed_order;
    __syncthreads();
    if (threadIdx.x == 0) s.shed_order = load_system(&pool_of(p)->shed_order);
    __syncthreads();
    if (s.shed_order == done) return;
    const u32 set = s.shed_order & 0xffff;
    link_spill(p, s, me);
#pragma unroll 1
    for (u32 ring = threadIdx.x >> 5; ring < SPILL_RINGS; ring += WARPS) {
        const u32 found = count_queued(p, s, me, ring, set);
        if (found == 0) continue;
        const u32 dropped = compact_queue(p, s, me, ring, set, found);
        renumber_spilled(p, s, me, ring, dropped);
        if ((threadIdx.x & 31) != 0) continue;
        s.out_overflow[ring] -= dropped;
        atomicSub(&s.overflow_live, dropped);
        atomicSub(&pool_of(p)->messages, dropped);
        atomicSub(reinterpret_cast<u32 *>(p.backlog) + set, dropped);
        count(s, RF_COUNTER(spill_now), ~dropped + 1);
    }
    __syncthreads();
    link_spill(p, s, me);
}
