// The warp path for hot actors: those with many messages in one batch (C3).
//
// One actor's messages must run in sequence, and a single GPU thread is slow. So a warp takes the actor, in steps of up to 32 messages:
//
//   1. Predict the record that each message will find (predict.cuh), or fold a run of messages into one (fold.cuh).
//   2. Run the handlers on those records, each in its own lane.
//   3. Accept the lanes up to the first that did not find what the lane before it left, and send what they sent (send_together.cuh).
//
// The path ends at a fault, a stop, an ask without an answer, a long message or a broadcast. The record is then as the message before left
// it, and the single-thread path (run.cuh) continues with that message and all later ones of the batch.
#pragma once
#include "fold.cuh"
#include "predict.cuh"
#include "send_together.cuh"

// A build for which somebody waits defines this as 0, because the path compiles each handler twice more.
#ifndef RF_HOT
#define RF_HOT 1
#endif

// A hot actor, and its messages in this batch.
struct HotActor {
    u32 record, set_index;
    Members members;
};

// Generated from the list of types (kernels/src/source.rs): whether a type has a run_together(), and a call of it.
RF_FN bool runs_together(u32 type_index);
RF_FN u32 dispatch_together(const Params &p, Shared &s, u32 me, const HotActor &actor, const SetEntry &set);

// Whether a message would reach its handler on the single-thread path, and has one slot.
RF_FN bool is_plain_message(const Head &h, const RecordHeader &header) {
    if (slots_of(h.bits) != 1) return false;
    if (!(h.bits >> RINGFLEET_FLAGS_SHIFT & FLAG_FIRED)) return true;
    return TIMER_SENDS != 0 && !is_dormant(header.hlc) && h.from_key == header.generation;
}

// Folds the members from `done` on into `m` of lane 0, and returns how many. 1: too few merge, or none.
template <class A> RF_FN u32 fold_if_worthwhile(const Shared &s, const Members &members, u32 done, u32 first, Envelope &m, u32 &tries) {
    stage_load(s, first, m);
    // The front of the batch has timers and copies of broadcasts.
    const u32 combiner = first >= s.timers_take && flags_of(m) == 0 ? A::handled_combiner_of(m.kind) : 0;
    const u32 parts = combiner != 0 ? fold_members(s, members, done, combiner, m) : 1;
    // A fold takes a whole step.
    if (parts >= min(members.count - done, A::PREDICTS ? 32u : 4u)) return parts;
    if (combiner != 0 || !A::PREDICTS) tries--;
    return 1;
}

// Message `j` needs nothing more from the passes of handle_batch().
RF_FN void retire(Shared &s, u32 j, u32 place) {
    s.record[j] = place;
    s.bucket[j] |= ASIDE;
}

static constexpr u32 FOLD_TRIES = 4; // that fail, for one actor in one batch

// Handles the messages of an actor, and returns how many. One warp. Without A::PREDICTS it only folds, and the first lane alone has the record.
template <class A> RF_FN u32 run_together(const Params &p, Shared &s, u32 me, const HotActor &actor, const SetEntry &set) {
    const Members &members = actor.members;
    uint4 *const memory = reinterpret_cast<uint4 *>(record_address(p, actor.record));
    const u32 lane = lane_id();
    Forecast forecast;
    Tally tally = {};
    u32 done = 0, fold_tries = A::FOLDS ? FOLD_TRIES : 0;
#pragma unroll 1
    while (done < members.count && (A::PREDICTS || fold_tries != 0)) {
        Record<A> record;
        if (A::PREDICTS || lane == 0) record.load(memory);
        const RecordHeader header = A::PREDICTS ? record.header : *reinterpret_cast<const RecordHeader *>(memory);
        const u32 mine = members.nth(done + lane), strange = __ballot_sync(~0u, !is_plain_message(head_of(s, mine), header));
        u32 count = min(min(members.count - done, A::PREDICTS ? 32u : 1u), first_lane(strange));
        if (count == 0 || header.hlc & RECORD_FAILED) break;
        const bool dormant = is_dormant(header.hlc);
        if (dormant) A::init(record.state);
        record.header.hlc = header.hlc & HLC_MAX;

        Envelope m;
        u32 parts = 1;
        if constexpr (A::FOLDS)
            if (fold_tries != 0) parts = fold_if_worthwhile<A>(s, members, done, __shfl_sync(~0u, mine, 0), m, fold_tries);
        if (parts > 1) {
            count = 1;
        } else {
            if constexpr (A::PREDICTS) predict<A>(p, s, set, record, mine, count, forecast);
            load_for_handler(s, mine, m);
        }

        Record<A> found;
        if constexpr (A::PREDICTS) found = record;
        typename A::Context ctx(m, 0);
        bool ends = false;
        if (lane < count) {
            const bool asks = m.from_set == RINGFLEET_SET_CLIENT && flags_of(m) & RINGFLEET_FLAG_ASK;
            ends = handle_on<A>(p, s, set, record, m, ctx) != FAULT_NONE || ctx.stopped || (asks && !ctx.replied) || !sends_are_plain<A>(ctx);
        }
        u32 exact = count;
        if constexpr (A::PREDICTS) {
            const u32 wrong = mispredicted(found, record), first_wrong = first_lane(__ballot_sync(~0u, wrong != 0));
            exact = min(count, first_wrong);
            forecast.learn(exact < count ? __shfl_sync(~0u, wrong, exact) : 0);
        }
        u32 handled = min(exact, first_lane(__ballot_sync(~0u, ends)));
        __syncwarp(); // all have read the record and the messages
        if (TIMER_SENDS != 0) handled = set_timers_together<A>(p, s, me, ctx, handled, header.generation);
        if (handled == 0 && parts > 1) {
            fold_tries = 0;
            continue;
        }

        if (lane + 1 == handled) {
            record.store(memory);
            if (dormant) count_activation(p, s, set, m.to_key);
        }
        if (lane < handled && may_record(s, set, m.bits)) {
            u64 before = header.hlc & HLC_MAX;
            if constexpr (A::PREDICTS) before = found.header.hlc;
            if (A::FOLDS && parts > 1) stage_store(s, mine, m);
            record_invocation<A, false>(p, s, mine, ctx, before, 0, record.words + 1);
        }
        const u32 sends = lane < handled ? ctx.sends : 0;
        const u32 place = send_together<A>(p, s, me, ctx, sends, mine, actor.set_index, set, tally);
        if (lane < handled) retire(s, mine, place);
        tally.handled += handled;
        tally.sent += sends;
        if (A::FOLDS && parts > 1) {
            members.visit_own(done + 1, done + parts, [&](u32 j) { return retire(s, j, NONE), true; });
            if (lane == 0) ::count(s, RF_COUNTER(merged), parts - 1);
            fold_tries = FOLD_TRIES;
        }
        done += handled + parts - 1;
        __syncwarp(); // the next step reads the record
        if (handled < exact) break;
    }
    tally.sent = __reduce_add_sync(~0u, tally.sent);
    tally.to_rings = __reduce_add_sync(~0u, tally.to_rings);
    if (lane == 0) {
        atomicAdd(&s.handled, tally.handled);
        count_handled(s, set, tally.handled);
        atomicAdd(&s.sent, tally.sent);
        atomicAdd(&s.to_rings, tally.to_rings);
    }
    return done;
}

// Whether a bucket is for a warp. All its messages find the same.
//
// Threads handle all buckets at once, and warps take turns. So the more buckets were long in the last batch, the longer this one must be.
RF_FN bool is_hot(const Shared &s, u32 bucket) {
    const u32 last = s.bucket_head[bucket], many = max(MANY, s.hot / 2);
    u32 at = last;
#pragma unroll 1
    for (u32 n = 0; n < many && at != NONE16; n++) at = s.next[at];
    return RF_HOT && at != NONE16 && runs_together(set_of(s, head_of(s, last).to_set)->type_index);
}

// Puts what is left of a bucket into its order, for pass 1 of handle_batch(). One warp.
RF_FN void link_left(Shared &s, const Members &left) {
#pragma unroll 1
    for (u32 from = 0; from < left.count; from += 31) {
        const u32 n = from + lane_id(), j = left.nth(n), after = __shfl_down_sync(~0u, j, 1);
        if (n < left.count && lane_id() < 31) s.after[j] = n + 1 < left.count ? (u16)after : NONE16;
        if (n == 0) s.later[atomicAdd(&s.later_count, 1)] = (u16)j;
    }
}

static constexpr u32 ACTORS_OF_BUCKET = 3; // that a warp tries

// Handles a bucket actor by actor, beginning with that of message `j`. Nearly always it has no other. One warp.
RF_FN void run_bucket(const Params &p, Shared &s, u32 me, u32 j) {
    const u32 bucket = s.bucket[j] & BUCKET_MASK;
#pragma unroll 1
    for (u32 turn = 1;; turn++) {
        if (!(s.bucket[j] & ASIDE)) {
            if (times_handlers(s)) take_turn(p, s, me, j);
            const HotActor actor = {s.record[j], head_of(s, j).to_set, members_of(s, bucket, s.record[j])};
            const u32 done = dispatch_together(p, s, me, actor, resolved_set(s, actor.set_index));
            if (done == actor.members.count && !actor.members.has_others) return;
        }
        const Members left = members_of(s, bucket, NO_RECORD);
        if (left.count <= MANY || turn == ACTORS_OF_BUCKET) return link_left(s, left);
        j = left.nth(left.count * turn / ACTORS_OF_BUCKET);
    }
}

// Handles the hot buckets, a warp each; a message of each lies at the end of `later`. What is left of them comes to its beginning.
RF_FN void run_hot(const Params &p, Shared &s, u32 me, Team team) {
#pragma unroll 1
    for (u32 k = threadIdx.x >> 5; RF_HOT && k < s.hot_buckets; k += team.warps()) run_bucket(p, s, me, s.later[BATCH - 1 - k]);
}

// The threads, the first of the block, that have a hot bucket and leave the rest of pass 0 to the others.
RF_FN u32 busy_threads(const Shared &s) { return s.hot_buckets <= WARPS / 2 ? s.hot_buckets * 32 : 0; }
