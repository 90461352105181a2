// The spill: messages that found their ring full (C3, C9). Each waits for the position that it reserved.
//
// The spilled messages of a ring have consecutive positions, up to its virtual tail. A ring drains from the lowest, at a cost proportional
// to the messages moved. A cost proportional to the backlog would make a slow worker slower still. During a batch, lanes append
// (slot, ring, position) to an unordered list (reserve_spill). Between batches, once a ring has room for more than its pages hold, the list
// is indexed: each slot is entered at its position in a page of its ring. A page holds SPILL_PAGE positions, and comes from a free stack.
//
// Messages to a shard whose route is on hold (RINGFLEET_TARGET_HOLD) wait in the same way, for the pseudo-ring HELD, which is always full.
// When the worker adopts new routes, release_held() reserves new positions for them in order. So holds add no cost to other messages.
#pragma once
#include "send.cuh"

// The page of a ring's position.
RF_FN u16 &page_at(const Params &p, u32 me, u32 ring, u32 position) {
    return reinterpret_cast<u16 *>(p.spill_table)[((u64)me * SPILL_RINGS + ring) * SPILL_TABLE + (position / SPILL_PAGE & (SPILL_TABLE - 1))];
}
RF_FN u32 *spill_page(const Params &p, u32 me, u32 page) {
    return reinterpret_cast<u32 *>(p.spill_pages) + ((u64)me * SPILL_PAGES + page) * SPILL_PAGE;
}
RF_FN u32 *free_pages_of(const Params &p, u32 me) { return reinterpret_cast<u32 *>(p.spill_free_pages) + (u64)me * SPILL_PAGES; }

RF_FN u32 spilled_slot(const Params &p, u32 me, u32 ring, u32 position) {
    return spill_page(p, me, page_at(p, me, ring, position))[position & (SPILL_PAGE - 1)];
}

// Removes the oldest `removed` positions of a ring, all linked, and frees the pages that this empties. One warp.
RF_FN void unlink_spilled(const Params &p, Shared &s, u32 me, u32 ring, u32 removed) {
    const u32 lane = threadIdx.x & 31, first = s.out_tail[ring] - s.out_waiting[ring], linked = s.out_linked[ring];
    const u32 end = first + removed, pages = removed == 0 ? 0 : ring_pages(first, end, SPILL_PAGE);
    __syncwarp();
#pragma unroll 1
    for (u32 k = lane; k < pages; k += 32) {
        const u32 at = (first / SPILL_PAGE + k) * SPILL_PAGE;
        if (removed != linked && !is_past(end, at + SPILL_PAGE)) continue;
        u16 &page = page_at(p, me, ring, at);
        free_pages_of(p, me)[atomicAdd(&s.spill_free_pages, 1)] = page;
        page = NONE16;
    }
    if (lane == 0) {
        s.out_waiting[ring] -= removed;
        s.out_linked[ring] -= removed;
    }
    __syncwarp();
}

// Before the first launch.
RF_SLOW void clear_spill(const Params &p, Shared &s, u32 me) {
#pragma unroll 1
    for (u32 i = threadIdx.x; i < SPILL_SLOTS; i += THREADS) spill_free_of(p, me)[i] = i;
#pragma unroll 1
    for (u32 i = threadIdx.x; i < SPILL_PAGES; i += THREADS) free_pages_of(p, me)[i] = i;
    uint4 *table = reinterpret_cast<uint4 *>(&page_at(p, me, 0, 0));
#pragma unroll 1
    for (u32 i = threadIdx.x; i < SPILL_RINGS * SPILL_TABLE / 8; i += THREADS) table[i] = make_uint4(~0u, ~0u, ~0u, ~0u);
}

// Puts what was spilled since the last time into the pages. Uniform over the block, between two batches.
RF_SLOW void link_spill(const Params &p, Shared &s, u32 me) {
    const uint2 *fresh = spill_fresh_of(p, me);
    const u32 count = s.spill_fresh;
    __syncthreads();
    if (threadIdx.x == 0) s.spill_fresh = 0;
    // Of its rings each thread adds the pages that are not there.
#pragma unroll 1
    for (u32 ring = threadIdx.x; ring < SPILL_RINGS; ring += THREADS) {
        if (s.out_waiting[ring] == s.out_linked[ring]) continue;
        const u32 end = s.out_tail[ring], first = end - s.out_waiting[ring] + s.out_linked[ring];
        s.out_linked[ring] = s.out_waiting[ring];
#pragma unroll 1
        for (u32 at = first; is_past(end - 1, at); at = (at / SPILL_PAGE + 1) * SPILL_PAGE) {
            u16 &page = page_at(p, me, ring, at);
            if (page == NONE16) page = (u16)free_pages_of(p, me)[atomicSub(&s.spill_free_pages, 1) - 1];
        }
    }
    __syncthreads();
#pragma unroll 1
    for (u32 i = threadIdx.x; i < count; i += THREADS) {
        const uint2 entry = fresh[i];
        spill_page(p, me, page_at(p, me, entry.x & RING_MASK, entry.y))[entry.y & (SPILL_PAGE - 1)] = entry.x >> RING_BITS;
    }
    __syncthreads();
}

// Moves a message to the place in its ring that it has reserved: 16 bytes of it.
RF_FN bool move_spilled(const Params &p, const Shared &s, u32 me, u32 ring, u32 position, u32 slot, u32 q) {
    const uint4 word = reinterpret_cast<const uint4 *>(spill_of(p, me) + (u64)slot * sizeof(Envelope))[q];
    const u32 place = ring << SLOT_BITS | (position & (outbound_slots(ring) - 1));
    reinterpret_cast<uint4 *>(address_of(p, s, me, place))[q] = word;
    return q == 1 && !is_control(word.w >> 16); // it is a message
}

// While little waits, and nothing of it in pages, the list itself is looked through.
static constexpr u32 SHORT_LIST = 2 * THREADS;

RF_FN void drain_list(const Params &p, Shared &s, u32 me) {
    uint2 *list = spill_fresh_of(p, me);
    const u32 waiting = s.spill_fresh;
    __syncthreads();
    if (threadIdx.x == 0) s.spill_fresh = s.spill_ready = 0;
    __syncthreads();
    for (u32 base = 0; base < waiting; base += THREADS) {
        const u32 i = base + threadIdx.x;
        uint2 entry = make_uint2(0, 0);
        bool keep = false;
        if (i < waiting) {
            entry = list[i];
            const u32 ring = entry.x & RING_MASK, slot = entry.x >> RING_BITS;
            keep = !ring_has_room(entry.y, s.out_head[ring], outbound_slots(ring));
            if (!keep) {
                bool message = false;
#pragma unroll
                for (u32 q = 0; q < 4; q++) message |= move_spilled(p, s, me, ring, entry.y, slot, q);
                if (message) {
                    count(s, RF_COUNTER(spill_now), ~0u);
                    count(s, ring == EGRESS ? RF_COUNTER(egress_out) : RF_COUNTER(ring_out));
                }
                spill_free_of(p, me)[atomicAdd(&s.spill_free, 1)] = slot;
                atomicSub(&s.out_waiting[ring], 1);
                if (ring == EGRESS) s.egress_used = 1;
            }
        }
        // Entries of this stretch are in registers before any of them is overwritten; kept ones never move up.
        __syncthreads();
        if (keep) list[atomicAdd(&s.spill_fresh, 1)] = entry;
        __syncthreads();
    }
    if (threadIdx.x == 0) s.spill_live = s.spill_fresh;
    __syncthreads();
}

// Moves what has room now. Uniform over the block; called whenever a ring for which something waits has got room, because
// what is published counts on it.
RF_SLOW void drain_spill(const Params &p, Shared &s, u32 me) {
    const bool as_list = s.spill_live == s.spill_fresh && s.spill_fresh <= SHORT_LIST;
    // Somewhere more has room than is in pages; or the list is long.
    const bool link = s.spill_link != 0 || s.spill_fresh > SPILL_SLOTS / 8;
    // Every thread has read what the first warps are about to change.
    __syncthreads();
    if (as_list) {
        drain_list(p, s, me);
        return;
    }
    if (link) link_spill(p, s, me);
    u32 *free_slots = spill_free_of(p, me);
    const u32 lane = threadIdx.x & 31, q = lane & 3;
    if (threadIdx.x == 0) s.spill_ready = s.spill_link = 0;
#pragma unroll 1
    for (u32 ring = threadIdx.x >> 5; ring < OUTBOUND; ring += WARPS) {
        const u32 waiting = s.out_waiting[ring];
        if (waiting == 0 || s.out_overflow[ring] != 0) continue;
        const u32 tail = s.out_tail[ring], first = tail - waiting;
        const u32 end = ring_published_tail(tail, s.out_head[ring], outbound_slots(ring)), count_moved = end - first;
        u32 messages = 0;
#pragma unroll 1
        for (u32 k = lane >> 2; k < count_moved; k += 8) {
            const u32 at = first + k, slot = spilled_slot(p, me, ring, at);
            messages += move_spilled(p, s, me, ring, at, slot, q);
            if (q == 0) free_slots[atomicAdd(&s.spill_free, 1)] = slot;
        }
        __syncwarp();
        messages = __reduce_add_sync(~0u, messages);
        unlink_spilled(p, s, me, ring, count_moved);
        if (lane == 0 && count_moved != 0) {
            count(s, RF_COUNTER(spill_now), ~messages + 1);
            count(s, ring == EGRESS ? RF_COUNTER(egress_out) : RF_COUNTER(ring_out), messages);
            atomicSub(&s.spill_live, count_moved);
            if (ring == EGRESS) s.egress_used = 1;
        }
    }
    __syncthreads();
}

// Nothing has room in HELD before 2^31 messages were held.
RF_FN void keep_held(Shared &s) { s.out_head[HELD] = s.out_tail[HELD] + (1u << 31); }

// The ring of a held message by the current routes, or NO_RECORD + why there is none.
RF_FN u32 reroute(const Params &p, const Shared &s, const Envelope &e) {
    const SetEntry *set = set_of(s, e.to_set);
    return set == nullptr ? route_uncached(p, s, e.to_set, e.to_key, RINGFLEET_DEAD_NO_SUCH_SET) : route_of(p, s, *set, e.to_key);
}

// The spill's part of release_held() in overflow.cuh: gives new positions to the oldest `count_held` held messages.
RF_SLOW void reroute_spilled(const Params &p, Shared &s, u32 me, u32 count_held) {
    link_spill(p, s, me);
    uint2 *list = spill_fresh_of(p, me);
    const Envelope *messages = reinterpret_cast<const Envelope *>(spill_of(p, me));
    const u32 first = s.out_tail[HELD] - s.out_waiting[HELD], t = threadIdx.x;
#pragma unroll 1
    for (u32 k = t; k < count_held; k += THREADS) {
        const u32 slot = spilled_slot(p, me, HELD, first + k);
        list[k] = make_uint2(slot, reroute(p, s, messages[slot]));
    }
    __syncthreads();
    if (t < 32) unlink_spilled(p, s, me, HELD, count_held);
    // One warp, so that positions follow the order.
    u32 kept = 0;
#pragma unroll 1
    for (u32 base = 0; t < 32 && base < count_held; base += 32) {
        const bool there = base + t < count_held;
        const uint2 entry = there ? list[base + t] : make_uint2(0, NONE);
        const u32 ring = entry.y, below = (1u << t) - 1;
        const u32 same = __match_any_sync(~0u, ring), goes = __ballot_sync(~0u, ring < NO_RECORD);
        __syncwarp(); // all have read before the first writes
        u32 position = 0;
        if (ring < NO_RECORD && (same & below) == 0) {
            position = s.out_tail[ring];
            s.out_tail[ring] = position + __popc(same);
            s.out_waiting[ring] += __popc(same);
        }
        position = __shfl_sync(~0u, position, __ffs(same) - 1) + __popc(same & below);
        if (ring < NO_RECORD) {
            list[kept + __popc(goes & below)] = make_uint2(entry.x << RING_BITS | ring, position);
        } else if (there) {
            dead_letter(p, s, messages[entry.x].to_set, ring - NO_RECORD, messages[entry.x]);
            count(s, RF_COUNTER(spill_now), ~0u);
            spill_free_of(p, me)[atomicAdd(&s.spill_free, 1)] = entry.x;
            atomicSub(&s.spill_live, 1);
        }
        kept += __popc(goes);
        __syncwarp();
    }
    if (t == 0) {
        s.spill_fresh = kept;
        s.spill_link = 1;
        keep_held(s);
    }
    __syncthreads();
}
