// The messages of a wide invocation: the one that it handles, and the bulk ones that it sends (bulk.cuh). The block's warps move their bytes.
// No other block may, because these loops read the worker's shared memory, and only the owner's block sends (C2).
#pragma once
#include "bulk.cuh"
#include "wide_loops.cuh"

#if RF_WIDE
#if RF_BULK
static constexpr u32 ONE_CHUNK = 1u << 30; // as the `threads` of a function of bulk.cuh

struct LoadPayload {
    static constexpr u32 ID = 3;
    struct Env {
        const Shared *s;
        void *to;
        u32 j;
    };
    typedef NoSums Sums;

    RF_FN static u32 stride(const Env &env, u32 &i, u32 end, Sums &, u32 &) {
        for (; i < end; i += 32) load_payload(*env.s, env.j, env.to, i, ONE_CHUNK);
        return FAULT_NONE;
    }
};

struct UsedParts {
    static constexpr u32 ID = 4;
    struct Env {
        const void *payload;
        u32 bytes;
    };
    struct Sums {
        u32 parts;
    };

    RF_FN static void clear(Sums &sums) { sums.parts = 1; }
    RF_FN static void join(Sums &low, const Sums &high) { low.parts = max(low.parts, high.parts); }
    RF_FN static u32 stride(const Env &env, u32 &i, u32 end, Sums &sums, u32 &) {
        for (; i < end; i += 32) sums.parts = max(sums.parts, used_parts(env.payload, env.bytes, i, ONE_CHUNK));
        return FAULT_NONE;
    }
};

struct WriteBulk {
    static constexpr u32 ID = 5;
    struct Env {
        BulkSend send;
        const Params *p;
        const Shared *s;
        const void *payload;
        u32 me;
    };
    typedef NoSums Sums;

    RF_FN static u32 stride(const Env &env, u32 &i, u32 end, Sums &, u32 &) {
        for (; i < end; i += 32) write_bulk(*env.p, *env.s, env.me, env.send, env.payload, i, ONE_CHUNK);
        return FAULT_NONE;
    }
};

template <class Loop> RF_FN typename Loop::Sums par_in_block(Seat seat, const typename Loop::Env &env, u32 count) {
    seat.may_offer = false;
    typename Loop::Sums sums = {};
    u32 site;
    par_of_type<Loop>(seat, BUILT_IN, env, count, sums, site);
    return sums;
}

// The payload of the bulk message `j`, in global memory.
RF_SLOW const void *receive_bulk(const Seat &seat, u32 j, u32 bytes) {
    count(seat.s, RF_COUNTER(bulk_in));
    if (const void *gathered = gathered_payload(seat.p, seat.s, seat.me, j)) return gathered;
    par_in_block<LoadPayload>(seat, {&seat.s, seat.memory().payload, j}, (bytes + PART_BYTES - 1) / PART_BYTES * 2);
    return seat.memory().payload;
}

// Commits a bulk send from the outbox. The caller has counted one slot as sent.
RF_SLOW void send_bulk(const Seat &seat, Outgoing out, u32 own_set, const SetEntry &own) {
    const BulkBody body = body_of<BulkBody>(out.envelope);
    const void *payload = seat.memory().outbox + body.offset;
    // Most messages end in something that is not zero.
    u32 parts = used_parts(payload, body.bytes, 0, ONE_CHUNK);
    if (parts == 1) parts = par_in_block<UsedParts>(seat, {payload, body.bytes}, (body.bytes + 15) / 16).parts;
    const BulkSend send = reserve_bulk(seat.p, seat.s, out, body.bytes, parts, own_set, own);
    par_in_block<WriteBulk>(seat, {send, &seat.p, &seat.s, payload, seat.me}, send.slots * 4);
}

typedef LoopList<Fill16, Fill4, Fill1, LoadPayload, UsedParts, WriteBulk> BuiltInLoops;
#else
typedef LoopList<Fill16, Fill4, Fill1> BuiltInLoops;
#endif

RF_FN void run_built_in_piece(u32 id, Piece piece) { run_piece_among(BuiltInLoops{}, id, piece); }

// Gives a context its memory, and puts message `j` where loops can read it.
template <class A> RF_FN void begin_invocation(Seat &seat, u32 j, const Envelope &m, typename A::Context &ctx) {
    SeatMemory &memory = seat.memory();
    ctx.wide.seat = &seat;
    ctx.wide.scratch = seat.near_scratch != nullptr ? seat.near_scratch : memory.scratch;
    ctx.outbox = memory.outbox;
#if RF_BULK
    if (is_bulk(m.bits)) {
        ctx.payload = receive_bulk(seat, j, bytes_of(m));
        return;
    }
#endif
    ctx.payload = memory.payload;
    u64 *words = reinterpret_cast<u64 *>(memory.payload);
#pragma unroll
    for (u32 at = 0; at < 4; at++) words[at] = reinterpret_cast<const u64 *>(m.payload)[at];
    if constexpr (A::SLOTS > 1)
        for (u32 at = 0; at < following_slots(m.bits) * 4; at++) words[4 + at] = ctx.rest_in[at];
}
#endif
