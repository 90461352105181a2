// The warp path for hot actors: those with many messages in one batch (C3).
//
// One actor's messages must run in sequence, and a single GPU thread is slow. So a warp takes the actor. Each lane loads one message and
// does the work that needs no state. Only the state updates run serially: each in its message's lane, which passes the state to the next.
// The lanes then compute the sends and reserve their ring positions in parallel.
//
// The path stops at a failure, a timer, a stop or a control message. It stores the state as the previous message left it, and the
// single-thread path (run.cuh) continues with that message and all later ones.
#pragma once
#include "run.cuh"

// Generated from the list of types (kernels/src/source.rs): whether a type has a run_together(), and a call of it.
RF_FN bool runs_together(u32 type_index);
RF_FN u32 dispatch_together(const Params &p, Shared &s, u32 me, u32 bucket, u32 set_index, const SetEntry &set);

// The record of an actor in registers.
template <class State> struct Record {
    static constexpr u32 WORDS = sizeof(State) / 16;
    union {
        uint4 words[WORDS + 1];
        struct {
            RecordHeader header;
            State state;
        };
    };

    RF_FN Record() {
#pragma unroll
        for (u32 w = 0; w <= WORDS; w++) words[w] = make_uint4(0, 0, 0, 0);
    }
    RF_FN void load(const Params &p, u32 record) {
        const uint4 *at = reinterpret_cast<const uint4 *>(record_address(p, record));
#pragma unroll
        for (u32 w = 0; w <= WORDS; w++) words[w] = at[w];
    }
    RF_FN void store(const Params &p, u32 record) const {
        uint4 *at = reinterpret_cast<uint4 *>(record_address(p, record));
#pragma unroll
        for (u32 w = 0; w <= WORDS; w++) at[w] = words[w];
    }
    // What `lane` has there.
    RF_FN void take(const Record &there, u32 lane) {
#pragma unroll
        for (u32 w = 0; w <= WORDS; w++) {
            words[w].x = __shfl_sync(~0u, there.words[w].x, lane);
            words[w].y = __shfl_sync(~0u, there.words[w].y, lane);
            words[w].z = __shfl_sync(~0u, there.words[w].z, lane);
            words[w].w = __shfl_sync(~0u, there.words[w].w, lane);
        }
    }
};

// The next messages of a bucket from `from` on, in their order, one for each lane: up to 32. One warp.
RF_FN u32 next_of_bucket(const Shared &s, u32 bucket, u32 &from) {
    const u32 lane = threadIdx.x & 31, end = s.batch;
    u32 mine = NONE16, found = 0;
#pragma unroll 1
    while (from < end && found < 32) {
        const u32 flags = from + lane < end ? s.bucket[from + lane] : NONE16;
        u32 lanes = __ballot_sync(~0u, flags != NONE16 && (flags & BUCKET_MASK) == bucket), next = from + 32;
        for (; lanes != 0 && found < 32; found++) {
            const u32 at = from + __ffs(lanes) - 1;
            if (lane == found) mine = at;
            lanes &= lanes - 1;
            if (found == 31) next = at + 1;
        }
        from = next;
    }
    return mine;
}

// The stamp of a handling.
RF_FN u64 stamp_of(const RecordHeader &header, u64 least) {
#if RF_HLC
    return hlc_after(header.hlc & HLC_MAX, least, 0);
#else
    return 1;
#endif
}

// Handles the messages of a bucket. One warp. Returns the first that is left, or NONE16.
//
// Each lane finds the record as the lane before left it in `after` (lane 0 in that of the last), so it still has what its message found when
// all have had their turn. Only then is it worked out what they sent, by all at the same time: the handlers run twice, and the first time, one
// after the other, the compiler leaves out whatever changes neither the state nor whether they fail.
template <class A> RF_FN u32 run_together(const Params &p, Shared &s, u32 me, u32 bucket, u32 set_index, const SetEntry &set) {
    typedef Record<typename A::State> R;
    const u32 lane = threadIdx.x & 31, lane_before = (lane - 1) & 31;
    R after;
    u32 record = NO_RECORD, from = 0, left = NONE16, keeper = 31;
    bool changed = false;
    Tally tally = {};
#pragma unroll 1
    while (left == NONE16) {
        const u32 mine = next_of_bucket(s, bucket, from);
        if (__all_sync(~0u, mine == NONE16)) break;
        Envelope m = {};
        u32 wanted = NO_RECORD;
        bool plain = false;
        if (mine != NONE16) {
            stage_load(s, mine, m);
            wanted = s.record[mine];
            plain = !(s.bucket[mine] & ASIDE) && m.to_set == set_index && !(flags_of(m) & FLAG_FIRED) && slots_of(m.bits) == 1;
        }
        const u32 others = ~__ballot_sync(~0u, plain), end = others == 0 ? 32 : __ffs(others) - 1;
        // A bucket may hold several actors.
        const u32 before = __shfl_up_sync(~0u, wanted, 1);
        const u32 changes = __ballot_sync(~0u, wanted != (lane == 0 ? record : before));
        const bool asks = m.from_set == RINGFLEET_SET_CLIENT && flags_of(m) & RINGFLEET_FLAG_ASK;
        const u64 least = max(m.hlc, s.now_hlc);
        R found;
        u32 turn = 0;
        bool dormant = false;
#pragma unroll 1
        for (; turn < end; turn++) {
            const u32 last = (turn - 1) & 31;
            if (changes >> turn & 1) {
                if (changed && lane == last) after.store(p, record);
                __syncwarp(); // another lane may load it again
                changed = false;
                record = __shfl_sync(~0u, wanted, turn);
                bool failed = false;
                if (lane == last) {
                    after.load(p, record);
                    failed = after.header.hlc & RECORD_FAILED;
                    dormant = is_dormant(after.header.hlc);
                    if (dormant) A::init(after.state);
                }
                if (__any_sync(~0u, failed)) break;
                dormant = __shfl_sync(~0u, dormant, last);
            }
            found.take(after, lane_before);
            bool fails = false;
            if (lane == turn) {
                after = found;
                const u64 hlc = stamp_of(found.header, least);
                Ctx<A::MAX_SENDS> ctx(m, hlc);
                give_tables(p, s, set, ctx);
                const u32 fault = A::handle(after.state, m, ctx);
                fails = (fault | ctx.fault | ctx.timers) != 0 || ctx.stopped || (asks && !ctx.replied);
                after.header.hlc = hlc + ctx.sends;
                if (dormant && !fails) count_activation(p, s, set, m.to_key);
            }
            if (__any_sync(~0u, fails)) break;
            dormant = false;
            changed = true;
        }
        keeper = (turn - 1) & 31;
        Ctx<A::MAX_SENDS> ctx(m, stamp_of(found.header, least));
        give_tables(p, s, set, ctx);
        const bool handled = lane < turn;
        if (handled) A::handle(found.state, m, ctx);
        const bool sends = ctx.sends != 0;
        const u32 lanes = __ballot_sync(~0u, sends);
        u32 place = NONE;
        if (sends) {
            Outgoing &out = ctx.out[0];
            const u32 ring = ring_of(p, s, out, set_index, set);
            const u32 same = __match_any_sync(lanes, ring), first = __ffs(same) - 1;
            if (ring >= NO_RECORD) {
                const Envelope copy = out.envelope;
                dead_letter(p, s, copy.to_set, ring - NO_RECORD, copy);
            } else {
                u32 position = lane == first ? atomicAdd(&s.out_tail[ring], __popc(same)) : 0;
                position = __shfl_sync(same, position, first) + __popc(same & ((1u << lane) - 1));
                place = place_at(p, s, me, ring, position);
                count_place(s, ring, place, tally);
                stage_store(s, mine, out.envelope);
            }
        }
        if (handled) s.record[mine] = place;
        tally.handled += handled;
        tally.sent += sends;
        if (turn < 32) left = __shfl_sync(~0u, mine, turn);
    }
    if (changed && lane == keeper) after.store(p, record);
    tally.handled = __reduce_add_sync(~0u, tally.handled);
    tally.sent = __reduce_add_sync(~0u, tally.sent);
    tally.to_rings = __reduce_add_sync(~0u, tally.to_rings);
    if (lane == 0) {
        atomicAdd(&s.handled, tally.handled);
        count_handled(s, set, tally.handled);
        atomicAdd(&s.sent, tally.sent);
        atomicAdd(&s.to_rings, tally.to_rings);
    }
    return left;
}

// With more hot buckets than that, threads that handle one each do more at a time than warps.
static constexpr u32 HOT_TOGETHER = THREADS / 64;

// Whether a bucket has many messages that are to be handled together. All of them find the same.
RF_FN bool is_hot(const Shared &s, u32 bucket) {
    if (s.hot > HOT_TOGETHER) return false;
    const u32 last = s.bucket_head[bucket];
    u32 at = last;
#pragma unroll 1
    for (u32 n = 0; n < MANY && at != NONE16; n++) at = s.next[at];
    return at != NONE16 && runs_together(set_of(s, head_of(s, last).to_set)->type_index);
}

// Puts what is left of a bucket into its order, for the ordinary way. One warp.
RF_SLOW void link_left(Shared &s, u32 bucket, u32 left) {
    const u32 lane = threadIdx.x & 31;
    u32 last = NONE16;
    for (u32 from = left; from < s.batch;) {
        const u32 mine = next_of_bucket(s, bucket, from), after = __shfl_down_sync(~0u, mine, 1);
        if (mine != NONE16) s.after[mine] = lane == 31 ? NONE16 : (u16)after;
        __syncwarp(); // the next of lane 31 is known one round later
        if (lane == 0 && last != NONE16) s.after[last] = (u16)mine;
        last = __shfl_sync(~0u, mine, 31);
    }
}

// Handles the hot buckets, a warp each; a message of each lies at the end of `later`. What is left of them comes to its beginning.
RF_FN void run_hot(const Params &p, Shared &s, u32 me, Team team) {
#pragma unroll 1
    for (u32 k = threadIdx.x >> 5; k < s.hot_buckets; k += team.warps()) {
        const u32 j = s.later[BATCH - 1 - k], bucket = s.bucket[j] & BUCKET_MASK, set_index = head_of(s, j).to_set;
        __syncwarp(); // all have read of the message before its place is used
        const u32 left = dispatch_together(p, s, me, bucket, set_index, *set_of(s, set_index));
        if (left == NONE16) continue;
        link_left(s, bucket, left);
        if ((threadIdx.x & 31) == 0) {
            s.later[atomicAdd(&s.later_count, 1)] = (u16)left;
            // What is not plain is seldom alone: in the next batch a thread begins with it, and does not wait for pass 1.
            atomicAdd(&s.hot_next, HOT_TOGETHER);
        }
    }
}

// The threads, the first of the block, that have a hot bucket and leave the rest of pass 0 to the others.
RF_FN u32 busy_threads(const Shared &s) { return s.hot_buckets <= HOT_TOGETHER ? s.hot_buckets * 32 : 0; }
