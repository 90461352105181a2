// Warp-wide access to doorbells (bell.cuh). Each worker has one behind its row of tails, and the host has one for egress.
//
// A worker or the router that sends a single message writes it to the ring as usual. It also copies it, with its ring and position, to the
// receiver's doorbell, and publishes the tail after the fence. A lightly loaded receiver reads its doorbell together with its tails. If the
// checksum matches and the position is the next of that ring, it takes the copy. That is one read instead of three (tail, acquire, slot),
// without waiting for the sender's fence.
//
// * The checksum detects torn copies, so these loads and stores need no ordering, and any number of senders may share a doorbell. A message
//   whose copy is torn or overwritten arrives through the ring.
// * C3: each position is consumed once, from the doorbell or from the ring, and a doorbell only when all earlier positions are consumed.
// * C2: a sender rings only in a round that may publish, and publishes the tail in the same round.
// * A stale copy could match again when a ring's position wraps after 2^32 messages (the ABA problem), which takes many seconds. So a worker
//   accepts only a timestamp from the last few seconds, and the host never accepts the same copy twice.
//
// In a kernel with clusters, a worker has a second doorbell in its shared memory. The workers of its cluster ring that one instead.
#pragma once
#include "bell.cuh"
#include "hlc.cuh"
#include "memory.cuh"

static constexpr u32 BELL_CHUNKS = 5; // 16 bytes each: an envelope; ring, position and check
static constexpr u64 BELL_AGE_MAX = 4000ull << RINGFLEET_HLC_COUNTER_BITS;

// The sum over the lanes 0 to 4, of which the first four have an envelope's chunks and the last has ring and position.
RF_FN u64 bell_sum(const uint4 &chunk) {
    const u32 lane = threadIdx.x & 31;
    const u64 low = pack64(chunk.x, chunk.y), high = pack64(chunk.z, chunk.w);
    u64 sum = 0;
    if (lane < 4) sum = bell_part(low, lane * 2 + 1) + bell_part(high, lane * 2 + 2);
    if (lane == 4) sum = BELL_SALT + bell_part(low, 0);
#pragma unroll
    for (u32 step = 4; step != 0; step >>= 1) sum += __shfl_xor_sync(~0u, sum, step);
    return sum;
}

// Lane q < 4 has chunk q of the envelope that lies at this position of this ring, as the reader of the bell numbers it.
// Returns the lane's chunk of the bell.
RF_FN uint4 bell_chunk(uint4 chunk, u32 ring, u32 position) {
    const u32 lane = threadIdx.x & 31;
    if (lane == 4) chunk = make_uint4(position, ring, 0, 0);
    const u64 sum = bell_sum(chunk);
    if (lane == 4) chunk = make_uint4(position, ring, (u32)sum, (u32)(sum >> 32));
    return chunk;
}

RF_FN void ring_bell(uint4 *bell, uint4 chunk, u32 ring, u32 position) {
    const u32 lane = threadIdx.x & 31;
    chunk = bell_chunk(chunk, ring, position);
    if (lane < BELL_CHUNKS) store_system_16(bell + lane, chunk);
}

// The same for an envelope that came by another bell and adds up there: the check is only moved.
RF_FN void pass_bell(uint4 *bell, uint4 chunk, u64 check, u64 was, u32 ring, u32 position) {
    const u32 lane = threadIdx.x & 31;
    const u64 sum = check - bell_part(was, 0) + bell_part(pack64(position, ring), 0);
    if (lane == 4) chunk = make_uint4(position, ring, (u32)sum, (u32)(sum >> 32));
    if (lane < BELL_CHUNKS) store_system_16(bell + lane, chunk);
}

// Whether the line, of which lane q < 5 has chunk q, is whole and new.
RF_FN bool bell_is_new(const uint4 &chunk, u64 now_hlc) {
    const u32 lane = threadIdx.x & 31;
    const bool adds_up = bell_sum(chunk) == pack64(chunk.z, chunk.w); // of lane 4
#if RF_HLC
    const bool young = pack64(chunk.x, chunk.y) + BELL_AGE_MAX > now_hlc; // of lane 1
#else
    const bool young = true;
#endif
    return __all_sync(~0u, (lane != 4 || adds_up) && (lane != 1 || young));
}
