// Routes a message to its ring, and reserves a position there (C3, C9).
#pragma once
#include "ctx.cuh"
#include "dead_letters.cuh"
#include "ring.cuh"

RF_FN const u16 *routes_of(const Params &p, const Shared &s) {
    return reinterpret_cast<const u16 *>(p.routes) + (u64)(s.tables_version & 1) * (p.routes_len + 1);
}
RF_FN char *spill_of(const Params &p, u32 me) {
    return reinterpret_cast<char *>(p.spill) + (u64)me * SPILL_SLOTS * sizeof(Envelope);
}
// What was spilled since it was last linked (spill.cuh): slot << RING_BITS | ring, position.
RF_FN uint2 *spill_fresh_of(const Params &p, u32 me) {
    return reinterpret_cast<uint2 *>(p.spill_fresh) + (u64)me * SPILL_SLOTS;
}
RF_FN u32 *spill_free_of(const Params &p, u32 me) {
    return reinterpret_cast<u32 *>(p.spill_free) + (u64)me * SPILL_SLOTS;
}

// Slots of the spill that messages may fill.
RF_FN u32 spill_room(const Shared &s) { return s.spill_free > PEERS ? s.spill_free - PEERS : 0; }

// No room in the ring: a slot of the spill, which is there because a round takes inputs only while all they may send fits.
RF_SLOW u32 reserve_spill(const Params &p, Shared &s, u32 me, u32 ring, u32 position) {
    const u32 slot = spill_free_of(p, me)[atomicSub(&s.spill_free, 1) - 1];
    spill_fresh_of(p, me)[atomicAdd(&s.spill_fresh, 1)] = make_uint2(slot << RING_BITS | ring, position);
    atomicAdd(&s.spill_live, 1);
    atomicAdd(&s.out_waiting[ring], 1);
    return SPILLED | slot;
}

// The place of a position of a ring.
RF_FN u32 place_at(const Params &p, Shared &s, u32 me, u32 ring, u32 position) {
    const u32 slots = outbound_slots(ring);
    if (ring_has_room(position, s.out_head[ring], slots)) return ring << SLOT_BITS | (position & (slots - 1));
    return reserve_spill(p, s, me, ring, position);
}

// The next position of a ring. Positions of one thread rise, so what one actor sends to a ring stays in order.
RF_FN u32 reserve(const Params &p, Shared &s, u32 me, u32 ring) {
    return place_at(p, s, me, ring, atomicAdd(&s.out_tail[ring], 1));
}

RF_FN char *address_of(const Params &p, const Shared &s, u32 me, u32 place) {
    if (place & SPILLED) return spill_of(p, me) + (u64)(place & ~SPILLED) * sizeof(Envelope);
    return reinterpret_cast<char *>(s.out_base[place >> SLOT_BITS]) +
           (u64)(place & ((1u << SLOT_BITS) - 1)) * sizeof(Envelope);
}

RF_FN void write_place(const Params &p, const Shared &s, u32 me, u32 place, const Envelope &e) {
    uint4 *to = reinterpret_cast<uint4 *>(address_of(p, s, me, place));
    const uint4 *from = reinterpret_cast<const uint4 *>(&e);
#pragma unroll
    for (u32 q = 0; q < 4; q++) to[q] = from[q];
}

// C11: the set that a tenant's handlers name by this tag, or 0. An open-addressing table has tag | set << 32 | tenant << 48. Where an entry
// was removed the word is not 0, and the search goes on.
RF_FN u32 set_by_tag(const Params &p, u32 tag, u32 tenant) {
    const u64 *tags = reinterpret_cast<const u64 *>(p.tags);
#pragma unroll 1
    for (u32 at = (tag + tenant * 37) & (RF_TAG_SLOTS - 1), tries = 0; tries < RF_TAG_SLOTS; at = (at + 1) & (RF_TAG_SLOTS - 1), tries++) {
        const u64 entry = tags[at];
        if ((u32)entry == tag && (u32)(entry >> 48) == tenant) return (u16)(entry >> 32);
        if (entry == 0) return 0;
    }
    return 0;
}

// The outbound ring of a message to (set, key), or NO_RECORD + why there is none.
RF_FN u32 route_of(const Params &p, const Shared &s, const SetEntry &set, u64 key) {
    u32 shard = 0;
    if (!shard_of(set, key, set.dense ? 0 : mix64(key), shard)) return NO_RECORD + RINGFLEET_DEAD_NO_SUCH_KEY;
    const u32 index = set.route_base + shard;
    const u32 target = index < ROUTES_KNOWN ? s.routes[index] : routes_of(p, s)[index];
    if (target < PEERS) return target;
    if (target == RINGFLEET_TARGET_EGRESS) return EGRESS;
    return target == RINGFLEET_TARGET_HOLD ? s.held_to : NO_RECORD + RINGFLEET_DEAD_NO_SUCH_SET;
}

// The same for a set that is not cached; `missing` is the reason if there is no such set.
RF_SLOW u32 route_uncached(const Params &p, const Shared &s, u32 set, u64 key, u32 missing) {
    SetEntry entry;
    return load_set(p, s, set, entry) ? route_of(p, s, entry, key) : NO_RECORD + missing;
}

RF_SLOW bool is_of_other_tenant(const Params &p, const Shared &s, u32 set, u32 tenant) {
    SetEntry entry;
    return !load_set(p, s, set, entry) || entry.tenant != tenant;
}

// An envelope that is no message (a verdict, an event, a marker), written straight to its place.
RF_SLOW void send_control(const Params &p, Shared &s, u32 me, u32 ring, const Envelope &e) {
    const u32 place = reserve(p, s, me, ring);
    write_place(p, s, me, place, e);
    if (ring == EGRESS) s.egress_used = 1;
}

// The ring of a send, whose set is named from now on; or NO_RECORD + why there is none.
RF_FN u32 ring_of(const Params &p, const Shared &s, Outgoing &o, u32 own_set, const SetEntry &own) {
    Envelope &e = o.envelope;
    if (o.how == TO_TAG && o.detail == own.tag) {
        e.to_set = (u16)own_set;
        return route_of(p, s, own, e.to_key);
    }
    // Ask number 0 is a tell: nobody waits for an answer.
    if (o.how == TO_SET && e.to_set == RINGFLEET_SET_CLIENT) return (u32)e.to_key != 0 ? EGRESS : NO_RECORD + RINGFLEET_DEAD_NO_REPLY_TO;
    if (o.how == TO_TAG) e.to_set = (u16)set_by_tag(p, o.detail, own.tenant);
    // C11: a `ReplyTo` is plain data, so a reply leaves its tenant only for the sender of the handled message. The agent checks those for clients.
    else if (o.detail == 0 && e.to_set != own_set && is_of_other_tenant(p, s, e.to_set, own.tenant)) e.to_set = RINGFLEET_SET_NONE;
    const SetEntry *set = set_of(s, e.to_set);
    if (set != nullptr) return route_of(p, s, *set, e.to_key);
    return route_uncached(p, s, e.to_set, e.to_key, o.how == TO_TAG ? RINGFLEET_DEAD_NO_SUCH_SET : RINGFLEET_DEAD_NO_REPLY_TO);
}

RF_FN void count_place(Shared &s, u32 ring, u32 place, Tally &tally) {
    if (place & SPILLED) {
        count(s, RF_COUNTER(spilled));
        count(s, RF_COUNTER(spill_now));
    } else if (ring == EGRESS) {
        count(s, RF_COUNTER(egress_out));
        s.egress_used = 1;
    } else {
        tally.to_rings++;
    }
}

// Resolves one send and reserves its place. NONE: it ended in the dead letters.
RF_FN u32 place_of(const Params &p, Shared &s, u32 me, Outgoing &o, u32 own_set, const SetEntry &own, Tally &tally) {
    const u32 ring = ring_of(p, s, o, own_set, own);
    if (ring >= NO_RECORD) {
        const Envelope copy = o.envelope; // so that what was sent stays in registers
        dead_letter(p, s, copy.to_set, ring - NO_RECORD, copy);
        return NONE;
    }
    const u32 place = reserve(p, s, me, ring);
    count_place(s, ring, place, tally);
    return place;
}
