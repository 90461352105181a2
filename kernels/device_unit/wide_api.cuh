// The interface between the device code of a wide actor type and the kernel. Beside what ctx.cuh lists, such a type defines:
//
//   static constexpr u32 WIDTH = WIDTH_WARP;       or WIDTH_BLOCK
//   static constexpr u32 SCRATCH_BYTES = n;        a multiple of 16; an invocation finds any bytes there
//   static constexpr u32 BULK_IN_BYTES = n;        the largest bulk message that it handles, if any; BULK_OUT_BYTES likewise
//   typedef LoopList<Loop0, Loop1> Loops;          all of its parallel loops
//   RF_FN u32 handle(State &state, const Envelope &message, WideCtx<MAX_SENDS, MESSAGE_SLOTS> &ctx);
//
// It has no `init`: the kernel zeroes the state. One thread, the owner, runs `handle` on the record in global memory. A parallel loop is:
//
//   struct Loop0 {
//       static constexpr u32 ID = 0;               its index in `Loops`
//       struct Env { ... };                        what the body captures, copied bytewise; at most WIDE_ENV_BYTES
//       struct Sums { ... };                       its accumulators, at most WIDE_SUMS_BYTES; or `typedef NoSums Sums;`
//       RF_FN static void clear(Sums &sums);                  to the identity; not needed with NoSums
//       RF_FN static void join(Sums &low, const Sums &high);  low = low op high; not needed with NoSums
//       RF_FN static u32 stride(const Env &env, u32 &i, u32 end, Sums &sums, u32 &site);
//   };
//
// `stride` is one lane's part of a chunk: `for (; i < end; i += 32) body`. At a fault it returns the code, with `i` at that iteration and
// `site` set. It uses no barriers or warp intrinsics.
//
// Other threads, also of other blocks, run the body. So a pointer in `Env` may lead to the state, to `ctx.wide.scratch`, to `ctx.whole<M>()`,
// to a shared table or to a constant, but never to a local variable. A local that a body needs by address lives in the scratch memory.
// None of these may be read through the read-only cache (`__ldg`, `const __restrict__`), because they change between loops.
#pragma once
#include "ctx.cuh"

// Only a persistent kernel with a wide type defines this as 1. Everywhere else the owner runs its loops itself, with the same results.
#ifndef RF_WIDE
#define RF_WIDE 0
#endif

static constexpr u32 WIDTH_WARP = 1, WIDTH_BLOCK = 2;
static constexpr u32 WIDE_ENV_BYTES = 256, WIDE_SUMS_BYTES = 192;
static constexpr u32 WIDE_CHUNKS = 128; // of a loop, at most

struct NoSums {};
template <class... Each> struct LoopList {};

// The order of a reduction over `count` iterations (at most 2^31), numbered from 0:
//
// 1. Chunk c has the iterations from c * chunk_length(count). Accumulator l of its 32 starts as the identity and takes every 32nd from the l-th.
// 2. For h = 16, 8, 4, 2, 1: join(accumulator[l], accumulator[l + h]) for each l < h. Accumulator 0 is the chunk's result.
// 3. For h = 64, 32, ..., 1: join(result[c], result[c + h]) for each c < h for which chunk c + h exists. Result 0 is the loop's.
RF_FN u32 chunk_length(u32 count) { return (count + 32 * WIDE_CHUNKS - 1) / (32 * WIDE_CHUNKS) * 32; }

// An invocation's handle on the kernel. Functions that contain a parallel loop take it by reference.
struct Wide {
    unsigned char *scratch = nullptr; // SCRATCH_BYTES, aligned to 16; a generic pointer to shared or global memory
    void *seat = nullptr;             // the kernel's

    template <class T> RF_FN T &at(u32 offset) const { return *reinterpret_cast<T *>(scratch + offset); }
};

// For large arrays, by many threads. Neither pointer may lead to a local variable, and the ranges are equal or do not overlap.
RF_FN void rf_wide_copy(Wide &wide, void *to, const void *from, u32 bytes);
RF_FN void rf_wide_zero(Wide &wide, void *to, u32 bytes);

// The payload of a bulk send until it is committed: where the message is in the outbox.
struct BulkBody {
    u32 bytes, offset;
};

template <u32 MAX, u32 SLOTS = 1> struct WideCtx : Ctx<MAX, SLOTS> {
    typedef Ctx<MAX, SLOTS> Base;
    Wide wide;
    const void *payload = nullptr;   // of the message, aligned to 16
    unsigned char *outbox = nullptr; // copies of the bulk sends, each aligned to 16
    u32 bulk_bytes = 0, outbox_end = 0;

    RF_FN WideCtx(const Envelope &incoming, u64 stamp) : Base(incoming, stamp) {}
    RF_FN u32 length() const { return bytes_of(this->message); }
    // The message in memory that loop bodies can read. A bulk message has no other form; it has its trailing zeroes here.
    template <class M> RF_FN const M &whole() const { return *static_cast<const M *>(payload); }

    // A bulk message must not be a local variable.
    template <class M> RF_FN void tell(u32 set_tag, u64 to_key, u16 kind, const M &body) {
        if constexpr (sizeof(M) <= RINGFLEET_MESSAGE_BYTES_MAX) Base::tell(set_tag, to_key, kind, body);
        else if (admits_bulk(sizeof(M))) Base::tell(set_tag, to_key, kind, to_outbox(&body, sizeof(M))), mark_bulk();
    }
    template <class M> RF_FN void reply(u16 kind, const M &body) {
        if constexpr (sizeof(M) <= RINGFLEET_MESSAGE_BYTES_MAX) Base::reply(kind, body);
        else if (admits_bulk(sizeof(M))) Base::reply(kind, to_outbox(&body, sizeof(M))), mark_bulk();
    }
    template <class M> RF_FN void reply_to(u16 set, u64 to_key, u16 kind, const M &body) {
        if constexpr (sizeof(M) <= RINGFLEET_MESSAGE_BYTES_MAX) Base::reply_to(set, to_key, kind, body);
        else if (admits_bulk(sizeof(M))) Base::reply_to(set, to_key, kind, to_outbox(&body, sizeof(M))), mark_bulk();
    }

  private:
    RF_FN bool admits_bulk(u32 bytes) {
        const bool fits = this->sends < MAX && bulk_bytes + bytes <= RINGFLEET_BULK_SENT_BYTES_MAX;
        if (!fits) this->fault = FAULT_TOO_MANY_SENDS;
        return fits;
    }
    RF_FN BulkBody to_outbox(const void *body, u32 bytes) {
        const BulkBody kept = {bytes, outbox_end};
        rf_wide_copy(wide, outbox + outbox_end, body, bytes);
        bulk_bytes += bytes;
        outbox_end += (bytes + 15) / 16 * 16;
        return kept;
    }
    // The last send.
    RF_FN void mark_bulk() {
        u16 &bits = this->out[MAX == 1 ? 0 : this->sends - 1].envelope.bits;
        bits = (u16)((bits & ~RINGFLEET_LEN_MASK) | RINGFLEET_LEN_BULK);
    }
};

#if RF_WIDE
// Runs the iterations 0..count, and returns when all have ended: 0 with the reduction in `sums`, or the fault of the lowest iteration that
// had one, with its `site`. Without iterations `sums` is the identity.
template <class Loop> RF_FN u32 rf_par(Wide &wide, const typename Loop::Env &env, u32 count, typename Loop::Sums &sums, u32 &site);
#else
template <class Loop> RF_FN u32 rf_par(Wide &, const typename Loop::Env &env, u32 count, typename Loop::Sums &sums, u32 &site) {
    typedef typename Loop::Sums Sums;
    constexpr bool SUMS = !__is_empty(Sums);
    const u32 length = chunk_length(count);
    Sums results[WIDE_CHUNKS], lanes[32];
    u32 chunks = 0;
    if constexpr (SUMS) Loop::clear(results[0]);
    for (u32 first = 0; first < count; first += length, chunks++) {
        u32 lowest = count, fault = FAULT_NONE;
        for (u32 lane = 0; lane < 32; lane++) {
            u32 i = first + lane, at = 0;
            if constexpr (SUMS) Loop::clear(lanes[lane]);
            const u32 found = Loop::stride(env, i, count - first < length ? count : first + length, lanes[lane], at);
            if (found != FAULT_NONE && i < lowest) lowest = i, fault = found, site = at;
        }
        if (fault != FAULT_NONE) return fault;
        if constexpr (SUMS) {
            for (u32 half = 16; half != 0; half /= 2)
                for (u32 lane = 0; lane < half; lane++) Loop::join(lanes[lane], lanes[lane + half]);
            results[chunks] = lanes[0];
        }
    }
    if constexpr (SUMS) {
        for (u32 half = WIDE_CHUNKS / 2; half != 0; half /= 2)
            for (u32 c = 0; c < half && c + half < chunks; c++) Loop::join(results[c], results[c + half]);
        sums = results[0];
    }
    return FAULT_NONE;
}
RF_FN void rf_wide_copy(Wide &, void *to, const void *from, u32 bytes) {
    for (u32 at = 0; at < bytes; at++) static_cast<unsigned char *>(to)[at] = static_cast<const unsigned char *>(from)[at];
}
RF_FN void rf_wide_zero(Wide &, void *to, u32 bytes) {
    for (u32 at = 0; at < bytes; at++) static_cast<unsigned char *>(to)[at] = 0;
}
#endif
