#pragma once
#include "ops.cuh"
// echo
namespace type_0 {
static constexpr u32 OWN_TAG = 0x1604a404u;
static constexpr u16 KIND_Ping = 46477;
static constexpr u16 KIND_Pong = 33852;
// `echo` of kernels/actors: answers what it is asked, and counts.
static constexpr u32 MAX_SENDS = 1;

struct Ping {
    u64 value;
};
struct Pong {
    u64 value;
    u64 pings;
};
struct State {
    u64 pings;
    u64 padding;
};

RF_FN void init(State &state) { state.pings = state.padding = 0; }

RF_FN u32 handle(State &state, const Envelope &message, Ctx<MAX_SENDS> &ctx) {
    if (message.kind != KIND_Ping || len_of(message) != sizeof(Ping)) return FAULT_BAD_MESSAGE;
    state.pings++;
    ctx.reply(KIND_Pong, Pong{body_of<Ping>(message).value, state.pings});
    return FAULT_NONE;
}
struct Type {
    typedef type_0::State State;
    static constexpr u32 MAX_SENDS = type_0::MAX_SENDS;
    static constexpr u32 SLOTS = 1, TABLE_SLOTS = 0;
    static constexpr bool BROADCASTS = false, MAY_RUN_LONG = false;
    typedef Ctx<MAX_SENDS, SLOTS> Context;
    static constexpr bool COMBINES = false;
    static constexpr bool DRAWS = false, PREDICTS = true, FOLDS = false;
    RF_FN static u32 handled_combiner_of(u32 kind) { return 0; }
    RF_FN static void init(State &state) { type_0::init(state); }
    RF_FN static u32 handle(State &state, const Envelope &message, Context &ctx) {
        return type_0::handle(state, message, ctx);
    }
};
static_assert(sizeof(State) == 16 && MAX_SENDS == 1, "descriptor and text agree");
} // namespace type_0

// counter
namespace type_1 {
static constexpr u32 OWN_TAG = 0x61c61017u;
static constexpr u16 KIND_Add = 29445;
static constexpr u16 KIND_Read = 62378;
static constexpr u16 KIND_Count = 64011;
// `counter` of kernels/actors: adds up what it is told, and tells the sum to whoever asks. Beyond the range of an i64 it fails.
static constexpr u32 MAX_SENDS = 1;

struct Add {
    int64_t amount;
};
struct Count {
    int64_t total;
    u64 adds;
};
struct State {
    int64_t total;
    u64 adds;
};

RF_FN void init(State &state) {
    state.total = 0;
    state.adds = 0;
}

RF_FN u32 handle(State &state, const Envelope &message, Ctx<MAX_SENDS> &ctx) {
    if (message.kind == KIND_Add && len_of(message) == sizeof(Add)) {
        const u64 a = (u64)state.total, b = (u64)body_of<Add>(message).amount, sum = a + b;
        if (((a ^ sum) & (b ^ sum)) >> 63) return FAULT_OVERFLOW;
        state.total = (int64_t)sum;
        state.adds++;
        return FAULT_NONE;
    }
    if (message.kind == KIND_Read && len_of(message) == 0) {
        ctx.reply(KIND_Count, Count{state.total, state.adds});
        return FAULT_NONE;
    }
    return FAULT_BAD_MESSAGE;
}
struct Type {
    typedef type_1::State State;
    static constexpr u32 MAX_SENDS = type_1::MAX_SENDS;
    static constexpr u32 SLOTS = 1, TABLE_SLOTS = 0;
    static constexpr bool BROADCASTS = false, MAY_RUN_LONG = false;
    typedef Ctx<MAX_SENDS, SLOTS> Context;
    static constexpr bool COMBINES = false;
    static constexpr bool DRAWS = false, PREDICTS = true, FOLDS = false;
    RF_FN static u32 handled_combiner_of(u32 kind) { return 0; }
    RF_FN static void init(State &state) { type_1::init(state); }
    RF_FN static u32 handle(State &state, const Envelope &message, Context &ctx) {
        return type_1::handle(state, message, ctx);
    }
};
static_assert(sizeof(State) == 16 && MAX_SENDS == 1, "descriptor and text agree");
} // namespace type_1

// hop
namespace type_2 {
static constexpr u32 OWN_TAG = 0x1caaea11u;
static constexpr u16 KIND_Step = 2401;
static constexpr u16 KIND_HopsAsked = 31288;
static constexpr u16 KIND_Hops = 9175;
// `hop` of kernels/actors: 64 bytes of state, all of them written by every message, and one tell to an actor that looks
// random, as long as the message lives.
static constexpr u32 MAX_SENDS = 1;

struct Step {
    u64 seed;
    u32 actors;
    u32 ttl;
};
struct Hops {
    u64 hops;
    u64 seeds;
};
struct State {
    u64 hops;
    u64 seeds;
    u64 lanes[6];
};

RF_FN void init(State &state) {
    state.hops = state.seeds = 0;
    for (u32 at = 0; at < 6; at++) state.lanes[at] = 0;
}

RF_FN u64 next_key(u64 seed, u32 ttl, u32 actors) {
    const u64 x = mix64(seed * 0x9e3779b97f4a7c15ull + ttl);
    return ((x & 0xffffffff) * actors) >> 32;
}

RF_FN u32 handle(State &state, const Envelope &message, Ctx<MAX_SENDS> &ctx) {
    if (message.kind == KIND_Step && len_of(message) == sizeof(Step)) {
        const Step step = body_of<Step>(message);
        state.hops++;
        state.seeds += step.seed;
        state.lanes[0] += step.seed;
        state.lanes[1] ^= step.seed;
        state.lanes[2] += step.ttl;
        state.lanes[3] ^= step.ttl;
        if (step.seed > state.lanes[4]) state.lanes[4] = step.seed;
        state.lanes[5] = step.seed;
        if (step.ttl > 0)
            ctx.tell(OWN_TAG, next_key(step.seed, step.ttl, step.actors), KIND_Step, Step{step.seed, step.actors, step.ttl - 1});
        return FAULT_NONE;
    }
    if (message.kind == KIND_HopsAsked && len_of(message) == 0) {
        ctx.reply(KIND_Hops, Hops{state.hops, state.seeds});
        return FAULT_NONE;
    }
    return FAULT_BAD_MESSAGE;
}
struct Type {
    typedef type_2::State State;
    static constexpr u32 MAX_SENDS = type_2::MAX_SENDS;
    static constexpr u32 SLOTS = 1, TABLE_SLOTS = 0;
    static constexpr bool BROADCASTS = false, MAY_RUN_LONG = false;
    typedef Ctx<MAX_SENDS, SLOTS> Context;
    static constexpr bool COMBINES = false;
    static constexpr bool DRAWS = false, PREDICTS = true, FOLDS = false;
    RF_FN static u32 handled_combiner_of(u32 kind) { return 0; }
    RF_FN static void init(State &state) { type_2::init(state); }
    RF_FN static u32 handle(State &state, const Envelope &message, Context &ctx) {
        return type_2::handle(state, message, ctx);
    }
};
static_assert(sizeof(State) == 64 && MAX_SENDS == 1, "descriptor and text agree");
} // namespace type_2

RF_FN u32 dispatch(const Params &p, Shared &s, u32 me, u32 j, bool chain, u32 set_index, const SetEntry &set,
    Tally &tally) {
    switch (set.type_index) {
    case 0: return run_actor<type_0::Type>(p, s, me, j, chain, set_index, set, tally);
    case 1: return run_actor<type_1::Type>(p, s, me, j, chain, set_index, set, tally);
    case 2: return run_actor<type_2::Type>(p, s, me, j, chain, set_index, set, tally);
    default:
        const u32 after = chain ? s.after[j] : NONE16;
        bury(p, s, me, j, RINGFLEET_DEAD_NOT_RESIDENT, 0);
        return after;
    }
}
RF_FN u32 name_hash_of(u32 type_index) {
    if (type_index == 0) return 0x1604a404u;
    if (type_index == 1) return 0x61c61017u;
    if (type_index == 2) return 0x1caaea11u;
    return 0;
}
RF_FN bool runs_together(u32 type_index) {
    switch (type_index) {
    case 0: return true;
    case 1: return true;
    case 2: return true;
    default: return false;
    }
}
RF_FN u32 dispatch_together(const Params &p, Shared &s, u32 me, const HotActor &actor,
    const SetEntry &set) {
    switch (set.type_index) {
    case 0: return run_together<type_0::Type>(p, s, me, actor, set);
    case 1: return run_together<type_1::Type>(p, s, me, actor, set);
    case 2: return run_together<type_2::Type>(p, s, me, actor, set);
    default: return 0;
    }
}
RF_FN TypeFacts facts_of(u32 type_index) {
    switch (type_index) {
    case 0: return {16, 1, false};
    case 1: return {16, 1, false};
    case 2: return {64, 1, false};
    default: return {};
    }
}
RF_FN void init_state(u32 type_index, void *state) {
    if (type_index == 0) type_0::init(*static_cast<type_0::State *>(state));
    if (type_index == 1) type_1::init(*static_cast<type_1::State *>(state));
    if (type_index == 2) type_2::init(*static_cast<type_2::State *>(state));
}
