// The kernel without any actor type, for linking (linked_api.cuh). It runs every lane type with one copy of run_actor(), which reads the
// type's sizes from the table and leaves the state in the record.
#pragma once
#include "kernel.cuh"
#include "linked_type.cuh"

// What any type may do.
struct AnyType {
    struct alignas(16) State {};
    typedef LinkedCtx Context;
    static constexpr u32 MAX_SENDS = RINGFLEET_MAX_SENDS_LIMIT, SLOTS = RINGFLEET_MESSAGE_SLOTS_MAX;
    static constexpr bool BROADCASTS = true, COMBINES = true;
    static constexpr bool MAY_RUN_LONG = false; // Held::handle() marks the invocations of the types that may
    static constexpr bool DRAWS = false;        // Held::undo() puts the random counter back
};

// The type that run_actor() runs.
struct LinkedSeat {
    const Params &p;
    const Shared &s;
    u32 type_index;
    const LinkedType &type;
    Outgoing *sends;
    u32 saved_words; // of the state and its Keep, in a set that skips; else 0

    // A word of the saved state: first in the spare room of the sends, then behind them and the rest of the message.
    RF_FN uint4 &saved(u32 word) const {
        constexpr u32 SPARE = sizeof(Outgoing::spare) / sizeof(uint4);
        if (word < type.max_sends * SPARE) return sends[word / SPARE].spare[word % SPARE];
        uint4 *const end = reinterpret_cast<uint4 *>(sends + type.max_sends) + (type.max_sends + 1) * (type.message_slots - 1) * 2;
        return end[word - type.max_sends * SPARE];
    }
};

template <> struct Held<AnyType> {
    static constexpr bool IS_WIDE = false, IS_IN_PLACE = true;
    static constexpr u32 SAVED_WORDS = 0; // the seat has the copy
    struct State {};

    RF_FN static u32 state_bytes(LinkedSeat *seat) { return seat->type.state_bytes; }
    RF_FN static bool is_too_long(const Envelope &m, LinkedSeat *seat) { return slots_of(m.bits) > seat->type.message_slots; }
    RF_FN static void reset(State &, uint4 *record, LinkedSeat *seat) { rf_linked_init(seat->type_index, record + 1); }
    RF_FN static void undo(uint4 *record, LinkedSeat *seat) {
#pragma unroll 1
        for (u32 w = 0; w < seat->saved_words; w++) record[1 + w] = seat->saved(w);
    }
    RF_FN static u32 handle(State &, uint4 *record, u32 j, const Envelope &m, LinkedCtx &ctx, LinkedSeat *seat) {
        const LinkedType &type = seat->type;
        ctx.type = &type;
        ctx.out = seat->sends;
        ctx.rest_out = {reinterpret_cast<u64 *>(seat->sends + type.max_sends), (type.message_slots - 1) * 4};
        ctx.rest_in = ctx.rest_out[type.max_sends];
        load_rest(seat->s, j, slots_of(m.bits), ctx.rest_in);
#pragma unroll 1
        for (u32 w = 0; w < seat->saved_words; w++) seat->saved(w) = record[1 + w];
        if (type.may_run_long) mark_progress(seat->p, MARK_LONG_STEP);
        return rf_linked_handle(seat->type_index, record + 1, &ctx);
    }
};

extern "C" __device__ u32 rf_linked_run(Shared *s, u32 j, bool chain, u32 set_index, void *sends) {
    const SetEntry &set = resolved_set(*s, set_index);
    LinkedSeat seat = {ringfleet_params, *s, set.type_index, *rf_linked_type(set.type_index), static_cast<Outgoing *>(sends), 0};
    if (seat.type.state_bytes == 0) return run_without_type(seat.p, *s, blockIdx.x, j, chain, set);
    if (set.restarts == RESTARTS_SKIPS) seat.saved_words = seat.type.state_bytes / 16 + set.keeps;
    // A reference to the caller's tally would put that on the stack.
    Tally tally = {};
    j = run_actor<AnyType>(seat.p, *s, blockIdx.x, j, chain, set_index, set, tally, &seat);
    atomicAdd(&s->handled, tally.handled);
    atomicAdd(&s->sent, tally.sent);
    atomicAdd(&s->to_rings, tally.to_rings);
    return j;
}

// What the inlined kernel generates from its list of types (kernels/src/source.rs).
RF_FN u32 dispatch(const Params &, Shared &s, u32, u32 j, bool chain, u32 set_index, const SetEntry &, Tally &) {
    return rf_linked_with_sends(&s, j, chain, set_index);
}
RF_FN u32 name_hash_of(u32 type_index) { return rf_linked_type(type_index)->name_hash; }
RF_FN bool runs_together(u32) { return false; }
RF_FN u32 dispatch_together(const Params &, Shared &, u32, const HotActor &, const SetEntry &) { return 0; }
RF_FN TypeFacts facts_of(u32 type_index) {
    const LinkedType &type = *rf_linked_type(type_index);
    return {type.state_bytes, type.send_slots, type.broadcasts, type.layout_hash};
}
RF_FN void init_state(u32 type_index, void *state) { rf_linked_init(type_index, state); }
