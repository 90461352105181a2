// Shows the agent's watchdog that each block makes progress (C9, node/process/src/watchdog.rs).
//
// A block stores a mark in its own word of device memory, in every round and in loops that may run for seconds. The router takes the marks
// away and stamps the host's page for each that it found. A mark is a constant, so it needs no register or counter. Nothing is ordered by it.
#pragma once
#include "config.cuh"

static constexpr u32 MARK_ROUND = 1;     // the next mark follows within milliseconds
static constexpr u32 MARK_LONG_STEP = 2; // a handler with long loops, or a change of tables, has begun
static constexpr u32 MARK_ENDED = 3;     // the worker has obeyed the stop
static constexpr u64 PROGRESS_PERIOD_NS = 20000000;

RF_FN u32 *mark_of(const Params &p, u32 block) { return reinterpret_cast<u32 *>(p.marks + (u64)block * MARK_STRIDE); }

// Any thread.
RF_FN void mark_progress(const Params &p, u32 mark) { store_relaxed(mark_of(p, blockIdx.x), mark); }

// Before each invocation. A whole batch of another type's handlers is short, so those store nothing.
template <class A> RF_FN void mark_invocation(const Params &p) {
    if constexpr (A::MAY_RUN_LONG) mark_progress(p, MARK_LONG_STEP);
}

// Each lane of one warp of the router. A worker that has ended counts as making progress while the others are stopping, but not after the
// next launch. The stamp is described in node/device/src/shm/progress.rs.
RF_SLOW void relay_progress(const Params &p, u64 now_ns, bool is_stopping) {
    HostPage *host = reinterpret_cast<HostPage *>(p.host_page);
#pragma unroll 1
    for (u32 block = threadIdx.x & 31; block <= WORKERS; block += 32) {
        const u32 mark = load_relaxed(mark_of(p, block));
        if (mark == 0 || (mark == MARK_ENDED && !is_stopping)) continue;
        if (mark != MARK_ENDED) atomicCAS(mark_of(p, block), mark, 0u);
        store_system(block == WORKERS ? &host->router_progress : &host->worker_progress[block], (u32)(now_ns >> 20) << 1 | (mark == MARK_LONG_STEP));
    }
}
