// Sends what the lanes of a warp have buffered for consecutive messages of one actor, in the order of the messages (C3).
// All lanes call each function together.
#pragma once
#include "members.cuh"
#include "run.cuh"

// The slot of a handled message has room for a word for each of so many sends.
static constexpr u32 SENDS_TOGETHER = sizeof(Envelope) / sizeof(u32);

RF_FN u32 &send_word(Shared &s, u32 j, u32 k) { return reinterpret_cast<u32 *>(&s.stage[chunk_at(j, k / 4)])[k % 4]; }

// Whether send_together() can send all that a handler has buffered.
template <class A> RF_FN bool sends_are_plain(const typename A::Context &ctx) {
    bool plain = A::MAX_SENDS <= SENDS_TOGETHER || ctx.sends <= SENDS_TOGETHER;
    if constexpr (A::SLOTS > 1 || A::BROADCASTS) {
#pragma unroll 1
        for (u32 k = 0; k < ctx.sends; k++) {
            const u32 bits = ctx.out[A::MAX_SENDS == 1 ? 0 : k].envelope.bits;
            plain &= following_slots(bits) == 0 && !is_broadcast(bits);
        }
    }
    return plain;
}

// A place for each lane that has a ring, in the order of the lanes. NONE for NONE.
RF_FN u32 reserve_together(const Params &p, Shared &s, u32 me, u32 ring, Tally &tally) {
    const u32 same = __match_any_sync(~0u, ring), leader = first_lane(same);
    u32 position = ring != NONE && lane_id() == leader ? atomicAdd(&s.out_tail[ring], __popc(same)) : 0;
    position = __shfl_sync(~0u, position, leader) + __popc(same & lanes_before());
    if (ring == NONE) return NONE;
    const u32 place = place_at(p, s, me, ring, position);
    count_place(s, ring, place, tally);
    return place;
}

// Replaces the ring in each send_word() by a place: 32 sends at a time, whichever lanes they belong to.
RF_FN void reserve_all(const Params &p, Shared &s, u32 me, u32 mine, u32 sends, Tally &tally) {
    const u32 first = sum_before(sends), total = __shfl_sync(~0u, first + sends, 31);
    __syncwarp();
#pragma unroll 1
    for (u32 n = lane_id(); n - lane_id() < total; n += 32) {
        const u32 owner = owner_of(first, n), j = __shfl_sync(~0u, mine, owner), k = n - __shfl_sync(~0u, first, owner);
        const u32 place = reserve_together(p, s, me, n < total ? send_word(s, j, k) : NONE, tally);
        if (n < total) send_word(s, j, k) = place;
    }
    __syncwarp();
}

// The ring of a send. NONE: it is a timer, or has ended in the dead letters.
RF_FN u32 ring_or_none(const Params &p, Shared &s, u32 me, Outgoing &out, u32 set_index, const SetEntry &set) {
    if (TIMER_SENDS != 0 && out.how == TO_TIMER) return NONE;
    const u32 ring = ring_of(p, s, out, set_index, set);
    if (ring < NO_RECORD) return ring;
    const Envelope copy = out.envelope; // so that what was sent stays in registers
    dead_letter(p, s, copy.to_set, ring - NO_RECORD, copy);
    return NONE;
}

// Lane after lane through the table of combine.cuh, if any send may merge there. False: none may, and nothing was sent.
template <class A>
RF_FN bool send_combining(const Params &p, Shared &s, u32 me, typename A::Context &ctx, u32 sends, u32 set_index, const SetEntry &set,
                          Tally &tally) {
    bool combines = false;
#pragma unroll 1
    for (u32 k = 0; k < sends; k++) combines |= A::combiner_of(ctx.out[A::MAX_SENDS == 1 ? 0 : k].envelope.kind) != 0;
    if (!__any_sync(~0u, combines)) return false;
#pragma unroll 1
    for (u32 lanes = __ballot_sync(~0u, sends != 0); lanes != 0; lanes &= lanes - 1) {
#pragma unroll 1
        for (u32 k = 0; lane_id() == first_lane(lanes) && k < sends; k++) {
            Outgoing &out = ctx.out[A::MAX_SENDS == 1 ? 0 : k];
            const u32 place = out.how == TO_TIMER ? NONE : place_for<A>(p, s, me, out, set_index, set, tally);
            if (place != NONE) write_place(p, s, me, place, out.envelope);
        }
        __syncwarp();
    }
    return true;
}

// Sends the first `sends` of each lane's context, but for timers. Returns the place of what is left in the slot of message `mine` for
// send_batch(), or NONE.
template <class A>
RF_FN u32 send_together(const Params &p, Shared &s, u32 me, typename A::Context &ctx, u32 sends, u32 mine, u32 set_index, const SetEntry &set,
                        Tally &tally) {
    if (!__any_sync(~0u, sends != 0)) return NONE;
    if constexpr (A::COMBINES)
        if (send_combining<A>(p, s, me, ctx, sends, set_index, set, tally)) return NONE;
    u32 place = sends != 0 ? ring_or_none(p, s, me, ctx.out[0], set_index, set) : NONE;
    if (A::MAX_SENDS <= 1 || !__any_sync(~0u, sends > 1)) {
        place = reserve_together(p, s, me, place, tally);
    } else {
#pragma unroll 1
        for (u32 k = 0; k < sends; k++) send_word(s, mine, k) = k == 0 ? place : ring_or_none(p, s, me, ctx.out[k], set_index, set);
        reserve_all(p, s, me, mine, sends, tally);
        if (sends != 0) place = send_word(s, mine, 0);
#pragma unroll 1
        for (u32 k = 1; k < sends; k++) {
            const u32 later = send_word(s, mine, k);
            if (later == NONE) continue;
            write_place(p, s, me, later, ctx.out[k].envelope);
            bar_after_unmerged<A>(p, s, me, ctx.out[k], set_index, set);
        }
    }
    if (place == NONE) return NONE;
    bar_after_unmerged<A>(p, s, me, ctx.out[0], set_index, set);
    stage_store(s, mine, ctx.out[0].envelope);
    return place;
}

// Sets the timers of the first `count` lanes in their order. Returns `count`; or without room for all, sets none and returns the first
// lane that has one.
template <class A> RF_FN u32 set_timers_together(const Params &p, Shared &s, u32 me, typename A::Context &ctx, u32 count, u64 generation) {
    const u32 timers = lane_id() < count ? ctx.timers : 0, lanes = __ballot_sync(~0u, timers != 0);
    if (lanes == 0) return count;
    const u32 before = sum_before(timers);
    u32 index = NONE, reserved;
    if (lane_id() == 31 && reserve_timers(s, before + timers, reserved)) index = reserved;
    index = __shfl_sync(~0u, index, 31);
    if (index == NONE) return first_lane(lanes);
    index += before;
#pragma unroll 1
    for (u32 k = 0; timers != 0 && k < ctx.sends; k++) {
        const Outgoing &out = ctx.out[A::MAX_SENDS == 1 ? 0 : k];
        const Envelope copy = out.envelope; // so that what was sent stays in registers
        if (out.how == TO_TIMER) set_timer(p, s, me, index++, copy, out.detail, generation);
    }
    return count;
}
