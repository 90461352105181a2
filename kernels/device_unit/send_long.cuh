// Sends that take more than one slot: long messages, and broadcasts, which go to every shard of a set (C3, C7).
//
// The slots of a message get consecutive positions by one reservation. A broadcast reserves all its positions before the actor's next send,
// so in each ring it lies between what the actor sent before and after it.
#pragma once
#include "send.cuh"

// The slots that the broadcasts among a handler's sends fan out to, at most.
RF_FN u32 fan_out_of(const Params &p, const Shared &s, const Outgoing *out, u32 sends, u32 tenant) {
    u32 slots = 0;
#pragma unroll 1
    for (u32 k = 0; k < sends; k++) {
        SetEntry set;
        if (is_broadcast(out[k].envelope.bits) && load_set(p, s, set_by_tag(p, out[k].detail, tenant), set))
            slots += set.shards * (following_slots(out[k].envelope.bits) + 1);
    }
    return slots;
}

// A key of a shard: `KeySpace::key_in` in kernels/abi/src/operation.rs. False if a dense set leaves the shard empty.
RF_FN bool key_in(const SetEntry &set, u32 shard, u64 width, u64 &key) {
    key = set.dense ? set.keys_per_shard * shard : unmix64(width * shard + width / 2);
    return !set.dense || key < set.key_count;
}

// Writes a message to a ring, or to the dead letters if `ring` says why there is none. `rest`: its payload behind the first slot.
RF_FN void send_slots(const Params &p, Shared &s, u32 me, u32 ring, Envelope e, const u64 *rest, Tally &tally) {
    const u32 slots = following_slots(e.bits) + 1, flags = flags_of(e) << RINGFLEET_FLAGS_SHIFT;
    if (ring >= NO_RECORD) {
        dead_letter(p, s, e.to_set, ring - NO_RECORD, e, slots);
        return;
    }
    const u32 first = atomicAdd(&s.out_tail[ring], slots);
#pragma unroll 1
    for (u32 k = 0; k < slots; k++) {
        if (k != 0) {
            e.bits = (u16)(RINGFLEET_LEN_CONTINUATION | (slots - 1 - k) << RINGFLEET_SLOTS_SHIFT | flags);
            memcpy(e.payload, rest + (k - 1) * 4, RINGFLEET_PAYLOAD_BYTES_MAX);
        }
        const u32 place = place_at(p, s, me, ring, first + k);
        count_place(s, ring, place, tally);
        write_place(p, s, me, place, e);
    }
}

// The caller has counted one slot as sent.
RF_SLOW void send_long(const Params &p, Shared &s, u32 me, Outgoing out, const u64 *rest, u32 own_set, const SetEntry &own) {
    Envelope &e = out.envelope;
    u32 ring = ring_of(p, s, out, own_set, own), messages = 0;
    SetEntry set;
    const bool fans_out = is_broadcast(e.bits) && load_set(p, s, e.to_set, set);
    const u32 shards = fans_out ? set.shards : 1;
    const u64 width = fans_out ? ~0ull / shards : 0;
    Tally tally = {};
#pragma unroll 1
    for (; messages < shards; messages++) {
        if (fans_out) {
            u64 key;
            if (!key_in(set, messages, width, key)) break;
            e.to_key = key;
            ring = route_of(p, s, set, key);
        }
        send_slots(p, s, me, ring, e, rest, tally);
    }
    count(s, RF_COUNTER(sent), messages * (following_slots(e.bits) + 1) - 1);
    count(s, RF_COUNTER(ring_out), tally.to_rings);
}
