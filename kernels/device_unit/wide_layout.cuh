// The memory of wide invocations (wide_rounds.cuh): what a worker has in shared memory, and what all have in global memory.
// None of it outlives a round, so a hot swap keeps nothing.
#pragma once
#include "config.cuh"
#include "wide_api.cuh"

#if RF_WIDE
static constexpr u32 SEATS = 32; // invocations that a worker has under way at once; a warp looks at all with one load

// A parallel loop that is under way. The owner writes it before it opens the loop, and not again until all pieces are done.
struct alignas(16) LoopSlot {
    u32 done;         // pieces, and one more when their sums are joined
    u32 first_faulty; // piece, or ~0
    u32 count, piece_length, pieces;
    u16 type_index, id;
    u32 reach;   // who may run it: REACH_BLOCK, REACH_CLUSTER or REACH_GRID
    u32 took_ns; // for the first piece
    unsigned char env[WIDE_ENV_BYTES]; // afterwards the result of its reduction
};
static_assert(WIDE_SUMS_BYTES <= WIDE_ENV_BYTES, "the result replaces the environment");

// A worker's loops, by seat. It has one table in shared memory, and one in global memory for the loops that it offers to the grid.
struct LoopTable {
    u32 tickets[SEATS]; // of loops that other blocks may run: pieces << 16 | the next piece
    LoopSlot loops[SEATS];
};

struct alignas(128) SeatMemory {
    unsigned char payload[RF_WIDE_PAYLOAD_BYTES];
    alignas(128) unsigned char outbox[RF_WIDE_OUTBOX_BYTES + 16];
    alignas(128) unsigned char scratch[RF_WIDE_SCRATCH_BYTES + 16];
    alignas(128) unsigned char results[WIDE_CHUNKS * WIDE_SUMS_BYTES]; // by chunk
    uint2 faults[WIDE_CHUNKS];                                        // code and site, by piece
};

// Large messages leave fewer seats, so that a worker has 8 MiB at most.
static constexpr u32 SEATS_FITTING = (8u << 20) / sizeof(SeatMemory), SEATS_USED = SEATS_FITTING < SEATS ? SEATS_FITTING : SEATS;

struct WideMemory {
    alignas(128) u32 busy;                                  // workers that are running wide invocations of their own
    alignas(128) u32 offers;                                // those that have offered a loop to the grid in this round
    alignas(128) u32 offering[RINGFLEET_WORKERS_MAX / 32]; // a bit for each of them
    struct alignas(128) {
        LoopTable table;
        SeatMemory seats[SEATS_USED];
    } workers[WORKERS_CAP];
};
static_assert(RINGFLEET_WORKERS_MAX <= 32 * 32, "a warp reads `offering` with one load");

RF_FN WideMemory &wide_memory(const Params &p) { return *reinterpret_cast<WideMemory *>(p.wide); }

static constexpr u32 BATCH_WORDS = (BATCH + 31) / 32;
static constexpr u32 LOOP_COSTS = 32; // estimates, direct-mapped by type and loop

struct WideShared {
    LoopTable table;
    u32 tickets[SEATS]; // of loops that stay in the block
    u32 owners;         // seats that are taken
    u32 offers_cluster, offers_grid; // it has in this round
    u32 sees_offers;                 // of another worker
    u32 linger;                      // rounds for which the whole block stays awake

    u64 sets; // a bit for each place in `Shared::sets` that has a wide type
    u32 most; // invocations of a round
    u32 timers, arrived, pivot, last_ring;         // wide_limit.cuh
    u32 marks[BATCH_WORDS], deferred[BATCH_WORDS]; // a bit for each slot of the batch

    u32 has_deferred, listed, actors, next_actor;
    u32 used_from, used_to, scratch_bytes; // the slots of the batch that are still needed; the largest scratch of this round
    u32 spreads;                           // scratch is in global memory, so that loops can be stolen
    u32 long_loops, long_loops_kept;       // of this round; those of them that nobody was idle for
    float iteration_ns[LOOP_COSTS];        // of one warp
};
#endif
