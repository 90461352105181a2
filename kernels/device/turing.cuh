// Stand-ins for the instructions that came with sm_80, for Turing (sm_75). memory.cuh includes them there, and so does the emulator's.
#pragma once
#include "base.cuh"

// Every lane gets the merge of all lanes' values.
template <u32 LANES, class Merge> RF_FN u32 reduce_by_shuffles(u32 value, Merge merge) {
    static_assert(LANES == ~0u, "each lane reads a partner, so the whole warp must take part");
#pragma unroll
    for (u32 by = 16; by != 0; by /= 2) value = merge(value, __shfl_xor_sync(LANES, value, by));
    return value;
}
template <u32 LANES> RF_FN u32 add_by_shuffles(u32 value) {
    return reduce_by_shuffles<LANES>(value, [](u32 a, u32 b) { return a + b; });
}
template <u32 LANES> RF_FN u32 or_by_shuffles(u32 value) {
    return reduce_by_shuffles<LANES>(value, [](u32 a, u32 b) { return a | b; });
}
#define __reduce_add_sync(lanes, value) add_by_shuffles<lanes>(value)
#define __reduce_or_sync(lanes, value) or_by_shuffles<lanes>(value)

// The copy goes through registers, and is complete when it returns. Like `cp.async.cg`, the load bypasses L1, so it is never stale.
RF_FN void copy_async_16(void *shared, const void *global) { *static_cast<uint4 *>(shared) = __ldcg(static_cast<const uint4 *>(global)); }
RF_FN void copy_async_wait() {}
