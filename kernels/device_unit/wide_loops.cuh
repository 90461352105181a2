// Parallel loops: how an owner hands one out, and how a warp runs a piece of it (C2). specs/Steal.tla models this.
//
//   owner   writes the slot -> fence -> sets the ticket ............................ sees `done` complete -> fence -> goes on
//   warp                       adds 1 to the ticket -> fence -> reads the slot -> runs the piece -> fence -> adds 1 to `done`
//
// A piece is a run of chunks. A ticket holds the number of pieces beside the next one, so the one atomic add says whether it has claimed a
// piece of whichever loop is open at that moment. A warp reads the slot only after such a claim, and never after it has added to `done`.
//
// The protocol is the same for the warps of the owner's block, of its cluster and of the grid. What differs is where slot and ticket lie, and
// the scope of the fences. Those beyond the block also empty L1, which is not coherent between multiprocessors.
//
// No warp waits while it holds a piece, and the block's own warps claim whatever is left. So an owner waits only for running code.
#pragma once
#include "wide_limit.cuh"

#if RF_WIDE
// The time that one warp would take for a loop, from which it is worth the fences and the latency of other blocks.
static constexpr float CLUSTER_LOOP_NS = 60000, GRID_LOOP_NS = 200000;
static constexpr float STOLEN_PIECE_NS = 5000; // at least
static constexpr u32 OWNER_WARPS = WARPS < 10 ? 1 : WARPS / 5, HELPER_WARPS = WARPS - OWNER_WARPS;
static constexpr u32 POLL_PAUSE_NS = 32;
static constexpr u32 BUILT_IN = 0xffff; // in place of a type

// What an owner knows beside its invocation. `Wide::seat` leads here.
struct Seat {
    const Params &p;
    Shared &s;
    u32 me, index;
    unsigned char *near_scratch; // in shared memory, or null
    u32 type_index;
    bool is_wide_as_block, may_offer;

    RF_FN SeatMemory &memory() const { return wide_memory(p).workers[me].seats[index]; }
};

RF_FN void fence_within(u32 reach) {
    if (reach == REACH_BLOCK) fence_block();
#if RF_CLUSTER > 1
    else if (reach == REACH_CLUSTER) fence_cluster();
#endif
    else fence_gpu();
}

// Who runs a loop that would take one warp so long. Whether others are idle is only a hint.
RF_FN u32 choose_reach(const Seat &seat, float loop_ns) {
    const Params &p = seat.p;
    const bool for_grid = p.steal_reach == REACH_GRID && loop_ns >= GRID_LOOP_NS;
    const bool for_cluster = CLUSTER > 1 && p.steal_reach >= REACH_CLUSTER && loop_ns >= CLUSTER_LOOP_NS;
    if (!for_grid && !for_cluster) return REACH_BLOCK;
    u32 reach = REACH_BLOCK;
#if RF_CLUSTER > 1
    for (u32 k = 1; k < CLUSTER && for_cluster; k++) {
        const u32 other = sibling(seat.me, k);
        if (other < WORKERS && load_block(in_block(&seat.s.wide.owners, other)) == 0) reach = REACH_CLUSTER;
    }
#endif
    if (for_grid && 4 * load_relaxed(&wide_memory(p).busy) <= 3 * WORKERS) reach = REACH_GRID;
    atomicAdd(&seat.s.wide.long_loops, 1);
    if (reach == REACH_BLOCK) atomicAdd(&seat.s.wide.long_loops_kept, 1);
    return seat.may_offer ? reach : REACH_BLOCK;
}

RF_FN float &cost_of_loop(Shared &s, u32 type_index, u32 id) { return s.wide.iteration_ns[(type_index * 11 + id) % LOOP_COSTS]; }

// Fills the slot of a loop of at least one iteration, but for its environment.
RF_SLOW LoopSlot *prepare_loop(const Seat &seat, u32 type_index, u32 id, u32 count) {
    Shared &s = seat.s;
    const u32 length = chunk_length(count), chunks = (count + length - 1) / length;
    const float loop_ns = *static_cast<volatile float *>(&cost_of_loop(s, type_index, id)) * (float)count;
    const u32 reach = choose_reach(seat, loop_ns);
    // A loop of warp width goes to one warp while there are as many owners as warps, and is shared as they become fewer.
    u32 wanted = seat.is_wide_as_block ? HELPER_WARPS : max(HELPER_WARPS / load_block(&s.wide.owners), 1u);
    if (reach != REACH_BLOCK) wanted = loop_ns >= STOLEN_PIECE_NS * WIDE_CHUNKS ? WIDE_CHUNKS : (u32)(loop_ns / STOLEN_PIECE_NS);
    const u32 piece_chunks = (chunks + wanted - 1) / wanted;
    LoopSlot &loop = (reach == REACH_GRID ? wide_memory(seat.p).workers[seat.me].table : s.wide.table).loops[seat.index];
    loop.done = 0;
    loop.first_faulty = NONE;
    loop.count = count;
    loop.piece_length = piece_chunks * length;
    loop.pieces = (chunks + piece_chunks - 1) / piece_chunks;
    loop.type_index = (u16)type_index;
    loop.id = (u16)id;
    loop.reach = reach;
    return &loop;
}

// Opens the loop, and waits for its end. Returns its fault and site.
RF_SLOW uint2 run_loop(const Seat &seat, LoopSlot &loop, bool has_sums) {
    Shared &s = seat.s;
    WideMemory &memory = wide_memory(seat.p);
    const u32 reach = loop.reach, pieces = loop.pieces;
    u32 *tickets = reach == REACH_BLOCK ? s.wide.tickets : reach == REACH_CLUSTER ? s.wide.table.tickets : memory.workers[seat.me].table.tickets;
    mark_progress(seat.p, MARK_LONG_STEP);
    // Release: of the slot, and of all that this invocation and its earlier loops have written.
    fence_within(reach);
    atomicExch(tickets + seat.index, pieces << 16);
    if (reach == REACH_CLUSTER) atomicExch(&s.wide.offers_cluster, 1);
    if (reach == REACH_GRID && atomicExch(&s.wide.offers_grid, 1) == 0) {
        atomicOr(&memory.offering[seat.me / 32], 1u << seat.me % 32);
        atomicAdd(&memory.offers, 1);
    }
    while (load_block(&loop.done) != pieces + has_sums) pause_ns(POLL_PAUSE_NS);
    // Acquire: pairs with the fence of each piece.
    fence_within(reach);
    *static_cast<volatile float *>(&cost_of_loop(s, loop.type_index, loop.id)) = (float)loop.took_ns / (float)min(loop.piece_length, loop.count);
    return loop.first_faulty == NONE ? make_uint2(FAULT_NONE, 0) : seat.memory().faults[loop.first_faulty];
}

template <class Loop> RF_FN u32 par_of_type(const Seat &seat, u32 type_index, const typename Loop::Env &env, u32 count, typename Loop::Sums &sums, u32 &site) {
    typedef typename Loop::Env Env;
    typedef typename Loop::Sums Sums;
    static_assert(sizeof(Env) <= WIDE_ENV_BYTES && sizeof(Sums) <= WIDE_SUMS_BYTES, "a loop fits its slot");
    constexpr bool SUMS = !__is_empty(Sums);
    if (count == 0) {
        if constexpr (SUMS) Loop::clear(sums);
        return FAULT_NONE;
    }
    LoopSlot &loop = *prepare_loop(seat, type_index, Loop::ID, count);
    memcpy(__builtin_assume_aligned(loop.env, 16), &env, sizeof(Env));
    const uint2 fault = run_loop(seat, loop, SUMS);
    if (fault.x != FAULT_NONE) site = fault.y;
    else if constexpr (SUMS) sums = *reinterpret_cast<const Sums *>(loop.env);
    return fault.x;
}

template <class Loop> RF_FN u32 rf_par(Wide &wide, const typename Loop::Env &env, u32 count, typename Loop::Sums &sums, u32 &site) {
    const Seat &seat = *static_cast<const Seat *>(wide.seat);
    return par_of_type<Loop>(seat, seat.type_index, env, count, sums, site);
}

// What a warp has claimed.
struct Piece {
    LoopSlot *loop;
    SeatMemory *memory;
    u32 index;
};

// Joins the accumulators of the first `lanes` lanes into that of lane 0.
template <class Loop> RF_FN void join_lanes(typename Loop::Sums &sums, u32 lanes) {
    constexpr u32 WORDS = (sizeof(sums) + 3) / 4;
#pragma unroll 1
    for (u32 half = 16; half != 0; half /= 2) {
        u32 words[WORDS] = {};
        memcpy(words, &sums, sizeof(sums));
#pragma unroll
        for (u32 w = 0; w < WORDS; w++) words[w] = __shfl_down_sync(~0u, words[w], half);
        typename Loop::Sums high;
        memcpy(&high, words, sizeof(high));
        if ((threadIdx.x & 31) + half < lanes) Loop::join(sums, high);
    }
}

// Joins the results of all chunks into lane 0's `sums`.
template <class Loop> RF_FN void join_chunks(const typename Loop::Sums *results, u32 chunks, typename Loop::Sums &sums) {
    static_assert(WIDE_CHUNKS == 128, "four results for each lane");
    const u32 lane = threadIdx.x & 31;
    Loop::clear(sums);
    if (lane < chunks) sums = results[lane];
    if (lane + 64 < chunks) Loop::join(sums, results[lane + 64]);
    if (lane + 32 < chunks) {
        typename Loop::Sums high = results[lane + 32];
        if (lane + 96 < chunks) Loop::join(high, results[lane + 96]);
        Loop::join(sums, high);
    }
    join_lanes<Loop>(sums, min(chunks, 32u));
}

// Keeps the fault of the lowest iteration among the lanes. `i` is ~0 in a lane without one.
RF_SLOW void note_fault(Piece piece, u32 i, u32 fault, u32 site) {
    u32 lowest = i;
    for (u32 step = 16; step != 0; step /= 2) lowest = min(lowest, __shfl_xor_sync(~0u, lowest, step));
    if (i != lowest) return;
    piece.memory->faults[piece.index] = make_uint2(fault, site);
    atomicMin(&piece.loop->first_faulty, piece.index);
}

// Adds 1 to `done`, behind all that the warp has written. Returns what was there before.
RF_FN u32 report_done(LoopSlot &loop, u32 reach) {
    __syncwarp();
    u32 before = 0;
    if ((threadIdx.x & 31) == 0) {
        fence_within(reach);
        before = atomicAdd(&loop.done, 1);
    }
    return __shfl_sync(~0u, before, 0);
}

// One warp.
template <class Loop> RF_SLOW void run_piece(Piece piece) {
    typedef typename Loop::Sums Sums;
    constexpr bool SUMS = !__is_empty(Sums);
    LoopSlot &loop = *piece.loop;
    const u32 lane = threadIdx.x & 31, count = loop.count, pieces = loop.pieces, reach = loop.reach;
    const u32 first = piece.index * loop.piece_length, end = first + min(loop.piece_length, count - first);
    // Without a reduction the borders between chunks do not matter.
    const u32 step = SUMS ? chunk_length(count) : end - first;
    const typename Loop::Env env = *reinterpret_cast<const typename Loop::Env *>(loop.env);
    Sums *results = reinterpret_cast<Sums *>(piece.memory->results);
    const u32 began_ns = first == 0 ? (u32)timer_ns() : 0;
    Sums sums;
#pragma unroll 1
    for (u32 from = first; from < end; from += step) {
        if constexpr (SUMS) Loop::clear(sums);
        u32 i = from + lane, site = 0;
        const u32 fault = Loop::stride(env, i, min(end, from + step), sums, site);
        if (__any_sync(~0u, fault != FAULT_NONE)) {
            note_fault(piece, fault != FAULT_NONE ? i : NONE, fault, site);
            break;
        }
        if constexpr (SUMS) {
            join_lanes<Loop>(sums, 32);
            if (lane == 0) results[from / step] = sums;
        }
    }
    if (first == 0 && lane == 0) loop.took_ns = (u32)timer_ns() - began_ns;
    const bool is_last = report_done(loop, reach) + 1 == pieces;
    if constexpr (SUMS) {
        if (!is_last) return;
        // Acquire: of the other pieces' results.
        if (lane == 0) fence_within(reach);
        __syncwarp();
        if (loop.first_faulty == NONE) {
            join_chunks<Loop>(results, (count + step - 1) / step, sums);
            if (lane == 0) *reinterpret_cast<Sums *>(loop.env) = sums;
        }
        report_done(loop, reach);
    }
}

template <class... Each> RF_FN void run_piece_among(LoopList<Each...>, u32 id, Piece piece) {
    ((id == Each::ID ? run_piece<Each>(piece) : (void)0), ...);
}

// Copies words, or zeroes them if there is no source.
template <class Word, u32 NUMBER> struct FillLoop {
    static constexpr u32 ID = NUMBER;
    struct Env {
        Word *to;
        const Word *from;
    };
    typedef NoSums Sums;

    RF_FN static u32 stride(const Env &env, u32 &i, u32 end, Sums &, u32 &) {
        // Four loads are under way before the first store.
#pragma unroll 1
        for (; i < end; i += 4 * 32) {
            Word words[4] = {};
#pragma unroll
            for (u32 k = 0; k < 4; k++)
                if (env.from != nullptr && i + k * 32 < end) words[k] = env.from[i + k * 32];
#pragma unroll
            for (u32 k = 0; k < 4; k++)
                if (i + k * 32 < end) env.to[i + k * 32] = words[k];
        }
        return FAULT_NONE;
    }
};
typedef FillLoop<uint4, 0> Fill16;
typedef FillLoop<u32, 1> Fill4;
typedef FillLoop<unsigned char, 2> Fill1;

template <class Loop, class Word> RF_FN void fill_words(const Seat &seat, Word *to, const void *source, u32 bytes) {
    // So few are done before a warp would have begun.
    constexpr u32 OWN_WORDS = 8;
    const Word *from = static_cast<const Word *>(source);
    const u32 words = bytes / sizeof(Word);
    NoSums none;
    u32 site;
    if (words > OWN_WORDS) par_of_type<Loop>(seat, BUILT_IN, {to, from}, words, none, site);
    else
#pragma unroll 1
        for (u32 at = 0; at < words; at++) to[at] = from != nullptr ? from[at] : Word{};
}

RF_SLOW void fill_bytes(const Seat &seat, void *to, const void *from, u32 bytes) {
    const u32 low_bits = (u32)reinterpret_cast<u64>(to) | (u32)reinterpret_cast<u64>(from) | bytes;
    if (low_bits % 16 == 0) fill_words<Fill16>(seat, static_cast<uint4 *>(to), from, bytes);
    else if (low_bits % 4 == 0) fill_words<Fill4>(seat, static_cast<u32 *>(to), from, bytes);
    else fill_words<Fill1>(seat, static_cast<unsigned char *>(to), from, bytes);
}

RF_FN void rf_wide_copy(Wide &wide, void *to, const void *from, u32 bytes) { fill_bytes(*static_cast<const Seat *>(wide.seat), to, from, bytes); }
RF_FN void rf_wide_zero(Wide &wide, void *to, u32 bytes) { fill_bytes(*static_cast<const Seat *>(wide.seat), to, nullptr, bytes); }

// Generated from the list of types (kernels/src/source.rs): run_piece_among() the loops of a type.
RF_FN void dispatch_piece(u32 type_index, u32 id, Piece piece);
// The same for the kernel's own loops (wide_bulk.cuh).
RF_FN void run_built_in_piece(u32 id, Piece piece);

RF_FN bool is_open(u32 ticket) { return (ticket & 0xffff) < ticket >> 16; }

// The first set bit from place `turn` on, round the word.
RF_FN u32 next_bit(u32 bits, u32 turn) {
    const u32 above = bits & ~0u << turn % 32;
    return __ffs(above != 0 ? above : bits) - 1;
}

// Tries to claim a piece of a loop of `worker` and runs it. Returns its chunks, or 0 if others were faster. One warp.
//
// `distance` is the scope that this warp shares with the owner. A warp adds to a ticket only after it has seen it open, so the number of the
// next piece exceeds the last by at most the number of warps.
RF_SLOW u32 claim_piece(const Params &p, u32 *ticket, LoopSlot *loop, u32 worker, u32 seat, u32 distance) {
    static_assert(WIDE_CHUNKS + RINGFLEET_WORKERS_MAX * WARPS <= 0xffff, "the lower half of a ticket does not overflow");
    u32 claimed = 0;
    if ((threadIdx.x & 31) == 0) {
        claimed = atomicAdd(ticket, 1);
        // Acquire: pairs with the owner's fence.
        if (is_open(claimed)) fence_within(distance);
    }
    __syncwarp();
    claimed = __shfl_sync(~0u, claimed, 0);
    if (!is_open(claimed)) return 0;
    mark_progress(p, MARK_LONG_STEP);
    const Piece piece = {loop, &wide_memory(p).workers[worker].seats[seat], claimed & 0xffff};
    const u32 length = chunk_length(loop->count);
    const u32 chunks = (min(loop->piece_length, loop->count - piece.index * loop->piece_length) + length - 1) / length;
    if (loop->type_index == BUILT_IN) run_built_in_piece(loop->id, piece);
    else dispatch_piece(loop->type_index, loop->id, piece);
    return chunks;
}

// The same for any open loop of a table. `turn` spreads the warps over the loops.
RF_FN u32 claim_from(const Params &p, u32 *tickets, LoopTable &table, u32 worker, u32 distance, u32 turn) {
    const u32 open = __ballot_sync(~0u, is_open(load_block(tickets + (threadIdx.x & 31))));
    if (open == 0) return 0;
    const u32 seat = next_bit(open, turn);
    return claim_piece(p, tickets + seat, table.loops + seat, worker, seat, distance);
}
#else
struct Seat;
#endif
