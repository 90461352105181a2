// Giving unread messages back to the host, so that a move or a checkpoint need not wait until they are handled (C3, C7, C8).
// See `SkipIngress` and `ReturnRings` in kernels/abi/src/control.rs.
//
// The messages are staged and framed like any batch. One thread then takes them out in their order, and leaves holes in their places.
// A broadcast that has begun is at the head of its ring, and is finished first.
#pragma once
#include "frame.cuh"
#include "pool.cuh"
#include "run.cuh"

// One thread, when the tables have changed.
RF_FN void learn_hand_backs(const Params &p, Shared &s, u32 me) {
    s.skip_until = load_system(reinterpret_cast<const u64 *>(pool_of(p) + 1) + me);
    s.hands_back = (skips_ingress(s) ? SKIPS_INGRESS : 0) | (load_system(&pool_of(p)->returns_rings) != 0 ? RETURNS_RINGS : 0);
}

RF_SLOW void return_slot(const Params &p, Shared &s, u32 me, Envelope e) {
    Tally tally = {};
    e.hlc |= RINGFLEET_STAMP_RETURNED;
    const u32 place = reserve(p, s, me, EGRESS);
    count_place(s, EGRESS, place, tally);
    write_place(p, s, me, place, e);
    // The markers behind it flush the routes only when the host can read it.
    s.flush_tail = s.out_tail[EGRESS];
}

// Returns slot `j`, or all slots of the gathered message that it stands for.
RF_FN void return_staged(const Params &p, Shared &s, u32 me, u32 j) {
    count(s, RF_COUNTER(ring_in)); // take_control() takes its hole off
#if RF_BULK
    if (j == s.gathered_at) {
        const Envelope head = *gather_head(p, me);
        return_slot(p, s, me, head);
#pragma unroll 1
        for (u32 k = 1; k < s.gather_slots; k++) {
            const u32 after = s.gather_slots - 1 - k, following = min(after, RINGFLEET_SLOTS_MASK);
            Envelope part = head;
            if (following == RINGFLEET_SLOTS_MASK) part.kind = (u16)after;
            part.bits = (u16)(RINGFLEET_LEN_CONTINUATION | following << RINGFLEET_SLOTS_SHIFT | flags_of(head) << RINGFLEET_FLAGS_SHIFT);
            memcpy(part.payload, gather_payload(p, me) + (k - 1) * 2, RINGFLEET_PAYLOAD_BYTES_MAX);
            return_slot(p, s, me, part);
        }
        return;
    }
#endif
    Envelope e;
    stage_load(s, j, e);
    return_slot(p, s, me, e);
}

// Uniform over the team, between framing and resolving.
RF_SLOW void hand_back(const Params &p, Shared &s, u32 me, Team team) {
    team.sync(); // all have read `hands_back`
    if (threadIdx.x == 0) {
        if (!skips_ingress(s)) s.hands_back &= ~SKIPS_INGRESS;
        else if (s.in_take[INGRESS] != 0) send_verdict(p, s, me, Envelope{}, 0, RINGFLEET_VERDICT_BUSY, 0);
#pragma unroll 1
        for (u32 j = s.timers_take; j < s.batch; j++) {
            if (!is_handed_back(s, j)) continue;
            if (!is_ingress(s, j)) return_staged(p, s, me, j);
#if RF_BULK
            else if (j == s.gathered_at) count(s, RF_COUNTER(ingress_in), 0 - (s.gather_slots - 1)); // close_gather() adds them
#endif
            make_hole(s, j);
        }
    }
    team.sync();
}
