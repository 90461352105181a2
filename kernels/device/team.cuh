// The threads that execute a round: the whole block, or only its first warp if there are few messages. Each step of a round is written once
// for both, because a second copy of the handlers would cost registers and instruction cache.
#pragma once
#include "config.cuh"
#include "room.cuh"

struct Team {
    u32 size; // threads, the first of the block

    RF_FN u32 warps() const { return size / 32; }
    RF_FN bool is_alone() const { return size != THREADS; }
    RF_FN void sync() const {
        if (is_alone()) __syncwarp();
        else __syncthreads();
    }
};

#define SPILL (SpillSizes{SPILL_SLOTS, PEERS, HANDLER_SENDS + 1}) // what an input sends, and a verdict

// What a warp takes alone: a message a lane, and no more than an empty spill has room for, should all be new work.
static constexpr u32 ALONE_ROOM = room_for_new_work({SPILL_SLOTS, PEERS_CAP, MAX_SENDS + 1}, SPILL_SLOTS, false);
static constexpr u32 ALONE_MOST = BATCH < 32 ? BATCH : 32;
static constexpr u32 ALONE_MAX = ALONE_MOST < ALONE_ROOM ? ALONE_MOST : ALONE_ROOM;
