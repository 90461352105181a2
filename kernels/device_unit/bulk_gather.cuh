// Gathers a bulk message that no batch can hold whole (C3, C7, C9): it may be longer than its ring, or than the batch.
//
// A ring whose first message is cut off in a batch *awaits* its turn (frame.cuh). A worker gathers one message at a time. Each round copies
// what has arrived to the worker's buffer and frees those slots, so that the sender can drain the rest. The last slot stays in the ring.
// A batch then takes that slot alone, and has the head in its place. So the message keeps its order, gates and verdicts apply as to any
// other, and markers and acknowledgements wait behind it.
//
// The ingress ring holds any message whole, and its slots are counted when the message is done. A shadow copies only what lies in rings, so
// a worker finishes the message that it has begun before it halts, and begins no other.
#pragma once
#include "jobs.cuh"

#if RF_BULK
// The slots that are gone from the ring.
RF_FN u32 gather_consumed(const Shared &s) { return min(s.gather_copied, s.gather_slots - 1); }
RF_FN bool is_gathered(const Shared &s) { return s.gather_copied != 0 && s.gather_copied == s.gather_slots; }

// How many of a ring's `ready` slots the batch may take. One thread for each ring.
RF_FN u32 ready_beside_gather(Shared &s, u32 ring, u32 ready) {
    if ((s.awaiting[ring / 32] >> ring % 32 & 1) == 0) return ready;
    if (ring != s.gather_ring) return 0;
    s.gather_ready = ready;
    return is_gathered(s) ? min(ready, 1u) : 0;
}

// Whether gather() has something to do. Every thread reads it behind the same barrier.
RF_FN bool should_gather(const Shared &s) {
    return s.gather_ring != NONE && s.gather_ready != 0 && !is_gathered(s) && (s.gather_copied != 0 || s.gather_paused == 0);
}

// Turns to the next ring that awaits. One thread.
RF_SLOW void end_gather(Shared &s) {
    const u32 after = s.gather_ring;
    s.awaiting[after / 32] &= ~(1u << after % 32);
    s.gather_ring = NONE;
    s.gather_copied = s.gather_ready = 0;
#pragma unroll 1
    for (u32 k = 1, ring = after; k < INBOUND && s.gather_ring == NONE; k++) {
        ring = ring + 1 == INBOUND ? 0 : ring + 1;
        if (s.awaiting[ring / 32] >> ring % 32 & 1) s.gather_ring = ring;
    }
}

// After a batch, which may have taken the message. One thread.
RF_FN void close_gather(Shared &s) {
    const bool is_done = s.gathered_at != NONE && s.in_take[s.gather_ring] != 0;
    s.gathered_at = NONE;
    if (!is_done) return;
    if (s.gather_ring == INGRESS) {
        s.counters[RF_COUNTER(ingress_done)] += gather_consumed(s);
        count(s, RF_COUNTER(ingress_in), gather_consumed(s));
    }
    end_gather(s);
}

RF_FN const uint4 *gather_slot(const Params &p, const Shared &s, u32 me, u32 k) {
    const u32 ring = s.gather_ring, at = (s.in_head[ring] + k) & (inbound_slots(ring) - 1);
    return reinterpret_cast<const uint4 *>(inbound_base(p, me, ring) + (u64)at * sizeof(Envelope));
}

// Whether this is the header of the slot of `head`'s message that `after` slots follow.
RF_FN bool is_part_of(const Envelope &head, uint4 low, uint4 high, u32 after) {
    const u32 following = min(after, RINGFLEET_SLOTS_MASK), kind = following == RINGFLEET_SLOTS_MASK ? after : head.kind;
    const u32 bits = RINGFLEET_LEN_CONTINUATION | following << RINGFLEET_SLOTS_SHIFT | flags_of(head) << RINGFLEET_FLAGS_SHIFT;
    return pack64(low.x, low.y) == head.to_key && pack64(low.z, low.w) == head.from_key && pack64(high.x, high.y) == head.hlc &&
           high.z == (head.to_set | (u32)head.from_set << 16) && high.w == (kind | bits << 16);
}

// Copies what has arrived. Slots that end before their message does are a dead letter. Uniform over the block, before anything is staged.
RF_SLOW void gather(const Params &p, Shared &s, u32 me) {
    Envelope *const head = gather_head(p, me);
    const u32 t = threadIdx.x, ring = s.gather_ring, before = s.gather_copied;
    __syncthreads();
    if (t == 0) {
        for (u32 q = 0; q < 4 && before == 0; q++) reinterpret_cast<uint4 *>(head)[q] = __ldcg(gather_slot(p, s, me, 0) + q);
        s.gather_slots = slots_of(*head);
        s.scratch = NONE;
    }
    __syncthreads();
    const Envelope m = *head;
    const u32 slots = s.gather_slots, arrived = min(s.gather_ready, slots - before);
    uint4 *const payload = gather_payload(p, me);
#pragma unroll 1
    for (u32 k = t + (before == 0); k < arrived; k += THREADS) {
        const uint4 *slot = gather_slot(p, s, me, k);
        const uint4 low = __ldcg(slot), high = __ldcg(slot + 1), first = __ldcg(slot + 2), second = __ldcg(slot + 3);
        if (!is_part_of(m, low, high, slots - 1 - before - k)) atomicMin(&s.scratch, k);
        payload[(before + k - 1) * 2] = first;
        payload[(before + k - 1) * 2 + 1] = second;
    }
    const bool ends = before + arrived == slots;
#pragma unroll 1
    for (u32 c = (slots - 1) * 2 + t; ends && c < (bytes_of(m) + 15) / 16; c += THREADS) payload[c] = make_uint4(0, 0, 0, 0);
    __syncthreads();
    if (t == 0 && s.scratch == NONE && (ends || ring != INGRESS)) {
        s.gather_copied += arrived;
        s.in_head[ring] += arrived - ends;
        if (ring != INGRESS) count(s, RF_COUNTER(ring_in), arrived - ends);
    } else if (t == 0 && s.scratch != NONE && spill_room(s) != 0) {
        const u32 taken = s.scratch;
        count(s, ring == INGRESS ? RF_COUNTER(ingress_in) : RF_COUNTER(ring_in), taken);
        reject(p, s, me, m, before + taken, ring == INGRESS ? 0 : NONE, RINGFLEET_DEAD_BAD_MESSAGE, 0);
        if (ring == INGRESS) s.counters[RF_COUNTER(ingress_done)] += taken;
        s.in_head[ring] += taken;
        end_gather(s);
    }
    __syncthreads();
}

// Keeps a message that has begun for the next launch. That of the ingress is still in its ring. One thread, before the heads are saved.
RF_FN void save_gather(const Params &p, Shared &s, u32 me) {
    const bool is_undone = s.gather_ring == INGRESS && s.gather_copied != 0;
    if (is_undone) s.in_head[INGRESS] -= gather_consumed(s);
    *gather_saved(p, me) = make_uint2(s.gather_ring, is_undone ? 0 : s.gather_copied);
}

// One thread. `absent`: devices that are lost, or were in the launch before; what they had begun to send is lost too.
RF_FN void resume_gather(const Params &p, Shared &s, u32 me, bool again, u32 absent) {
    const uint2 saved = again ? *gather_saved(p, me) : make_uint2(0, 0);
    *gather_saved(p, me) = make_uint2(0, 0);
    for (u32 i = 0; i < SCAN_WARPS; i++) s.awaiting[i] = 0;
    s.gather_ring = s.gathered_at = NONE;
    s.gather_ready = s.gather_paused = 0;
    s.gather_copied = saved.y;
    if (saved.y == 0) return;
    s.gather_ring = saved.x;
    s.gather_slots = slots_of(*gather_head(p, me));
    s.awaiting[saved.x / 32] = 1u << saved.x % 32;
    if (!is_absent(absent, saved.x)) return;
    count(s, RF_COUNTER(dead) + RINGFLEET_DEAD_DEVICE_LOST, gather_consumed(s));
    end_gather(s);
}
#endif
