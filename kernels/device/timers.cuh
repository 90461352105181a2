// A worker's timers (C7, C9). timer_store.cuh stores and orders them.
//
// A timer is a delayed message from an actor to itself. When it is due, it is staged at the front of a batch. An actor's timers fire by due
// time, and equal times in the order in which they were set. A pending timer counts as in flight.
//
// A worker may hold TIMER_SLOTS timers, plus one for each resident actor, plus its share of the host's budget.
//
// A timer carries the generation of the actor that set it. If the actor has stopped, failed or restarted since, the timer becomes the dead
// letter `actor_gone`.
#pragma once
#include "send.cuh"
#include "timer_store.cuh"
#include "wide_limit.cuh"

RF_FN u32 timer_limit(const Shared &s, u32 arriving_actors = 0) {
    const u32 actors = (u32)s.counters[RF_COUNTER(actors_now)] + *(const volatile u32 *)&s.counts[RF_COUNTER(actors_now)];
    return (u32)min((u64)timer_capacity(s), (u64)TIMER_SLOTS + actors + arriving_actors + s.timers_extra);
}

// Inputs whose timers are sure to find slots. An exhausted pool does not slow the worker: handlers that set timers fail.
RF_FN u32 room_for_timers(const Shared &s) {
    const u32 each = TIMER_SENDS != 0 ? TIMER_SENDS : 1;
    return TIMER_SENDS == 0 ? BATCH : max(timer_capacity(s) - s.timers_used, TIMER_HEADROOM) / each;
}

// One thread, when the batch is chosen.
RF_FN void check_timer_room(Shared &s) {
    if (TIMER_SENDS != 0) s.timers_fit = s.timers_used + s.batch * TIMER_SENDS <= timer_limit(s);
}

// Reserves `wanted` timers, all or none; `first` is the index of the first.
RF_SLOW bool reserve_timers(Shared &s, u32 wanted, u32 &first) {
    if (s.timers_fit) {
        first = atomicAdd(&s.timers_used, wanted);
        return true;
    }
    for (u32 seen = s.timers_used; seen + wanted <= timer_limit(s);) {
        first = seen;
        seen = atomicCAS(&s.timers_used, first, first + wanted);
        if (seen == first) return true;
    }
    return false;
}

// The due time of a timer that fell due in an image. No actor expires before such timers have fired (chores.cuh).
static constexpr u64 OVERDUE_MS = 1;

// Rounded up, so that at least the delay passes.
RF_FN u64 due_after(const Shared &s, u32 delay_ms) { return (s.now_ns + 999999) / 1000000 + delay_ms; }

// Stores the timer of a reserved index.
RF_FN void arm_timer(const Params &p, Shared &s, u32 me, u32 index, const void *message, u64 due_ms, u64 number) {
    const u32 slot = timer_slot_for(p, s, me, index);
    Timer &timer = timer_at(p, me, slot);
    copy_message(timer.envelope, message);
    timer.due_ms = due_ms;
    timer.number = number;
    push_timer(p, me, slot, timer);
    if (due_ms < s.timers_next_ms) atomicMin(reinterpret_cast<unsigned long long *>(&s.timers_next_ms), (unsigned long long)due_ms);
    count(s, RF_COUNTER(timers_now));
}

// `timers_set` + index rises with every timer: settle_timers() raises it above all numbers of the batch.
RF_SLOW void set_timer(const Params &p, Shared &s, u32 me, u32 index, const Envelope &message, u32 delay_ms, u64 generation) {
    Envelope e = message;
    e.from_key = generation;
    e.bits |= FLAG_FIRED << RINGFLEET_FLAGS_SHIFT;
    arm_timer(p, s, me, index, &e, due_after(s, delay_ms), s.timers_set + index);
}

// One thread, behind a batch and before any timer is freed.
RF_FN void settle_timers(Shared &s) {
    s.timers_high = max(s.timers_high, s.timers_used);
    s.timers_set += s.timers_used;
}

RF_FN bool timers_are_due(const Shared &s) {
    return s.timers_next_ms != ~0ull && s.now_ns / 1000000 >= s.timers_next_ms && !s.timers_paused;
}

static constexpr u32 TIMERS_ONCE = (BATCH + 1) / 2; // of a batch
static constexpr u32 TIMERS_OF_THREAD = 32;         // bounds the length of a round

// Puts due timers into the batch, at most `most`. Uniform over the block, before anything else is staged.
RF_SLOW void fire_timers(const Params &p, Shared &s, u32 me, u32 most) {
    most = min(most, TIMERS_ONCE);
    // Threads race for the places in the batch. Only the older half of the overdue interval fires, so no heap starves.
    const u64 now_ms = s.now_ns / 1000000, horizon_ms = now_ms - (now_ms - s.timers_next_ms) / 2;
    __syncthreads();
    if (threadIdx.x == 0) {
        s.scratch = 0;
        s.timers_next_ms = ~0ull;
    }
    __syncthreads();
    const u32 inbox = meld_siblings(p, me, atomicExch(heap_inboxes_of(p, me) + threadIdx.x, NONE));
    u32 root = meld_timers(p, me, heap_roots_of(p, me)[threadIdx.x], inbox);
#pragma unroll 1
    for (u32 fired = 0; root != NONE; fired++) {
        const Timer &timer = timer_at(p, me, root);
        const bool fires = timer.due_ms <= horizon_ms && fired < TIMERS_OF_THREAD && (!RF_WIDE || admits_timer(s, message_of(timer).to_set));
        const u32 j = fires ? atomicAdd(&s.scratch, 1) : NONE;
        if (j >= most) {
            atomicMin(reinterpret_cast<unsigned long long *>(&s.timers_next_ms), (unsigned long long)timer.due_ms);
            break;
        }
        stage_store(s, j, message_of(timer));
        free_timer(p, s, me, root);
        root = meld_siblings(p, me, timer.child);
    }
    heap_roots_of(p, me)[threadIdx.x] = root;
    __syncthreads();
    if (threadIdx.x == 0) s.timers_take = min(s.scratch, most);
    __syncthreads();
}

// Drops the timers of shards that are not here any more, or are here anew. Uniform over the block, when tables change.
RF_SLOW void drop_lost_timers(const Params &p, Shared &s, u32 me) {
    const u32 before = s.timers_used;
    __syncthreads();
#pragma unroll 1
    for (u32 slot = threadIdx.x; slot < s.timers_high; slot += THREADS) {
        if (timer_at(p, me, slot).due_ms == 0) continue;
        const Envelope message = message_of(timer_at(p, me, slot));
        const SetEntry *set = set_of(s, message.to_set);
        u32 shard;
        if (set != nullptr && shard_of(*set, message.to_key, mix64(message.to_key), shard)) {
            const KnownShard *here = shard_here(s, set->route_base + shard);
            if (here != nullptr && here->fresh == 0) continue;
        }
        free_timer(p, s, me, slot);
        dead_letter(p, s, message.to_set, RINGFLEET_DEAD_ACTOR_GONE, message);
    }
    __syncthreads();
    // A kernel whose types set no timers returns the pages of its predecessor here.
    if (s.timers_used != before || (TIMER_SENDS == 0 && s.timer_pages != 0)) rebuild_timers(p, s, me);
}

// Once, when the worker starts. The saved words are 0 before the first launch.
RF_SLOW void start_timers(const Params &p, Shared &s, u32 me, const u32 *save) {
    if (save[0] == 0) clear_heaps(p, me);
    if (threadIdx.x == 0) {
        s.timers_used = save[3];
        s.timers_high = save[4];
        s.timers_set = pack64(save[5], save[6]);
        s.timer_pages = save[16];
        // The first round looks for itself.
        s.timers_next_ms = s.timers_used == 0 ? ~0ull : 1;
        s.timers_take = s.timers_fit = s.timers_paused = 0;
        s.timers_extra = load_relaxed(&pool_of(p)->timers_extra);
    }
    __syncthreads();
}

RF_FN void save_timers(const Shared &s, u32 *save) {
    save[3] = s.timers_used;
    save[4] = s.timers_high;
    save[5] = (u32)s.timers_set;
    save[6] = (u32)(s.timers_set >> 32);
    save[16] = s.timer_pages;
}
