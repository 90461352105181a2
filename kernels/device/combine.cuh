// Combiners: merging what a worker's actors send to the same actor within one batch (C3, C6, C7).
//
// A direct-mapped table in shared memory has an entry for each frequent target. The first message to a target only leaves its mark there,
// and the second claims the entry, so rare targets do not displace hot ones. The claimer reserves a ring position as for any message.
// Later messages merge into the entry with atomics, and the end of the batch writes it to that position. Only the marks outlive a batch.
//
// C3. A merged message moves up to the entry's position, so it must not follow an unmerged one of the same sender. A sender that sends past a
// claimed entry therefore bars itself from it for the rest of the batch, in a Bloom filter. A false positive only prevents a merge.
// When a shard migrates, the agent finds its messages by their sender's key, and a merged message has only one sender. So messages that may reach
// the agent merge only within their sender's shard.
//
// A kernel has all this only if one of its types sends a message with a combiner, and only such types run it. In a linked kernel all types do.
#pragma once
#include "send_long.cuh"

// Four bits for each 32-bit word of the payload: kernels/abi/src/combine.rs.
static constexpr u32 MERGE_MASK = 3, MERGE_SUM = 1, MERGE_MIN = 2, MERGE_SIGNED = 4, MERGE_WIDE = 8;

#if RF_COMBINE_SLOTS

// The low bits of an entry's state; the others are its target's mark. 0: only marked.
static constexpr u32 PHASE_MASK = 3, CLAIMED = 1, OPEN = 2;
static constexpr u32 CLAIM_POLLS = 64; // for an entry that is being claimed; then the message is sent unmerged
static constexpr u32 EVERY_ENTRY = COMBINE_SLOTS;

struct CombineKey {
    u32 entry, mark;
};

// Only senders with the same scope merge: their shard on the way to the agent, else 0.
RF_FN u32 scope_of(u32 ring, const SetEntry &own, u64 sender) {
    u32 shard = 0;
    if (ring == EGRESS || ring == HELD) shard_of(own, sender, own.dense ? 0 : mix64(sender), shard);
    return shard;
}

// Each worker hashes differently, so two hot targets collide in few of them.
RF_FN CombineKey combine_key(u32 me, const Envelope &e, u32 scope) {
    const u64 salt = (u64)(scope << 16 | me) * 0x9e3779b97f4a7c15ull;
    const u64 hash = mix64(e.to_key ^ ((u64)e.to_set << 48 | (u64)e.from_set << 32) ^ salt);
    return {(u32)hash & (COMBINE_SLOTS - 1), (u32)(hash >> 32) & ~PHASE_MASK};
}

RF_FN u32 bar_bit(u64 sender, u32 entry) {
    return ((u32)(sender * 0x9e3779b97f4a7c15ull >> 40) + entry * 0x9e37u) & (COMBINE_SLOTS * 32 - 1);
}
RF_FN void bar(Shared &s, u64 sender, u32 entry) {
    const u32 bit = bar_bit(sender, entry);
    atomicOr(&s.combine_barred[bit / 32], 1u << bit % 32);
    s.combine_used = 1;
}
RF_FN bool is_barred(const Shared &s, u64 sender, u32 entry) {
    const u32 bit = bar_bit(sender, entry);
    return load_block(&s.combine_barred[bit / 32]) >> bit % 32 & 1;
}

// After an unmerged message has its position. If its entry is not claimed yet, any claim will get a later position.
RF_FN void bar_if_claimed(Shared &s, const Envelope &e, CombineKey key) {
    // Acquire: pairs with the claimer's fence before it reserves its position.
    fence_block();
    const u32 state = load_block(&s.combine_state[key.entry]);
    if (state != key.mark && (state & ~PHASE_MASK) == key.mark) bar(s, e.from_key, key.entry);
}

// Whether the top word of a number is within 2^bits of zero.
RF_FN bool is_within(u32 top, u32 bits, u32 code) { return code & MERGE_SIGNED ? top + (1u << bits) < 2u << bits : top < 1u << bits; }

// Whether `top` may be added to a sum. No sum overflows, even if every thread adds between this check and the addition.
RF_FN bool has_headroom(const u32 *sum, u32 top, u32 code) {
    static_assert(THREADS <= 1 << 10, "20 bits from each thread fit into 30");
    return is_within(top, 20, code) && is_within(load_block(sum), 30, code);
}

template <class T> RF_FN void keep_extreme(void *field, T value, bool least) {
    T *at = static_cast<T *>(field);
    const T now = load_block(at);
    if (least && value < now) atomicMin(at, value);
    if (!least && value > now) atomicMax(at, value);
}

// Merges `e` into an open entry, or changes nothing and returns false.
RF_FN bool merge_into(Envelope &into, const Envelope &e, u32 combiner) {
    if (into.to_key != e.to_key || into.to_set != e.to_set || into.from_set != e.from_set || into.kind != e.kind) return false;
    u32 *words = reinterpret_cast<u32 *>(into.payload);
    u32 own[9] = {};
    memcpy(own, e.payload, RINGFLEET_PAYLOAD_BYTES_MAX);
#pragma unroll
    for (u32 at = 0; at < 8; at++) {
        const u32 code = combiner >> 4 * at & 15;
        const bool upper_half = at % 2 == 1 && combiner >> 4 * (at & ~1u) & MERGE_WIDE, wide = at % 2 == 0 && code & MERGE_WIDE;
        if (code == 0 && !upper_half && words[at] != own[at]) return false;
        if ((code & MERGE_MASK) == MERGE_SUM && !has_headroom(words + at + wide, wide ? own[at + 1] : own[at], code)) return false;
    }
#pragma unroll
    for (u32 at = 0; at < 8; at++) {
        const u32 code = combiner >> 4 * at & 15, merge = code & MERGE_MASK;
        const bool wide = at % 2 == 0 && code & MERGE_WIDE, least = merge == MERGE_MIN;
        if (merge == 0) continue;
        if (merge == MERGE_SUM) {
            // Shared memory adds 32 bits natively, and 64 bits only in a compare-and-swap loop.
            const u32 carry = own[at] != 0 && atomicAdd(words + at, own[at]) > ~own[at];
            if (wide && own[at + 1] + carry != 0) atomicAdd(words + at + 1, own[at + 1] + carry);
        } else if (wide) {
            const u64 value = pack64(own[at], own[at + 1]);
            if (code & MERGE_SIGNED) keep_extreme<long long>(words + at, (long long)value, least);
            else keep_extreme<unsigned long long>(words + at, value, least);
        } else {
            if (code & MERGE_SIGNED) keep_extreme<int>(words + at, (int)own[at], least);
            else keep_extreme<unsigned>(words + at, own[at], least);
        }
    }
    keep_extreme<unsigned long long>(&into.hlc, e.hlc, false);
    return true;
}

// Marks the entry of a target, or claims it if it has the mark. True: claimed.
RF_FN bool mark_or_claim(Shared &s, CombineKey key) {
    u32 *at = &s.combine_state[key.entry], state = load_block(at);
#pragma unroll 1
    for (u32 tries = 0; tries < 3 && (state & PHASE_MASK) == 0; tries++) {
        const u32 found = atomicCAS(at, state, state == key.mark ? key.mark | CLAIMED : key.mark);
        if (found == state) return state == key.mark;
        state = found;
    }
    return false;
}

template <class A> RF_FN u32 combiner_of(const Outgoing &o) {
#if RF_LINKED
    return o.combiner;
#else
    return A::combiner_of(o.envelope.kind);
#endif
}

// place_of() for a send of type A. NONE also if the table has taken the message.
template <class A> RF_FN u32 place_for(const Params &p, Shared &s, u32 me, Outgoing &o, u32 own_set, const SetEntry &own, Tally &tally) {
    if constexpr (!A::COMBINES) {
        return place_of(p, s, me, o, own_set, own, tally);
    } else {
        const u32 ring = ring_of(p, s, o, own_set, own);
        const Envelope e = o.envelope;
        if (ring >= NO_RECORD) {
            const Envelope copy = e; // so that what was sent stays in registers
            dead_letter(p, s, copy.to_set, ring - NO_RECORD, copy);
            return NONE;
        }
        const u32 combiner = flags_of(e) == 0 && e.to_set != RINGFLEET_SET_CLIENT ? combiner_of<A>(o) : 0;
        const u32 scope = scope_of(ring, own, e.from_key);
        const CombineKey key = combine_key(me, e, scope);
        if (combiner != 0) {
            const bool claimed = mark_or_claim(s, key);
            if (claimed) {
                fence_block(); // release: pairs with the fence in bar_if_claimed()
                const u32 place = reserve(p, s, me, ring);
                count_place(s, ring, place, tally);
                s.combined[key.entry] = e;
                s.combine_place[key.entry] = place;
                s.combine_used = 1;
                fence_block(); // release: pairs with the fence below
                atomicExch(&s.combine_state[key.entry], key.mark | OPEN);
            }
            // The claimer polls too, so that the lanes of its warp reconverge before they wait for it.
            u32 state = key.mark | CLAIMED;
#pragma unroll 1
            for (u32 polls = 0; polls < CLAIM_POLLS && state == (key.mark | CLAIMED); polls++) state = load_block(&s.combine_state[key.entry]);
            if (claimed) return NONE;
            if (state == (key.mark | OPEN)) {
                fence_block();
                const bool barred = is_barred(s, e.from_key, key.entry) || (A::BROADCASTS && is_barred(s, e.from_key, EVERY_ENTRY));
                Envelope &into = s.combined[key.entry];
                if (!barred && scope_of(ring, own, into.from_key) == scope && merge_into(into, e, combiner)) {
                    count(s, RF_COUNTER(merged));
                    return NONE;
                }
            }
        }
        const u32 place = reserve(p, s, me, ring);
        count_place(s, ring, place, tally);
        bar_if_claimed(s, e, key);
        return place;
    }
}

// After a send of type A has got its position without place_for().
template <class A> RF_FN void bar_after_unmerged(const Params &p, Shared &s, u32 me, Outgoing &o, u32 own_set, const SetEntry &own) {
    if constexpr (A::COMBINES) {
        const Envelope &e = o.envelope;
        if (is_broadcast(e.bits)) return bar(s, e.from_key, EVERY_ENTRY);
        const u32 ring = ring_of(p, s, o, own_set, own);
        if (ring < NO_RECORD) bar_if_claimed(s, e, combine_key(me, e, scope_of(ring, own, e.from_key)));
    }
}

// Writes the open entries to their places. Behind the barrier that ends the handlers.
RF_FN void send_combined(const Params &p, Shared &s, u32 me, Team team) {
    if (s.combine_used == 0) return;
#pragma unroll 1
    for (u32 entry = threadIdx.x; entry < COMBINE_SLOTS; entry += team.size) {
        s.combine_barred[entry] = 0;
        if ((s.combine_state[entry] & PHASE_MASK) == 0) continue;
        s.combine_state[entry] &= ~PHASE_MASK;
        write_place(p, s, me, s.combine_place[entry], s.combined[entry]);
    }
}

RF_FN void start_combining(Shared &s) {
#pragma unroll 1
    for (u32 entry = threadIdx.x; entry < COMBINE_SLOTS; entry += THREADS) s.combine_state[entry] = s.combine_barred[entry] = 0;
}

#else

template <class A> RF_FN u32 place_for(const Params &p, Shared &s, u32 me, Outgoing &o, u32 own_set, const SetEntry &own, Tally &tally) {
    return place_of(p, s, me, o, own_set, own, tally);
}
template <class A> RF_FN void bar_after_unmerged(const Params &, Shared &, u32, Outgoing &, u32, const SetEntry &) {}
RF_FN void send_combined(const Params &, Shared &, u32, Team) {}
RF_FN void start_combining(Shared &) {}

#endif
