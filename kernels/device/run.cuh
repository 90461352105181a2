// Handles one message: loads the actor's record, runs the handler, stores the record, and reserves ring positions for the sends.
#pragma once
#include "combine.cuh"
#include "restarts.cuh"
#include "skip.cuh"
#include "timers.cuh"
#include "timing.cuh"
#include "tokens.cuh"
#include "wide_bulk.cuh"

// A fault and its site in one word: `Failure` in kernels/abi/src/operation.rs.
RF_FN u64 failure_of(u32 fault, u32 site) { return pack64(fault, site); }

// A verdict for the client that sent `m`, which lies `offset` slots behind the head of the ingress (C4). It is no message.
// One on an actor's message is for session 0, which is the host.
RF_SLOW void send_verdict(const Params &p, Shared &s, u32 me, const Envelope &m, u32 offset, u32 verdict, u64 failure) {
    Envelope e = {};
    e.to_key = m.from_set == RINGFLEET_SET_CLIENT ? m.from_key : 0;
    e.from_key = m.to_key;
    e.hlc = hlc_after(0, m.hlc > s.limit_hlc ? 0 : m.hlc, s.now_hlc);
    e.to_set = RINGFLEET_SET_CLIENT;
    e.from_set = m.to_set;
    e.kind = (u16)verdict;
    e.bits = (u16)(sizeof(ringfleet_verdict_body) |
                   (RINGFLEET_FLAG_REPLY | RINGFLEET_FLAG_CONTROL) << RINGFLEET_FLAGS_SHIFT);
    ringfleet_verdict_body *body = reinterpret_cast<ringfleet_verdict_body *>(e.payload);
    body->position = s.counters[RF_COUNTER(ingress_done)] + offset;
    body->fault = (u32)failure;
    body->worker = (u16)me;
    body->kind = m.kind;
    *reinterpret_cast<u32 *>(body + 1) = (u32)(failure >> 32);
    send_control(p, s, me, EGRESS, e);
}

// The ask `j` was handled without a reply.
RF_SLOW void answer_silence(const Params &p, Shared &s, u32 me, u32 j) {
    Envelope m;
    stage_load(s, j, m);
    send_verdict(p, s, me, m, j - s.in_from[INGRESS], RINGFLEET_VERDICT_NO_REPLY, 0);
}

// Tells the host that an actor has failed: a control envelope that is no reply, from the actor.
RF_SLOW void tell_failure(const Params &p, Shared &s, u32 me, u32 set, u64 key, u64 failure) {
    Envelope e = {};
    e.from_key = key;
    e.from_set = (u16)set;
    e.hlc = s.now_hlc;
    e.kind = RINGFLEET_STATUS_ACTOR_FAILED;
    e.bits = (u16)(sizeof(u64) | RINGFLEET_FLAG_CONTROL << RINGFLEET_FLAGS_SHIFT);
    *reinterpret_cast<u64 *>(e.payload) = failure;
    send_control(p, s, me, EGRESS, e);
}

// An actor of this set becomes active (1) or inactive (~0u). Several threads of the worker may do so at once.
RF_SLOW void count_live(const Params &p, const SetEntry &set, u64 key, u32 by) {
    u32 shard;
    if (shard_of(set, key, set.dense ? 0 : mix64(key), shard))
        atomicAdd(reinterpret_cast<u32 *>(p.live) + set.route_base + shard, by);
}

RF_SLOW void count_activation(const Params &p, Shared &s, const SetEntry &set, u64 key) {
    count(s, RF_COUNTER(activations));
    count(s, RF_COUNTER(actors_now));
    count_live(p, set, key, 1);
}

RF_FN void count_handled(Shared &s, const SetEntry &set, u32 by) { atomicAdd(&s.set_handled[(u32)(&set - s.sets)], by); }

// Gives a handler the shared tables of its set. They change only between two batches (`cache_sets` in rounds.cuh).
template <class Context> RF_FN void give_tables(const Params &p, const Shared &s, const SetEntry &set, Context &ctx) {
#if RF_TABLES
    const u32 list = s.set_table_list[(u32)(&set - s.sets)];
    ctx.tables = reinterpret_cast<const TableEntry *>(p.table_lists + list * RF_TABLE_LIST_BYTES);
#endif
}

RF_FN u32 verdict_for(u32 dead) {
    switch (dead) {
    case RINGFLEET_DEAD_SHARD_FULL: return RINGFLEET_VERDICT_SHARD_FULL;
    case RINGFLEET_DEAD_OVERLOADED: return RINGFLEET_VERDICT_BUSY;
    case RINGFLEET_DEAD_NOT_RESIDENT: return RINGFLEET_VERDICT_NOT_RESIDENT;
    case RINGFLEET_DEAD_ACTOR_FAILED: return RINGFLEET_VERDICT_ACTOR_FAILED;
    case RINGFLEET_DEAD_HANDLER_FAILED: return RINGFLEET_VERDICT_HANDLER_FAILED;
    default: return RINGFLEET_VERDICT_BAD_MESSAGE;
    }
}

// A message of so many slots is not handled. A client's that was not executed and may be sent again is refused: it was never accepted, and
// the client is told. Anything else is a dead letter; a client that sent it is told, too. `offset`: its place behind the head of the
// ingress, or NONE.
RF_SLOW void reject(const Params &p, Shared &s, u32 me, const Envelope &m, u32 slots, u32 offset, u32 dead, u64 failure) {
    const bool client = m.from_set == RINGFLEET_SET_CLIENT && offset != NONE;
    if (client && dead == RINGFLEET_DEAD_OVERLOADED) {
        count(s, RF_COUNTER(refused), slots);
        count(s, RF_COUNTER(ingress_in), 0 - slots); // the sender still owns it
    } else {
        dead_letter(p, s, m.to_set, dead, m, slots);
    }
    if (dead == RINGFLEET_DEAD_STAMP_AHEAD) {
        count(s, RF_COUNTER(stamps_ahead));
        failure = RINGFLEET_FAULT_STAMP_AHEAD;
    }
    if (client && !is_continuation(m.bits)) send_verdict(p, s, me, m, offset, verdict_for(dead), failure);
    // C5: the host must not finish a recovery that has dropped an actor's message.
    if (!client && dead == RINGFLEET_DEAD_SHARD_FULL && is_recovering(s, *set_of(s, m.to_set)))
        send_verdict(p, s, me, m, 0, RINGFLEET_VERDICT_SHARD_FULL, 0);
}

// Rejects message `j` of the batch.
RF_SLOW void bury(const Params &p, Shared &s, u32 me, u32 j, u32 dead, u64 failure) {
    s.record[j] = NONE;
    Envelope m;
    stage_load(s, j, m);
    if (dead == RINGFLEET_DEAD_SHARD_FULL) {
        // C4: what stands behind a refused record is sent again, so its refusal must not be final.
        if (behind_a_refusal(s, j)) dead = RINGFLEET_DEAD_OVERLOADED;
        else if (is_record(m.from_set, m.bits)) failure = slots_of(m);
    }
    reject(p, s, me, m, slots_of(m), is_ingress(s, j) ? j - s.in_from[INGRESS] : NONE, dead, failure);
}

// The actor of this key has failed for good: the actor of the same key in the parent set is told to fail, too. That is a message like
// others, so it keeps its place behind what the actor sent there before (C3) and ends somewhere (C7). It is
// counted here, and not in the caller's tally: what that has in registers stays there.
RF_SLOW void escalate(const Params &p, Shared &s, u32 me, u64 key, u64 hlc, u32 flags, u32 set_index, const SetEntry &set) {
    Tally tally = {};
    Outgoing out = {};
    out.how = TO_TAG;
    out.detail = set.parent;
    out.envelope.to_key = out.envelope.from_key = key;
    out.envelope.hlc = hlc;
    out.envelope.from_set = (u16)set_index;
    out.envelope.kind = RINGFLEET_KIND_CHILD_FAILED;
    out.envelope.bits = (u16)((flags & RINGFLEET_FLAG_TRACE) << RINGFLEET_FLAGS_SHIFT);
    count(s, RF_COUNTER(escalations));
    count(s, RF_COUNTER(sent));
    const u32 place = place_of(p, s, me, out, set_index, set, tally);
    if (place != NONE) write_place(p, s, me, place, out.envelope);
    count(s, RF_COUNTER(ring_out), tally.to_rings);
}

// Message `j` has faulted at `hlc`, and its actor's record in memory is as it was before. A dormant actor stays so.
RF_SLOW void skip_message(const Params &p, Shared &s, u32 me, u32 j, const SetEntry &set, uint4 *record, u64 hlc, u64 failure) {
    RecordHeader &header = *reinterpret_cast<RecordHeader *>(record);
    const Head m = head_of(s, j);
    const bool dormant = is_dormant(header.hlc);
    if (dormant) {
        // run_actor() has counted it.
        count(s, RF_COUNTER(activations), ~0u);
        count(s, RF_COUNTER(actors_now), ~0u);
        count_live(p, set, m.to_key, ~0u);
    }
    header.hlc = (hlc + 1) | (dormant ? RECORD_STOPPED : 0);
    tell_failure(p, s, me, m.to_set, m.to_key, failure);
    publish_skipped(p, s, me, j, set.window_ms, hlc + 1, (u32)failure, (u32)(failure >> 32));
    bury(p, s, me, j, RINGFLEET_DEAD_HANDLER_FAILED, failure);
}

RF_FN bool is_child_failed(const Envelope &m) {
    return m.kind == RINGFLEET_KIND_CHILD_FAILED && m.from_set != RINGFLEET_SET_CLIENT && (m.bits & RINGFLEET_LEN_MASK) == 0;
}

// Copies the payload of a staged message's later slots.
RF_FN void load_rest(const Shared &s, u32 j, u32 slots, u64 *rest) {
#pragma unroll 1
    for (u32 half = 0; half < (slots - 1) * 2; half++) {
        const uint4 chunk = s.stage[chunk_at(j + 1 + half / 2, 2 + half % 2)];
        rest[half * 2] = pack64(chunk.x, chunk.y);
        rest[half * 2 + 1] = pack64(chunk.z, chunk.w);
    }
}

// A larger state would be copied to the stack, and a handler seldom touches all of it.
static constexpr u32 HELD_BYTES_MAX = 128;

// What a thread has of an actor's state in its registers. A large state stays in `record`, as do a wide actor's and all in a linked kernel.
template <class A, class Context = typename A::Context, bool IS_LARGE = (!SAFE_MODE && sizeof(typename A::State) > HELD_BYTES_MAX)> struct Held {
    static constexpr bool IS_WIDE = false, IS_IN_PLACE = false;
    static constexpr u32 SAVED_WORDS = 0; // of the state, that run_actor() saves in a set that skips
    typedef typename A::State State;

    RF_FN static u32 state_bytes(Seat *) { return sizeof(State); }
    RF_FN static bool is_too_long(const Envelope &m, Seat *) { return slots_of(m.bits) > A::SLOTS; }
    RF_FN static void reset(State &state, uint4 *, Seat *) { A::init(state); }
    RF_FN static void undo(uint4 *, Seat *) {} // the handler has changed only registers
    RF_FN static u32 handle(State &state, uint4 *, u32, const Envelope &m, Context &ctx, Seat *) { return A::handle(state, m, ctx); }
};
template <class A, u32 MAX, u32 SLOTS> struct Held<A, Ctx<MAX, SLOTS>, true> {
    static constexpr bool IS_WIDE = false, IS_IN_PLACE = true;
    static constexpr u32 SAVED_WORDS = sizeof(typename A::State) / 16;
    struct State {};

    RF_FN static u32 state_bytes(Seat *) { return sizeof(typename A::State); }
    RF_FN static bool is_too_long(const Envelope &m, Seat *) { return slots_of(m.bits) > A::SLOTS; }
    RF_FN static void reset(State &, uint4 *record, Seat *) { A::init(*reinterpret_cast<typename A::State *>(record + 1)); }
    RF_FN static u32 handle(State &, uint4 *record, u32, const Envelope &m, Ctx<MAX, SLOTS> &ctx, Seat *) {
        return A::handle(*reinterpret_cast<typename A::State *>(record + 1), m, ctx);
    }
};
#if RF_WIDE
template <class A, u32 MAX, u32 SLOTS, bool IS_LARGE> struct Held<A, WideCtx<MAX, SLOTS>, IS_LARGE> {
    static constexpr bool IS_WIDE = true, IS_IN_PLACE = true;
    static constexpr u32 SAVED_WORDS = 0;
    struct State {};

    RF_FN static u32 state_bytes(Seat *) { return sizeof(typename A::State); }
    RF_FN static bool is_too_long(const Envelope &m, Seat *) { return is_bulk(m.bits) ? bytes_of(m) > A::BULK_IN_BYTES : slots_of(m.bits) > A::SLOTS; }
    RF_FN static void reset(State &, uint4 *record, Seat *seat) { fill_bytes(*seat, record + 1, nullptr, sizeof(typename A::State)); }
    RF_FN static void undo(uint4 *, Seat *) {} // never called
    RF_FN static u32 handle(State &, uint4 *record, u32 j, const Envelope &m, WideCtx<MAX, SLOTS> &ctx, Seat *seat) {
        begin_invocation<A>(*seat, j, m, ctx);
        const u64 began_ns = times_handlers(seat->s) ? timer_ns() : 0;
        const u32 fault = A::handle(*reinterpret_cast<typename A::State *>(record + 1), m, ctx);
        if (began_ns != 0) charge_handler(seat->p, seat->me, TAG_WIDE | handler_tag(seat->type_index, m.kind), ns_since(began_ns));
        return fault;
    }
};
#endif

// Handlers reach the same bytes by other types, so the compiler must move no access across the copy.
template <u32 WORDS> RF_FN void copy_words(uint4 *to, const uint4 *from) {
    asm volatile("" ::: "memory");
#pragma unroll 4
    for (u32 w = 0; w < WORDS; w++) to[w] = from[w];
    asm volatile("" ::: "memory");
}

// Handles message `j`, and with `chain` also those behind it in its bucket, as long as they are for the same set. What is held of the record
// stays in registers from one message of an actor to its next. Returns the first message that is left, or NONE16.
// In a set that skips it handles one message, so that memory has the copy to go back to of what is held. A state in place is saved first.
// Only the owner of a wide actor, and the runtime of a linked kernel, have a `seat`.
template <class A, class AnySeat = Seat>
RF_FN u32 run_actor(const Params &p, Shared &s, u32 me, u32 j, bool chain, u32 set_index, const SetEntry &set, Tally &tally, AnySeat *seat = nullptr) {
    typedef typename Held<A>::State State;
    static_assert(sizeof(typename A::State) % 16 == 0 && sizeof(State) <= RINGFLEET_STATE_BYTES_MAX, "state is whole 16-byte words");
    static_assert(A::MAX_SENDS <= MAX_SENDS, "the build allows for the type's sends");
    constexpr u32 WORDS = sizeof(State) / 16, SAVED_WORDS = Held<A>::SAVED_WORDS;
    union {
        uint4 words[WORDS + 1];
        struct {
            RecordHeader header;
            State state;
        };
    } r;
    uint4 *memory = nullptr;
    u32 record = NO_RECORD;
    // Else they would be alive from one batch to the next, and the registers be missing everywhere.
#pragma unroll
    for (u32 w = 0; w <= WORDS; w++) r.words[w] = make_uint4(0, 0, 0, 0);
    do {
        if (chain && s.bucket[j] & ASIDE) {
            j = s.after[j];
            continue;
        }
        const u32 wanted = s.record[j];
        Envelope m;
        stage_load(s, j, m);
        if (wanted != record) {
            if (record != NO_RECORD) {
#pragma unroll
                for (u32 w = 0; w <= WORDS; w++) memory[w] = r.words[w];
            }
            record = wanted;
            memory = reinterpret_cast<uint4 *>(record_address(p, record));
#pragma unroll
            for (u32 w = 0; w <= WORDS; w++) r.words[w] = memory[w];
        }
        const u32 this_one = j;
        j = chain ? s.after[j] : NONE16;
        const u64 last = r.header.hlc;
        const bool dormant = is_dormant(last);
        if (flags_of(m) & FLAG_FIRED) {
            if (dormant || last & RECORD_FAILED || m.from_key != r.header.generation) {
                bury(p, s, me, this_one, RINGFLEET_DEAD_ACTOR_GONE, 0);
                continue;
            }
            m.from_key = m.to_key;
            m.bits &= (u16)~(FLAG_FIRED << RINGFLEET_FLAGS_SHIFT);
        }
        if (last & RECORD_FAILED) {
            bury(p, s, me, this_one, RINGFLEET_DEAD_ACTOR_FAILED, r.header.generation);
            continue;
        }
        if (dormant) Held<A>::reset(r.state, memory, seat);
#if RF_HLC
        const u64 hlc = hlc_after(last & HLC_MAX, m.hlc, s.now_hlc);
#else
        const u64 hlc = 1;
#endif
        Keep *const keep = reinterpret_cast<Keep *>(memory + Held<A>::state_bytes(seat) / 16 + 1);
        typename A::Context ctx(m, hlc);
        ctx.keep = keep;
        ctx.tag = set.tag;
        give_tables(p, s, set, ctx);
        const u32 slots = slots_of(m);
        if constexpr (A::SLOTS > 1 && !RF_LINKED)
            if (!BULK || !is_bulk(m.bits)) load_rest(s, this_one, min(slots, A::SLOTS), ctx.rest_in);
        const u64 drawn = A::DRAWS ? keep->drawn : 0;
        [[maybe_unused]] uint4 saved[SAVED_WORDS == 0 ? 1 : SAVED_WORDS];
        if constexpr (SAVED_WORDS != 0)
            if (set.restarts == RESTARTS_SKIPS) copy_words<SAVED_WORDS>(saved, memory + 1);
        mark_invocation<A>(p);
        u32 fault = Held<A>::is_too_long(m, seat) ? FAULT_BAD_MESSAGE : Held<A>::handle(r.state, memory, this_one, m, ctx, seat);
        if (fault == FAULT_NONE) fault = ctx.fault;
        const u32 site = fault == FAULT_NONE || fault == FAULT_BAD_MESSAGE ? 0 : ctx.site;
        if (A::BROADCASTS && fault == FAULT_NONE && fan_out_of(p, s, ctx.out, ctx.sends, set.tenant) > FAN_OUT_MAX) fault = FAULT_TOO_MANY_SENDS;
        const bool child_failed = fault == FAULT_BAD_MESSAGE && is_child_failed(m);
        if (child_failed) fault = FAULT_CHILD_FAILED;
        if (dormant && fault != FAULT_BAD_MESSAGE) count_activation(p, s, set, m.to_key);
        u32 timers_at = 0;
        if (fault == FAULT_NONE && ctx.timers != 0 && !reserve_timers(s, ctx.timers, timers_at)) fault = FAULT_TIMER_FULL;
        if (may_record(s, set, m.bits) && fault != FAULT_BAD_MESSAGE)
            record_invocation<A, Held<A>::IS_IN_PLACE>(p, s, this_one, ctx, r.header.hlc & HLC_MAX, failure_of(fault, site), Held<A>::IS_IN_PLACE ? memory + 1 : r.words + 1);
        if (fault != FAULT_NONE) {
            // A message that no handler takes leaves the actor as it was, and activates none; any other fault is for the set's policy.
            u32 dead = RINGFLEET_DEAD_BAD_MESSAGE;
            const u64 failure = failure_of(fault, site);
            if (fault == FAULT_BAD_MESSAGE) {
                if (!dormant) r.header.hlc = hlc;
            } else if (!Held<A>::IS_WIDE && set.restarts == RESTARTS_SKIPS) {
                if constexpr (SAVED_WORDS != 0) copy_words<SAVED_WORDS>(memory + 1, saved);
                else Held<A>::undo(memory, seat);
                if (A::DRAWS) keep->drawn = drawn;
                skip_message(p, s, me, this_one, set, memory, hlc, failure);
                return j;
            } else {
                dead = RINGFLEET_DEAD_HANDLER_FAILED;
                count(s, RF_COUNTER(failures));
                tell_failure(p, s, me, set_index, m.to_key, failure);
                const bool again = may_restart(set.restarts, set.window_ms, keep->window, hlc);
                r.header.hlc = again ? hlc : (hlc + (set.parent != 0)) | RECORD_FAILED;
                // A wide handler may have left its state half written.
                if (again || Held<A>::IS_WIDE) Held<A>::reset(r.state, memory, seat);
                if (again) {
                    r.header.generation++;
                    count(s, RF_COUNTER(restarts));
                } else {
                    r.header.generation = failure;
                    if (set.parent != 0) escalate(p, s, me, m.to_key, hlc + 1, flags_of(m), set_index, set);
                }
                if (child_failed) {
                    // It has done what it was sent for.
                    s.record[this_one] = NONE;
                    tally.handled += slots;
                    count_handled(s, set, 1);
                    continue;
                }
            }
            bury(p, s, me, this_one, dead, failure);
            continue;
        }
        // Above the stamps of what it sent, so that the next handling's are new.
        r.header.hlc = (hlc + ctx.sends) | (ctx.stopped ? RECORD_STOPPED : 0);
        tally.handled += slots;
        count_handled(s, set, 1);
        tally.sent += ctx.sends;
        s.record[this_one] = NONE;
        if (m.from_set == RINGFLEET_SET_CLIENT && flags_of(m) & RINGFLEET_FLAG_ASK && !ctx.replied) answer_silence(p, s, me, this_one);
        bool first = true;
        // With at most one send this must not be a loop, or the compiler hashes the key before it, for dense sets too.
#pragma unroll 1
        for (u32 k = 0; k < ctx.sends && (A::MAX_SENDS != 1 || k == 0); k++) {
            Outgoing &out = ctx.out[A::MAX_SENDS == 1 ? 0 : k];
            if (out.how == TO_TIMER) {
                const Envelope copy = out.envelope; // so that what was sent stays in registers
                set_timer(p, s, me, timers_at++, copy, out.detail, r.header.generation);
                continue;
            }
#if RF_BULK
            if (Held<A>::IS_WIDE && is_bulk(out.envelope.bits)) {
                send_bulk(*seat, out, set_index, set);
                bar_after_unmerged<A>(p, s, me, out, set_index, set);
                continue;
            }
#endif
            if constexpr (A::SLOTS > 1 || A::BROADCASTS) {
                if (following_slots(out.envelope.bits) != 0 || is_broadcast(out.envelope.bits)) {
                    const u64 *rest = nullptr;
                    if constexpr (A::SLOTS > 1) rest = ctx.rest_out[k];
                    send_long(p, s, me, out, rest, set_index, set);
                    bar_after_unmerged<A>(p, s, me, out, set_index, set);
                    continue;
                }
            }
            const u32 place = place_for<A>(p, s, me, out, set_index, set, tally);
            if (place == NONE) continue;
            if (first) {
                // The message's own place in the batch is free now; four lanes will carry it from there to its slot.
                s.record[this_one] = place;
                stage_store(s, this_one, out.envelope);
                first = false;
            } else {
                write_place(p, s, me, place, out.envelope);
            }
        }
        if (ctx.stopped) {
            // Nothing of it is left for the actor that the next message activates, as on a CPU.
            if (set.keeps) *keep = {};
            r.header.generation++;
            count(s, RF_COUNTER(actors_now), ~0u);
            count_live(p, set, m.to_key, ~0u);
        }
    } while (j != NONE16 && head_of(s, j).to_set == set_index &&
             (Held<A>::IS_WIDE || (set.restarts != RESTARTS_SKIPS && stays_in_turn(p, s, me, j))));
    if (record != NO_RECORD) {
#pragma unroll
        for (u32 w = 0; w <= WORDS; w++) memory[w] = r.words[w];
    }
    return j;
}

// In place of run_actor(), for a set whose type the kernel lacks.
RF_FN u32 run_without_type(const Params &p, Shared &s, u32 me, u32 j, bool chain, const SetEntry &set) {
    const u32 after = chain ? s.after[j] : NONE16;
    if (ringfleet_is_trial != 0) pass_token(p, s, me, j, set);
    else bury(p, s, me, j, RINGFLEET_DEAD_NOT_RESIDENT, 0);
    return after;
}
