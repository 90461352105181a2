// The doorbell: a copy of the newest envelope in the cache line of the host's control words. One read of host memory then returns both
// the new tail and the message. See kernels/src/bell.rs.
//
// A PCIe read of a line is not atomic, so the copy may be torn. The reader accepts it only if its checksum matches: the sum of a salt and
// of each word, hashed with its index. The hash is not linear, so a mix of two envelopes or positions passes with a probability of 2^-64.
// After a mismatch the reader fetches the message from the ring.
#pragma once
#include "base.cuh"

static constexpr u64 BELL_SALT = 0x52494e47464c4545ull; // so that zeroed memory does not add up

// Word `index` of position, worker and slot (0), and of the envelope (1 to 8).
RF_FN u64 bell_part(u64 word, u32 index) {
    u64 mixed = (word + index + 1) * 0x9e3779b97f4a7c15ull;
    mixed = (mixed ^ mixed >> 32) * (0xd6e8feb86659fd93ull * (2 * index + 1));
    return mixed ^ mixed >> 29;
}
