// Times one round in TIMED_ROUNDS, by phase and by handler, for the device's profile (node/cuda/src/profile.rs).
//
// Which rounds are timed follows from their number, so the others test a register at each phase, and a word of shared memory for each message.
//
// Lanes of one warp with different handlers run one after the other, and a clock around the call would charge each of them with all. So in
// a timed round they take *turns*, one for each handler. The time of the handle phase is then divided in proportion to the turns of all warps.
// Turns are only a measurement: lanes that are not converged disturb each other's, and no message runs differently for it.
#pragma once
#include "resolve.cuh"

// `RINGFLEET_GPU_TIMING=off` defines this as 0.
#ifndef RF_TIMING
#define RF_TIMING 1
#endif
// A build with RF_PROFILE has the memory of `Shared::laps` for its own ticks.
static constexpr bool TIMING = RF_TIMING && !RF_PROFILE;

// Generated from the list of types (kernels/src/source.rs): the hash of the type's name, which outlives a hot swap as its index does not.
RF_FN u32 name_hash_of(u32 type_index);

// Multiples of the golden ratio are spread evenly over the rounds of any period, such as those in which jobs and timers take turns.
RF_FN bool is_timed(u32 round) { return TIMING && round * 0x9e3779b9u <= ~0u / TIMED_ROUNDS; }
#define RF_TIMED(call)                                                                                                 \
    do {                                                                                                               \
        if (is_timed(round) && threadIdx.x == 0) call;                                                                 \
    } while (0)

// Uniform from the barrier that follows staging to the last one of the round.
RF_FN bool times_handlers(const Shared &s) { return TIMING && s.laps.times_handlers != 0; }

// The lap of the wide invocations, which are timed one by one and not in turns. It is reported as part of the handle phase.
static constexpr u32 LAP_WIDE = PHASES;
static constexpr u32 TAG_WIDE = 1u << 31;
static_assert(LAP_WIDE < sizeof(Laps::ns) / sizeof(u32), "every lap has a place");

// Names a handler within one launch; never 0.
RF_FN u32 handler_tag(u32 type_index, u32 kind) { return (type_index + 1) << 16 | kind; }
RF_FN u32 ns_since(u64 began_ns) {
    const u64 now_ns = timer_ns();
    return now_ns > began_ns ? (u32)min(now_ns - began_ns, (u64)~0u) : 0;
}
RF_FN DeviceTimes &device_times(const Params &p) { return *reinterpret_cast<DeviceTimes *>(p.times); }
RF_FN RoundTimes &round_times(const Params &p, u32 me) { return reinterpret_cast<RoundTimes *>(p.times + sizeof(DeviceTimes))[me]; }
RF_FN unsigned long long *as_atomic(u64 &word) { return reinterpret_cast<unsigned long long *>(&word); }

// Any thread. The time of more than ROUND_HANDLERS in one round goes to the others.
RF_SLOW void charge_handler(const Params &p, u32 me, u32 tag, u32 ns) {
    RoundTimes &times = round_times(p, me);
#pragma unroll 1
    for (u32 at = 0; at < ROUND_HANDLERS; at++) {
        const u32 found = atomicCAS(&times.tags[at], 0u, tag);
        if (found != 0 && found != tag) continue;
        // A clock that ticks in microseconds may not have moved.
        atomicAdd(as_atomic(times.ns[at]), (unsigned long long)ns + 1);
        return;
    }
}

// Ends the warp's turn, and begins one for `tag` unless that is 0. One lane.
RF_FN void change_turn(const Params &p, u32 me, u32 tag) {
    RoundTimes &times = round_times(p, me);
    const u32 warp = threadIdx.x >> 5, last = times.turn_tags[warp];
    if (last == tag) return;
    if (last != 0) charge_handler(p, me, last, ns_since(times.turn_began_ns[warp]));
    times.turn_tags[warp] = tag;
    times.turn_began_ns[warp] = timer_ns();
}

// Whether message `j` may run now. The first of the calling lanes always may, so lanes that try again get their turn.
RF_SLOW bool take_turn(const Params &p, Shared &s, u32 me, u32 j) {
    const Head h = head_of(s, j);
    const u32 tag = handler_tag(set_of(s, h.to_set)->type_index, h.kind), lanes = __activemask(), first = __ffs(lanes) - 1;
    // Nothing may branch between the mask and its shuffle. While the first lane loops in change_turn(), the others can run ahead, and
    // a shuffle that waits for such a part of a warp hangs an H200.
    const bool has_turn = tag == __shfl_sync(lanes, tag, first);
    if ((threadIdx.x & 31) == first) change_turn(p, me, tag);
    return has_turn;
}

// Whether message `j`, which is for the set of the message before, is also for its handler.
RF_FN bool stays_in_turn(const Params &p, const Shared &s, u32 me, u32 j) {
    return !times_handlers(s) || (u16)round_times(p, me).turn_tags[threadIdx.x >> 5] == head_of(s, j).kind;
}

// Before the lanes wait for others.
RF_SLOW void end_turns(const Params &p, u32 me) {
    if ((threadIdx.x & 31) + 1 == (u32)__ffs(__activemask())) change_turn(p, me, 0);
}

// The rest is for the first thread.
RF_SLOW void begin_timing(Shared &s) {
    s.laps = {};
    s.laps.began_ns = timer_ns();
}

RF_SLOW void end_lap(Shared &s, u32 lap) {
    const u32 ns = ns_since(s.laps.began_ns);
    s.laps.ns[lap] += ns;
    s.laps.began_ns += ns;
    if (lap == PHASE_STAGE) s.laps.times_handlers = 1;
}

// The time of a handler that finds no place among so many stays with the handle phase alone.
static constexpr u32 HANDLER_PROBES = 32;

RF_FN void add_handler_time(DeviceTimes &times, u32 tag, u64 ns) {
    const u64 key = 1ull << 48 | (u64)name_hash_of(((tag & ~TAG_WIDE) >> 16) - 1) << 16 | (tag & 0xffff);
#pragma unroll 1
    for (u32 probe = 0, at = (u32)mix64(key); probe < HANDLER_PROBES; probe++, at++) {
        const u64 found = atomicCAS(as_atomic(times.handlers[at % TIMED_HANDLERS]), 0ull, (unsigned long long)key);
        if (found != 0 && found != key) continue;
        atomicAdd(as_atomic(times.handler_ns[at % TIMED_HANDLERS]), (unsigned long long)ns);
        return;
    }
}

// Divides the laps in which handlers ran. The round's barriers lie between this and what `charge_handler` did.
RF_FN void settle_handlers(const Params &p, const Shared &s, u32 me) {
    RoundTimes &times = round_times(p, me);
    float of_lanes = 0, of_wide = 0;
    u32 used = 0;
#pragma unroll 1
    for (u32 tag; used < ROUND_HANDLERS && (tag = load_relaxed(&times.tags[used])) != 0; used++)
        (tag & TAG_WIDE ? of_wide : of_lanes) += (float)load_relaxed(&times.ns[used]);
#pragma unroll 1
    for (u32 at = 0; at < used; at++) {
        const u32 tag = atomicExch(&times.tags[at], 0u);
        const float share = (float)atomicExch(as_atomic(times.ns[at]), 0ull) / (tag & TAG_WIDE ? of_wide : of_lanes);
        add_handler_time(device_times(p), tag, (u64)(share * (float)s.laps.ns[tag & TAG_WIDE ? LAP_WIDE : PHASE_HANDLE]));
    }
}

// Ends the last lap, adds all to the device's times, and begins anew. A round that never calls this had nothing to do.
RF_SLOW void end_timing(const Params &p, Shared &s, u32 me, u32 lap) {
    end_lap(s, lap);
    if (s.laps.times_handlers != 0) settle_handlers(p, s, me);
#pragma unroll 1
    for (u32 at = 0; at <= LAP_WIDE; at++)
        if (s.laps.ns[at] != 0)
            atomicAdd(as_atomic(device_times(p).phase_ns[at == LAP_WIDE ? PHASE_HANDLE : at]), (unsigned long long)s.laps.ns[at]);
    begin_timing(s);
}

// RF_PHASE(n) of worker.cuh, which numbers the phases as the profile does. Its last one ends a round without a batch.
template <u32 N> RF_FN void end_phase(const Params &p, Shared &s, u32 me) {
    if constexpr (N < PHASE_SEND) end_lap(s, N);
    if constexpr (N == PHASE_SEND) end_timing(p, s, me, N);
}
