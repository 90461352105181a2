// What the check of an optimised kernel runs (node/process/src/start_check/tokens.rs).
//
// One more actor type, even one that is called and not inlined, would make every message of the others spill registers. So the check uses a
// set whose type the kernel lacks, and passes tokens between its keys with this function, which needs no more registers than a rejection.
#pragma once
#include "send.cuh"

// Not 0 in the launch that checks a kernel (`TRIAL_SYMBOL`).
extern "C" __constant__ u32 ringfleet_is_trial = 0;

// The payload of message `j` is a digest, the hops that are left, and the key of the client that gets the token after the last.
RF_SLOW void pass_token(const Params &p, Shared &s, u32 me, u32 j, const SetEntry &set) {
    Envelope e;
    stage_load(s, j, e);
    u64 *const words = reinterpret_cast<u64 *>(e.payload);
    const bool is_last = words[1]-- == 0;
    words[0] = mix64(words[0] + e.to_key);
    e.from_key = e.to_key, e.from_set = e.to_set;
    e.hlc = hlc_after(0, e.hlc, s.now_hlc);
    e.to_key = is_last ? words[2] : mul_high(words[0], set.key_count);
    if (is_last) e.to_set = RINGFLEET_SET_CLIENT, e.bits |= RINGFLEET_FLAG_REPLY << RINGFLEET_FLAGS_SHIFT;
    stage_store(s, j, e);
    const u32 ring = is_last ? EGRESS : route_of(p, s, set, e.to_key);
    Tally tally = {};
    // The check finds a token that has no route missing.
    s.record[j] = ring < NO_RECORD ? reserve(p, s, me, ring) : NONE;
    if (ring < NO_RECORD) count_place(s, ring, s.record[j], tally);
    count(s, RF_COUNTER(handled));
    count(s, RF_COUNTER(sent));
    count(s, RF_COUNTER(ring_out), tally.to_rings);
}
