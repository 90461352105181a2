// Dead letters by set and reason, each with one sample, for the host to collect (C7).
#pragma once
#include "pool.cuh"
#include "spans.cuh"

// Counts `messages` dead letters against a set; against the sender's if the target is no set. Unknown sets share the last row.
RF_SLOW void dead_letter(const Params &p, Shared &s, u32 set_id, u32 reason, const Envelope &sample, u32 messages = 1) {
    count(s, RF_COUNTER(dead) + reason, messages);
    record_dead_letter(p, s, sample, reason);
    if (set_id == RINGFLEET_SET_NONE || set_id == RINGFLEET_SET_CLIENT) set_id = sample.from_set;
    const SetEntry *set = set_of(s, set_id);
    const u32 row = set == nullptr ? place_of_set(p, s, set_id) : s.set_place[set - s.sets];
    DeadLetterCell &cell = reinterpret_cast<DeadLetterCell *>(p.dead_letters)[row * RF_DEAD_REASONS + reason];
    if (load_relaxed(&cell.claimed) == 0 && atomicCAS(&cell.claimed, 0, 1) == 0) {
        copy_message(cell.sample, &sample);
        // Release: the host copies the sample after it has seen `complete`.
        fence_system();
        store_system(&cell.complete, 1u);
    }
    atomicAdd(reinterpret_cast<unsigned long long *>(&cell.count), (unsigned long long)messages);
    atomicAdd(&pool_of(p)->dead_letter_events, 1);
}
