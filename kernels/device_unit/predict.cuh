// Predicts the record that each of up to 32 consecutive messages of a hot actor will find, one in each lane of a warp.
//
// A prediction is never trusted: hot.cuh runs the handlers on it, and accepts a lane only if the lane before left exactly that record.
// So a wrong one costs time and nothing else. Handlers check their state, and are bounded by their fuel, whatever its bytes are.
#pragma once
#include "members.cuh"
#include "run.cuh"

// The record of an actor in registers.
template <class A> struct Record {
    static constexpr u32 WORDS = 1 + sizeof(typename A::State) / 16 + A::DRAWS;
    union {
        uint4 words[WORDS];
        u64 numbers[2 * WORDS]; // the generation, which no handler changes, the stamp, and the rest
        struct {
            RecordHeader header;
            typename A::State state;
            Keep keep; // loaded only if the type draws
        };
    };

    RF_FN Record() {}
    RF_FN void load(const uint4 *at) {
#pragma unroll
        for (u32 w = 0; w < WORDS; w++) words[w] = at[w];
    }
    RF_FN void store(uint4 *at) const {
#pragma unroll
        for (u32 w = 0; w < WORDS; w++) at[w] = words[w];
    }
};

// Loads message `j` as its handler sees it.
RF_FN void load_for_handler(const Shared &s, u32 j, Envelope &m) {
    stage_load(s, j, m);
    if (TIMER_SENDS != 0 && flags_of(m) & FLAG_FIRED) {
        m.from_key = m.to_key;
        m.bits &= (u16)~(FLAG_FIRED << RINGFLEET_FLAGS_SHIFT);
    }
}

// Runs a handler on a live actor's record, as run_actor() does if nothing fails. Returns its fault.
template <class A>
RF_FN u32 handle_on(const Params &p, const Shared &s, const SetEntry &set, Record<A> &record, const Envelope &m, typename A::Context &ctx) {
    ctx.hlc = RF_HLC ? hlc_after(record.header.hlc, m.hlc, s.now_hlc) : 1;
    if (A::DRAWS) ctx.keep = &record.keep;
    ctx.tag = set.tag;
    give_tables(p, s, set, ctx);
    mark_invocation<A>(p);
    const u32 fault = A::handle(record.state, m, ctx);
    record.header.hlc = ctx.hlc + ctx.sends;
    return fault | ctx.fault;
}

// How one actor's records are predicted within a batch.
struct Forecast {
    // Each other step takes 1 off. So one miss is forgiven, and after two a guess is tried again within 8 steps.
    static constexpr u32 MISS = 8;
    static constexpr u32 GUESS_MIN = 5; // fewer messages are faster one by one

    u32 overwritten = 0; // a bit for each of `Record::numbers` that handlers seem to set, and not to add to
    u32 misses = 0;

    RF_FN bool guesses(u32 count) const { return misses <= MISS && count >= GUESS_MIN; }
    // After each step. `wrong`: the numbers that differed in its first wrong lane, or 0.
    RF_FN void learn(u32 wrong) {
        overwritten ^= wrong;
        misses = wrong != 0 ? misses + MISS : misses - (misses != 0);
    }
};

// The stamp that the lanes before this one leave: each raises it to its `least`, and then adds its `step`.
RF_FN u64 stamp_before(u64 start, u64 least, u32 step) {
    const u32 steps = sum_before(step);
    int64_t most = (int64_t)(max(start, least) - steps);
#pragma unroll
    for (u32 by = 1; by < 32; by *= 2) most = max(most, __shfl_up_sync(~0u, most, by));
    most = __shfl_up_sync(~0u, most, 1);
    return lane_id() == 0 ? start : (u64)most + steps;
}

// Each lane has handled its own message on the same record, which the last lane still has. Assumes that a handler would change any
// other record in the same way, and composes the changes of the lanes before this one.
template <class A> RF_FN void compose(Record<A> &record, u64 least, u32 overwritten) {
    constexpr u32 NUMBERS = 2 * Record<A>::WORDS;
    static_assert(NUMBERS <= 32, "a bit for each");
    u64 start[NUMBERS];
    u32 changed = 0;
#pragma unroll
    for (u32 n = 2; n < NUMBERS; n++) {
        start[n] = __shfl_sync(~0u, record.numbers[n], 31);
        changed |= (u32)(record.numbers[n] != start[n]) << n;
    }
    changed = __reduce_or_sync(~0u, changed);
    const u64 stamp = __shfl_sync(~0u, record.header.hlc, 31);
    record.header.hlc = stamp_before(stamp, least, (u32)(record.header.hlc - max(stamp, least)));
#pragma unroll
    for (u32 n = 2; n < NUMBERS; n++) {
        if ((changed >> n & 1) == 0) continue;
        u64 &number = record.numbers[n];
        if (overwritten >> n & 1) {
            const u32 writers = __ballot_sync(~0u, number != start[n]) & lanes_before();
            number = __shfl_sync(~0u, number, writers == 0 ? 31 : 31 - __clz(writers));
        } else {
            number = start[n] + sum_before(number - start[n]);
        }
    }
}

// Turns the actor's record, which all lanes have, into the one that message `mine` finds behind those of the lanes before.
//
// A guess takes one turn, in which every lane tries its own message. Otherwise there is a turn for each message, and all later lanes
// handle it: they take the same branches, and no state passes between lanes. The compiler leaves out all that only feeds sends.
template <class A>
RF_FN void predict(const Params &p, const Shared &s, const SetEntry &set, Record<A> &record, u32 mine, u32 count, const Forecast &forecast) {
    const bool guess = forecast.guesses(count);
    const u32 lane = lane_id(), turns = guess ? 1 : count - 1, own_turns = guess ? lane + 1 < count : lane;
    u32 next = __shfl_sync(~0u, mine, guess ? lane : 0);
#pragma unroll 1
    for (u32 turn = 0; turn < turns; turn++) {
        Envelope m;
        load_for_handler(s, next, m);
        next = __shfl_sync(~0u, mine, turn + 1);
        if (turn < own_turns) {
            typename A::Context ctx(m, 0);
            ctx.is_dry = true;
            handle_on<A>(p, s, set, record, m, ctx);
        }
    }
    if (guess) compose(record, max(head_of(s, mine).hlc, s.now_hlc), forecast.overwritten);
}

// A bit for each number in which what this lane `found` differs from what the lane before has `left`.
template <class A> RF_FN u32 mispredicted(const Record<A> &found, const Record<A> &left) {
    u32 wrong = 0;
#pragma unroll
    for (u32 n = 1; n < 2 * Record<A>::WORDS; n++) wrong |= (u32)(__shfl_up_sync(~0u, left.numbers[n], 1) != found.numbers[n]) << n;
    return lane_id() == 0 ? 0 : wrong;
}
