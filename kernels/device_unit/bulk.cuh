// The payloads of bulk messages: out of the batch, and into the rings (C3, C7). kernels/abi/src/slots.rs defines their slots.
//
// A function with the arguments `t` and `threads` is called by that many threads of the worker's block, numbered from 0. It has no barrier,
// so the caller orders it with what comes before and after. A payload is aligned to 16 bytes.
#pragma once
#include "frame.cuh"

#if RF_BULK
static constexpr u32 PART_BYTES = RINGFLEET_PAYLOAD_BYTES_MAX;

// The payload of message `j` with its trailing zeroes, if it is in global memory already; else null. It stays until the batch ends.
RF_FN const void *gathered_payload(const Params &p, const Shared &s, u32 me, u32 j) {
    return j == s.gathered_at ? gather_payload(p, me) : nullptr;
}

// Copies the payload of any other staged message, short ones too. `to` has room for bytes_of() it, rounded up to 32.
RF_FN void load_payload(const Shared &s, u32 j, void *to, u32 t, u32 threads) {
    const bool has_head = is_bulk(bits_at(s, j));
    const u32 first = j + has_head, parts = slots_after_at(s, j) + !has_head;
    const u32 all = has_head ? (s.stage[chunk_at(j, 2)].x + PART_BYTES - 1) / PART_BYTES : parts;
#pragma unroll 2
    for (u32 c = t; c < all * 2; c += threads)
        static_cast<uint4 *>(to)[c] = c < parts * 2 ? s.stage[chunk_at(first + c / 2, 2 + c % 2)] : make_uint4(0, 0, 0, 0);
}

// The 16 bytes at index `c` of a payload, with zeroes behind its end.
RF_FN uint4 payload_chunk(const void *payload, u32 bytes, u32 c) {
    if (c * 16 + 16 <= bytes) return static_cast<const uint4 *>(payload)[c];
    u64 low = 0, high = 0;
#pragma unroll 1
    for (u32 at = c * 16; at < bytes; at++) (at % 16 < 8 ? low : high) |= (u64) static_cast<const uint8_t *>(payload)[at] << at % 8 * 8;
    return make_uint4((u32)low, (u32)(low >> 32), (u32)high, (u32)(high >> 32));
}

// The maximum over all threads is the number of slots that follow the head.
RF_FN u32 used_parts(const void *payload, u32 bytes, u32 t, u32 threads) {
    const u32 chunks = (bytes + 15) / 16;
#pragma unroll 1
    for (u32 back = t; back < chunks; back += threads) {
        const uint4 chunk = payload_chunk(payload, bytes, chunks - 1 - back);
        if ((chunk.x | chunk.y | chunk.z | chunk.w) != 0) return (chunks - 1 - back) / 2 + 1;
    }
    return 1;
}

// The places of a bulk message. Its first `in_ring` slots have room in the ring, and the others are spilled.
struct BulkSend {
    uint4 header[2]; // of the head
    u32 bytes, slots; // no slots: it is a dead letter
    u32 ring, position, in_ring;
    u32 free_at, fresh_at; // where its entries begin in the spill's lists (send.cuh)
};

// Routes a message of `bytes` of which `parts` slots are used, and reserves all its places at once. Of `out.envelope.bits` only the flags
// are read. One thread, in the order of the actor's sends; it has counted one slot as sent.
RF_SLOW BulkSend reserve_bulk(const Params &p, Shared &s, Outgoing out, u32 bytes, u32 parts, u32 own_set, const SetEntry &own) {
    BulkSend send = {};
    Envelope &e = out.envelope;
    const u32 ring = ring_of(p, s, out, own_set, own), slots = parts + 1;
    e.bits = (u16)(RINGFLEET_LEN_BULK | min(parts, RINGFLEET_SLOTS_MASK) << RINGFLEET_SLOTS_SHIFT | flags_of(e) << RINGFLEET_FLAGS_SHIFT);
    const u64 lengths[4] = {pack64(bytes, parts)};
    memcpy(e.payload, lengths, sizeof(lengths));
    count(s, RF_COUNTER(sent), parts);
    if (ring >= NO_RECORD) {
        dead_letter(p, s, e.to_set, ring - NO_RECORD, e, slots);
        return send;
    }
    memcpy(send.header, &e, sizeof(send.header));
    send.bytes = bytes;
    send.slots = slots;
    send.ring = ring;
    send.position = atomicAdd(&s.out_tail[ring], slots);
    const u32 head = s.out_head[ring], size = outbound_slots(ring);
    send.in_ring = ring_has_room(send.position, head, size) ? min(slots, head + size - send.position) : 0;
    count(s, ring == EGRESS ? RF_COUNTER(egress_out) : RF_COUNTER(ring_out), send.in_ring);
    if (ring == EGRESS && send.in_ring != 0) s.egress_used = 1;
    if (const u32 spilled = slots - send.in_ring) {
        send.free_at = atomicSub(&s.spill_free, spilled) - spilled;
        send.fresh_at = atomicAdd(&s.spill_fresh, spilled);
        atomicAdd(&s.spill_live, spilled);
        atomicAdd(&s.out_waiting[ring], spilled);
        count(s, RF_COUNTER(spilled), spilled);
        count(s, RF_COUNTER(spill_now), spilled);
    }
    return send;
}

// Writes the slots to their places, before the batch ends. Neighbouring threads write neighbouring 16 bytes.
RF_FN void write_bulk(const Params &p, const Shared &s, u32 me, const BulkSend &send, const void *payload, u32 t, u32 threads) {
#pragma unroll 1
    for (u32 c = t; c < send.slots * 4; c += threads) {
        const u32 k = c / 4, q = c % 4, after = send.slots - 1 - k, position = send.position + k;
        u32 place = send.ring << SLOT_BITS | (position & (outbound_slots(send.ring) - 1));
        if (k >= send.in_ring) {
            const u32 slot = spill_free_of(p, me)[send.free_at + k - send.in_ring];
            if (q == 0) spill_fresh_of(p, me)[send.fresh_at + k - send.in_ring] = make_uint2(slot << RING_BITS | send.ring, position);
            place = SPILLED | slot;
        }
        uint4 chunk = q == 0 ? send.header[0] : send.header[1];
        if (q >= 2) {
            chunk = k != 0 ? payload_chunk(payload, send.bytes, (k - 1) * 2 + q - 2) : q == 2 ? make_uint4(send.bytes, after, 0, 0) : make_uint4(0, 0, 0, 0);
        } else if (q == 1 && k != 0) {
            const u32 flags = chunk.w >> 16 >> RINGFLEET_FLAGS_SHIFT, following = min(after, RINGFLEET_SLOTS_MASK);
            const u32 bits = RINGFLEET_LEN_CONTINUATION | following << RINGFLEET_SLOTS_SHIFT | flags << RINGFLEET_FLAGS_SHIFT;
            chunk.w = bits << 16 | (following == RINGFLEET_SLOTS_MASK ? after : chunk.w & 0xffff);
        }
        reinterpret_cast<uint4 *>(address_of(p, s, me, place))[q] = chunk;
    }
}
#endif
