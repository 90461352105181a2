// Storage and ordering of a worker's timers (C9).
//
// Timers lie in numbered slots: TIMER_SLOTS fixed ones, then pages from the pool. The store grows and shrinks between batches.
//
// Each thread of the block owns a pairing heap, ordered by due time and then by number. All timers of an actor are in one heap, so they fire
// in order. A handler pushes its timer on the heap's inbox with one atomic exchange; the owner merges the inbox when timers are due.
#pragma once
#include "pool.cuh"

static constexpr u32 PAGE_TIMERS = PAGE_BYTES / sizeof(Timer);
// Free slots that the store keeps ready: enough for a full batch if that is affordable, and always for a warp that works alone.
#define TIMERS_OF_BATCH (BATCH * TIMER_SENDS)
#define TIMERS_AFFORDABLE (4 * TIMER_SLOTS + 32 * TIMER_SENDS)
#define TIMER_HEADROOM (TIMERS_OF_BATCH < TIMERS_AFFORDABLE ? TIMERS_OF_BATCH : TIMERS_AFFORDABLE)

RF_FN u32 *timer_pages_of(const Params &p, u32 me) { return reinterpret_cast<u32 *>(p.timer_pages) + (u64)me * p.timer_pages_max; }
RF_FN u32 *heap_roots_of(const Params &p, u32 me) { return reinterpret_cast<u32 *>(p.timer_keys) + me * 2 * THREADS; }
RF_FN u32 *heap_inboxes_of(const Params &p, u32 me) { return heap_roots_of(p, me) + THREADS; }
RF_FN u32 timer_capacity(const Shared &s) { return TIMER_SLOTS + s.timer_pages * PAGE_TIMERS; }
RF_FN u32 timer_pages_for(u32 slots) { return slots > TIMER_SLOTS ? (slots - TIMER_SLOTS + PAGE_TIMERS - 1) / PAGE_TIMERS : 0; }

RF_FN Timer &timer_at(const Params &p, u32 me, u32 slot) {
    if (slot < TIMER_SLOTS) return reinterpret_cast<Timer *>(p.timer_messages)[(u64)me * TIMER_SLOTS + slot];
    const u32 pooled = slot - TIMER_SLOTS;
    return reinterpret_cast<Timer *>(pool_page(p, timer_pages_of(p, me)[pooled / PAGE_TIMERS]))[pooled % PAGE_TIMERS];
}

// The slot for the timer that raised `timers_used` from `index`. Slots from `timers_high` on have never been used.
RF_FN u32 timer_slot_for(const Params &p, const Shared &s, u32 me, u32 index) {
    return index < s.timers_high ? timer_at(p, me, index).free_slot : index;
}

// Between batches only. If the timer is still in a heap, rebuild_timers() has to follow.
RF_FN void free_timer(const Params &p, Shared &s, u32 me, u32 slot) {
    timer_at(p, me, slot).due_ms = 0;
    timer_at(p, me, atomicSub(&s.timers_used, 1) - 1).free_slot = slot;
    count(s, RF_COUNTER(timers_now), ~0u);
}

// The slots of a timer are only 16-byte aligned, so its message is read as a copy.
RF_FN Envelope message_of(const Timer &timer) {
    Envelope e;
    copy_message(&e, timer.envelope);
    return e;
}

RF_FN void push_timer(const Params &p, u32 me, u32 slot, Timer &timer) {
    static_assert(offsetof(Envelope, to_key) == 0, "the first word selects the heap");
    timer.child = NONE;
    timer.sibling = atomicExch(heap_inboxes_of(p, me) + (u32)mix64(timer.envelope[0]) % THREADS, slot);
}

// Joins two heaps; either may be NONE. Returns the root.
RF_FN u32 meld_timers(const Params &p, u32 me, u32 a, u32 b) {
    if (a == NONE || b == NONE) return a == NONE ? b : a;
    Timer &x = timer_at(p, me, a), &y = timer_at(p, me, b);
    const bool a_first = x.due_ms < y.due_ms || (x.due_ms == y.due_ms && x.number < y.number);
    Timer &parent = a_first ? x : y, &child = a_first ? y : x;
    child.sibling = parent.child;
    parent.child = a_first ? b : a;
    return a_first ? a : b;
}

// Joins a list of sibling heaps by two-pass pairing. Returns the root.
RF_SLOW u32 meld_siblings(const Params &p, u32 me, u32 list) {
    u32 pairs = NONE, root = NONE;
#pragma unroll 1
    while (list != NONE) {
        const u32 a = list, b = timer_at(p, me, a).sibling;
        list = b == NONE ? NONE : timer_at(p, me, b).sibling;
        const u32 pair = meld_timers(p, me, a, b);
        timer_at(p, me, pair).sibling = pairs;
        pairs = pair;
    }
#pragma unroll 1
    while (pairs != NONE) {
        const u32 pair = pairs;
        pairs = timer_at(p, me, pair).sibling;
        root = meld_timers(p, me, root, pair);
    }
    return root;
}

RF_FN void clear_heaps(const Params &p, u32 me) {
    heap_roots_of(p, me)[threadIdx.x] = NONE;
    atomicExch(heap_inboxes_of(p, me) + threadIdx.x, NONE);
}

// Packs the timers into the lowest slots, rebuilds the heaps and returns spare pages to the pool. Uniform over the block.
RF_SLOW void rebuild_timers(const Params &p, Shared &s, u32 me) {
    __syncthreads();
    const u32 used = s.timers_used, high = s.timers_high, pages = s.timer_pages;
    const u32 kept_pages = min(pages, timer_pages_for(used + TIMER_HEADROOM));
    if (threadIdx.x == 0) s.scratch = 0;
    clear_heaps(p, me);
    __syncthreads();
#pragma unroll 1
    for (u32 slot = threadIdx.x; slot < used; slot += THREADS)
        if (timer_at(p, me, slot).due_ms == 0) timer_at(p, me, atomicAdd(&s.scratch, 1)).free_slot = slot;
    __syncthreads();
#pragma unroll 1
    for (u32 slot = used + threadIdx.x; slot < high; slot += THREADS) {
        const Timer &from = timer_at(p, me, slot);
        if (from.due_ms == 0) continue;
        Timer &to = timer_at(p, me, timer_at(p, me, atomicSub(&s.scratch, 1) - 1).free_slot);
        copy_message(to.envelope, from.envelope);
        to.due_ms = from.due_ms;
        to.number = from.number;
    }
    __syncthreads();
#pragma unroll 1
    for (u32 slot = threadIdx.x; slot < used; slot += THREADS) push_timer(p, me, slot, timer_at(p, me, slot));
#pragma unroll 1
    for (u32 k = kept_pages + threadIdx.x; k < pages; k += THREADS) free_page(p, timer_pages_of(p, me)[k]);
    if (threadIdx.x == 0) {
        atomicSub(&pool_of(p)->timer_pages, pages - kept_pages);
        s.timer_pages = kept_pages;
        s.timers_high = used;
    }
    __syncthreads();
}

// Adds pages until `wanted` slots are free, or the timers' share of the pool is used up. Uniform over the block.
RF_SLOW void grow_timers(const Params &p, Shared &s, u32 me, u32 wanted) {
    const u32 pages = s.timer_pages, needed = min(timer_pages_for(s.timers_used + wanted), p.timer_pages_max);
    __syncthreads();
#pragma unroll 1
    for (u32 k = pages + threadIdx.x; k < needed; k += THREADS) {
        if (reserve_up_to(&pool_of(p)->timer_pages, 1, p.pool_pages_timers) == 0) break;
        const u32 page = allocate_page(p, p.pool_pages_usable);
        if (page != NONE) timer_pages_of(p, me)[atomicAdd(&s.timer_pages, 1)] = page;
        else atomicSub(&pool_of(p)->timer_pages, 1);
    }
    __syncthreads();
}

RF_FN bool timers_should_grow(const Shared &s) { return TIMER_SENDS != 0 && s.timers_used + TIMER_HEADROOM > timer_capacity(s); }
RF_FN bool timers_should_shrink(const Shared &s) {
    return TIMER_SENDS != 0 && s.timer_pages > 2 * timer_pages_for(s.timers_used + TIMER_HEADROOM) + (s.timers_used != 0 ? 8 : 0);
}
