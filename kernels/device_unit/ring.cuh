// Ring positions (C3, C9): wrapping u32 values, with slot = position & (slots - 1). See kernels/abi/src/ring.rs.
//
// A producer on the device reserves *virtual* positions: the tail counts every message for a ring, even if the ring is full. Position p has
// a slot once p - head < slots. Until then the message waits in the spill, tagged with (ring, p), and its place in the order is fixed. So a
// reservation is one atomic add without a retry, and a ring delivers in reservation order however the spill drains. All positions below
// published_tail() are written and may be published.
#pragma once
#include "base.cuh"

// Whether the slot of position `at` is free, the consumer's head being `head`.
RF_FN bool ring_has_room(u32 at, u32 head, u32 slots) { return at - head < slots; }

// The end of what may be published when everything that has room has been written.
RF_FN u32 ring_published_tail(u32 virtual_tail, u32 head, u32 slots) {
    return ring_has_room(virtual_tail, head, slots) ? virtual_tail : head + slots;
}

// Pages of `page` positions, a power of two, that the positions from `first` up to `end`, which is behind it, lie in.
RF_FN u32 ring_pages(u32 first, u32 end, u32 page) { return (end - 1 - (first & ~(page - 1))) / page + 1; }

// Whether a position that is published up to `tail` lies at `at` or behind it; they are less than 2^31 apart.
RF_FN bool is_past(u32 tail, u32 at) { return tail - at < 1u << 31; }

// Slots that can be read. None if the head is ahead: what came by a bell (bell_lanes.cuh) is consumed before its tail is there.
RF_FN u32 ring_ready(u32 tail, u32 head) { return is_past(tail, head) ? tail - head : 0; }

// A position at or behind `published`, counted on from there without wrapping.
RF_FN u64 ring_unwrapped(u32 published, u32 position) { return (u64)published + (u32)(position - published); }
