// A sample of the keys that a worker's messages are for, from which the host finds the hottest (node/device/src/hot_keys.rs).
#pragma once
#include "resolve.cuh"

// Writes one message of the staged batch to the place of this tick. One thread.
RF_SLOW void write_key_sample(const Params &p, Shared &s, u32 me) {
    const u64 tick = s.now_ns >> KEY_SAMPLE_SHIFT;
    const Head h = head_of(s, mul_high32((u32)mix64(s.now_ns), s.batch));
    const bool is_message = !is_control(h.bits) && !is_continuation(h.bits) && !is_broadcast(h.bits);
    union {
        uint4 word;
        KeySample sample;
    } both;
    both.sample = {h.to_key, max(s.unsampled, 1u), is_message ? h.to_set : (u16)RINGFLEET_SET_NONE, (u16)(tick / KEY_SAMPLES)};
    reinterpret_cast<uint4 *>(p.key_samples)[me * KEY_SAMPLES + (u32)tick % KEY_SAMPLES] = both.word;
    s.unsampled = 0;
    s.sample_ns = (tick + 1) << KEY_SAMPLE_SHIFT;
}

// Before the barrier behind which handlers overwrite the batch.
RF_FN void sample_key(const Params &p, Shared &s, u32 me) {
    if (threadIdx.x == 0 && s.now_ns >= s.sample_ns) write_key_sample(p, s, me);
}
