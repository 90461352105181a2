// How many inputs a worker takes in a round (C9). Also compiled for the host, and tried there by a model.
//
// Nobody waits within a batch: an input is taken only while all that it may send has room in the spill. New work, which is what clients
// send and timers that are due, has half of the spill. The other half is for what it makes actors send each other: else new work could
// fill rings and spill with messages that nobody could take any more. The rules are those of node/cpu/src/worker/mod.rs, and so are
// the two clocks of what happens where they are not enough, OVERLOAD_NS each:
//
//   no room for new work                   clients' messages are refused, and those of other nodes' actors behind them run, as long as the
//                                          ring to the host takes the refusals; timers have three quarters of the spill
//   no room for anything, nothing leaves   every input is consumed without running it, until something leaves
//
// The second is still possible where actors answer each message with several, and where more than two workers are kept busy for long by
// messages that are passed on hundreds of times: spills may then fill in a circle, each with messages for the next.
#pragma once
#include "base.cuh"

// What a worker does with its inputs.
static constexpr u32 RUNS_ALL = 0, REFUSES_CLIENTS = 1, RUNS_NOTHING = 2;

// Sizes of a worker's spill: its slots, those among them that are kept for markers, and how many an input may fill.
struct SpillSizes {
    u32 slots, markers, each;
};

// Inputs of any kind that have room, so many slots being free.
RF_FN constexpr u32 room_for_inputs(const SpillSizes &spill, u32 free) {
    return free > spill.markers ? (free - spill.markers) / spill.each : 0;
}

// Inputs of new work that have room: it leaves half of the spill free, and a quarter where there was none for long (`crowded`), but an empty
// spill always has room for one. Clients and timers each have half of that, rounded up.
RF_FN constexpr u32 room_for_new_work(const SpillSizes &spill, u32 free, bool crowded) {
    const u32 part = crowded ? spill.slots / 4 : spill.slots / 2, most = spill.slots - spill.markers - spill.each;
    const u32 kept = part < most ? part : most;
    return free > kept ? (room_for_inputs(spill, free - kept) + 1) / 2 : 0;
}
