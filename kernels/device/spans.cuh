// Writes the records of traced messages, watched actors and sets that keep provenance: kernels/abi/src/span.rs.
//
// Each worker has a ring of bytes in device memory, which the host copies (node/cuda/src/spans.rs). A thread reserves room for a record
// with one atomic in shared memory. Publishing the ring's tail is a chore, so a round without records does nothing for them, and
// rounds with records share a fence.
#pragma once
#include "ctx.cuh"
#include "resolve.cuh"

typedef ringfleet_span_head SpanHead;

static constexpr u64 SPANS_WAIT_NS = 1000000; // from a record to its publication
static constexpr u32 TRACE_BIT = RINGFLEET_FLAG_TRACE << RINGFLEET_FLAGS_SHIFT;

RF_FN const WatchedActor *watches_of(const Params &p) { return reinterpret_cast<const WatchedActor *>(p.probes); }
RF_FN u32 probes_of(const Params &p, u32 set) { return load_relaxed(reinterpret_cast<const u32 *>(watches_of(p) + RINGFLEET_WATCHES_MAX) + set); }
RF_FN u64 *span_tail_of(const Params &p, u32 me) { return reinterpret_cast<u64 *>(p.span_positions) + me; }

// Whether a message to a set that set_of() has returned may need a record.
RF_FN bool may_record(const Shared &s, const SetEntry &set, u32 bits) { return ((bits | s.set_traced[(u32)(&set - s.sets)]) & TRACE_BIT) != 0; }

// Acquire: the host's copy of what lies before this position had ended when it wrote it.
RF_FN u32 span_head_of(const Params &p, u32 me) { return load_acquire_system(reinterpret_cast<const u32 *>(span_tail_of(p, WORKERS)) + me); }

// One thread, when a kernel starts.
RF_FN void start_spans(const Params &p, Shared &s, u32 me) {
    const u64 told = load_relaxed(span_tail_of(p, me));
    s.span_ring = p.span_rings + me * p.span_ring_bytes;
    s.span_tail = (u32)told;
    s.span_head = span_head_of(p, me);
    s.spans_lost = (u32)(told >> 32);
}

// One thread, behind a barrier with all that have written records. Call it after `chores_ns` has been set.
RF_SLOW void publish_spans(const Params &p, Shared &s, u32 me) {
    const u64 tail = pack64(s.span_tail, s.spans_lost);
    if (tail != load_relaxed(span_tail_of(p, me))) {
        // Release: the host copies the records after it has seen the tail.
        fence_system();
        store_system(span_tail_of(p, me), tail);
    }
    s.span_head = span_head_of(p, me);
    const bool is_filling = s.span_tail - s.span_head > p.span_ring_bytes / 4;
    // Else the next record would find the ring as full as it is now, however long ago the host has emptied it.
    if (is_filling) s.chores_ns = min(s.chores_ns, s.now_ns + SPANS_WAIT_NS);
    // C9: a worker that keeps provenance takes no batch while the host is behind, and looks again in each round.
    s.spans_behind = s.keeps_spans != 0 && is_filling;
    if (s.spans_behind) s.chores_ns = 0;
}

RF_FN constexpr u32 padded(u32 bytes) { return (bytes + 15) & ~15u; }

template <class T> RF_FN T *span_place(const Params &p, const Shared &s, u32 at) {
    return reinterpret_cast<T *>(s.span_ring + (at & ((u32)p.span_ring_bytes - 1)));
}

RF_FN void put_span_word(const Params &p, const Shared &s, u32 &at, uint4 word) {
    *span_place<uint4>(p, s, at) = word;
    at += 16;
}

// What a record has of the message with these bits.
RF_FN u32 recorded_bytes(u32 bits) {
    return is_bulk(bits) ? 0 : following_slots(bits) * RINGFLEET_PAYLOAD_BYTES_MAX + min(bits & RINGFLEET_LEN_MASK, RINGFLEET_PAYLOAD_BYTES_MAX);
}

// The probes that are on for an actor.
RF_FN u32 span_flags_of(const Params &p, const Shared &s, u32 set, u64 key) {
    if (s.has_probes == 0) return 0;
    const u32 probes = probes_of(p, set);
#pragma unroll 1
    for (u32 at = 0; probes & RINGFLEET_SPAN_WATCHED && at < RINGFLEET_WATCHES_MAX; at++)
        if (load_relaxed(&watches_of(p)[at].set) == set && load_relaxed(&watches_of(p)[at].key) == key) return probes;
    return probes & RINGFLEET_SPAN_KEPT;
}

// Returns where a record of so many bytes begins, or NONE.
RF_FN u32 reserve_span(const Params &p, Shared &s, u32 bytes) {
    // Only ever to the future, so threads that are deciding about chores agree.
    if (load_block(&s.chores_ns) > s.now_ns + SPANS_WAIT_NS) s.chores_ns = s.now_ns + SPANS_WAIT_NS;
    u32 at = load_block(&s.span_tail);
    while (at + bytes - s.span_head <= (u32)p.span_ring_bytes) {
        const u32 seen = atomicCAS(&s.span_tail, at, at + bytes);
        if (seen == at) return at;
        at = seen;
    }
    atomicAdd(&s.spans_lost, 1);
    return NONE;
}

// A field of the head of the record at `at`. No field lies across the end of the ring.
#define RF_SPAN_FIELD(name) (*span_place<decltype(SpanHead::name)>(p, s, at + (u32)offsetof(SpanHead, name)))

// Writes the header of the message, and the fields that every record has. A fired timer has a generation in place of its sender's key.
RF_FN void begin_span(const Params &p, const Shared &s, u32 at, const uint4 &keys, const uint4 &rest, u32 bytes, u32 flags) {
    constexpr u32 SHIFT = 16 + RINGFLEET_FLAGS_SHIFT;
    const bool is_fired = (rest.w >> SHIFT & (FLAG_FIRED | RINGFLEET_FLAG_REPLY | RINGFLEET_FLAG_ASK)) == FLAG_FIRED;
    *span_place<uint4>(p, s, at) = is_fired ? make_uint4(keys.x, keys.y, keys.x, keys.y) : keys;
    *span_place<uint4>(p, s, at + 16) = make_uint4(rest.x, rest.y, rest.z, is_fired ? rest.w & ~(FLAG_FIRED << SHIFT) : rest.w);
    RF_SPAN_FIELD(bytes) = bytes, RF_SPAN_FIELD(device) = 0, RF_SPAN_FIELD(worker) = 0, RF_SPAN_FIELD(spare) = 0;
    RF_SPAN_FIELD(flags) = (u16)(flags | RINGFLEET_SPAN_GPU);
}

// `rest` has the payload beyond the first slot.
RF_FN void put_send(const Params &p, const Shared &s, u32 &at, const Outgoing &out, const u64 *rest) {
    const Envelope &e = out.envelope;
    u32 how = is_broadcast(e.bits) ? RINGFLEET_SEND_BROADCAST : RINGFLEET_SEND_TELL, detail = out.detail;
    if (out.how == TO_TIMER) how = RINGFLEET_SEND_TIMER;
    if (out.how == TO_SET) {
        const bool is_publish = e.to_set == RINGFLEET_SET_CLIENT && e.to_key >> 32 == 0 && !(flags_of(e) & RINGFLEET_FLAG_REPLY);
        how = is_publish ? RINGFLEET_SEND_PUBLISH : RINGFLEET_SEND_REPLY;
        detail = is_publish ? (u32)e.to_key : e.to_set;
    }
    const u32 bytes = recorded_bytes(e.bits);
    put_span_word(p, s, at, make_uint4((u32)e.to_key, (u32)(e.to_key >> 32), detail, e.kind | (how << RINGFLEET_SEND_HOW_SHIFT | bytes) << 16));
    if (bytes > 0) put_span_word(p, s, at, reinterpret_cast<const uint4 *>(e.payload)[0]);
    if (bytes > 16) put_span_word(p, s, at, reinterpret_cast<const uint4 *>(e.payload)[1]);
#pragma unroll 1
    for (u32 w = 0; rest != nullptr && 32 + w * 8 < padded(bytes); w++, at += 8) *span_place<u64>(p, s, at) = rest[w];
}

// Records the invocation for message `j`, before anything is sent. `state` is in registers, or with IS_IN_PLACE in memory.
//
// This calls nothing, writes a field at a time, and reads the message from the batch again. Else the registers that are alive here
// would be spilled for every message.
template <class A, bool IS_IN_PLACE>
RF_FN void record_invocation(const Params &p, Shared &s, u32 j, const typename A::Context &ctx, u64 before, u64 failure, const uint4 *state) {
#if RF_LINKED
    const u32 STATE_BYTES = ctx.type->state_bytes, TABLES = ctx.type->table_slots;
#else
    constexpr u32 STATE_BYTES = sizeof(typename A::State) <= RINGFLEET_STATE_BYTES_MAX ? sizeof(typename A::State) : 0;
    constexpr u32 TABLES = RF_TABLES ? A::TABLE_SLOTS : 0;
#endif
    const Head m = head_of(s, j);
    const u32 flags = span_flags_of(p, s, m.to_set, m.to_key), payload_bytes = recorded_bytes(m.bits);
    if (flags == 0 && !(m.bits & TRACE_BIT)) return;
    const u32 sends = failure == 0 ? ctx.sends : 0, state_bytes = flags & RINGFLEET_SPAN_WATCHED && failure == 0 ? STATE_BYTES : 0;
    u32 bytes = sizeof(SpanHead) + padded(payload_bytes) + padded(TABLES * 4) + state_bytes;
#pragma unroll 1
    for (u32 k = 0; k < sends; k++) bytes += 16 + padded(recorded_bytes(ctx.out[A::MAX_SENDS == 1 ? 0 : k].envelope.bits));
    u32 at = reserve_span(p, s, bytes);
    // No thread decides about chores during a batch.
    if (load_block(&s.span_tail) - s.span_head > (u32)p.span_ring_bytes / 4) s.chores_ns = 0;
    if (at == NONE) return;
    begin_span(p, s, at, s.stage[chunk_at(j, 0)], s.stage[chunk_at(j, 1)], bytes, flags | (ctx.stopped && failure == 0 ? RINGFLEET_SPAN_STOPPED : 0));
    RF_SPAN_FIELD(hlc) = ctx.hlc, RF_SPAN_FIELD(before) = before, RF_SPAN_FIELD(failure) = failure;
    RF_SPAN_FIELD(sends) = (u16)sends, RF_SPAN_FIELD(tables) = TABLES, RF_SPAN_FIELD(dead) = 0;
    RF_SPAN_FIELD(payload_bytes) = (u16)payload_bytes, RF_SPAN_FIELD(state_bytes) = (u16)state_bytes;
    Envelope whole;
    stage_load(s, j, whole);
    RF_SPAN_FIELD(message_bytes) = bytes_of(whole);
    // A clock around each handler would cost all messages a register. So a span begins with its batch.
    RF_SPAN_FIELD(began_ns) = s.round_began_ns + s.wall_offset_ns;
    RF_SPAN_FIELD(duration_ns) = (u32)min(timer_ns() - s.round_began_ns, (u64)~0u);
    at += sizeof(SpanHead);
#pragma unroll 1
    for (u32 w = 0; w * 16 < payload_bytes; w++) put_span_word(p, s, at, s.stage[chunk_at(j + w / 2, 2 + w % 2)]);
#if RF_TABLES
#pragma unroll 1
    for (u32 n = 0; n * 4 != padded(TABLES * 4); n++, at += 4) *span_place<u32>(p, s, at) = n + 1 <= TABLES ? ctx.tables[n].version : 0;
#endif
#pragma unroll 1
    for (u32 k = 0; k < sends; k++) {
        const u64 *rest = nullptr;
        if constexpr (A::SLOTS > 1) rest = ctx.rest_out[k];
        put_send(p, s, at, ctx.out[A::MAX_SENDS == 1 ? 0 : k], rest);
    }
    if (state_bytes == 0) return;
    if constexpr (IS_IN_PLACE) {
#pragma unroll 1
        for (u32 w = 0; w < STATE_BYTES / 16; w++) put_span_word(p, s, at, state[w]);
    } else {
#pragma unroll
        for (u32 w = 0; w < STATE_BYTES / 16; w++) put_span_word(p, s, at, state[w]);
    }
}

// A message whose handler has failed has its record already. The later slots of a long one are not at hand.
RF_FN void record_dead_letter(const Params &p, Shared &s, const Envelope &m, u32 reason) {
    if (reason == RINGFLEET_DEAD_HANDLER_FAILED || is_continuation(m.bits)) return;
    const u32 flags = span_flags_of(p, s, m.to_set, m.to_key) & RINGFLEET_SPAN_WATCHED;
    if (flags == 0 && !(m.bits & TRACE_BIT)) return;
    const u32 payload_bytes = following_slots(m.bits) != 0 ? 0 : recorded_bytes(m.bits), bytes = sizeof(SpanHead) + padded(payload_bytes);
    u32 at = reserve_span(p, s, bytes);
    if (at == NONE) return;
    const uint4 *const words = reinterpret_cast<const uint4 *>(&m);
    begin_span(p, s, at, words[0], words[1], bytes, flags | RINGFLEET_SPAN_DEAD);
    RF_SPAN_FIELD(hlc) = 0, RF_SPAN_FIELD(before) = 0, RF_SPAN_FIELD(failure) = 0, RF_SPAN_FIELD(duration_ns) = 0;
    RF_SPAN_FIELD(sends) = 0, RF_SPAN_FIELD(tables) = 0, RF_SPAN_FIELD(state_bytes) = 0;
    RF_SPAN_FIELD(dead) = (u16)reason, RF_SPAN_FIELD(began_ns) = timer_ns() + s.wall_offset_ns;
    RF_SPAN_FIELD(message_bytes) = bytes_of(m), RF_SPAN_FIELD(payload_bytes) = (u16)payload_bytes;
    at += sizeof(SpanHead);
#pragma unroll 1
    for (u32 w = 0; w * 16 < payload_bytes; w++) put_span_word(p, s, at, words[2 + w]);
}
