// The persistent kernel: workers, and one router block.
#pragma once
#include "router.cuh"
#include "worker.cuh"
#include "rf_types.cuh"

// What the host writes before each launch (`PARAMS_SYMBOL`). As a parameter of the kernel, functions that are called would read it through
// memory, past a cache that each fence empties: some 400 clock ticks each time.
extern "C" __constant__ Params ringfleet_params = {};

// A block may touch another's shared memory only between the two barriers of its cluster. The last cluster may have blocks without a role.
extern "C" RF_CLUSTER_DIMS __global__ void __launch_bounds__(THREADS, 1) ringfleet_device() {
    extern __shared__ __align__(128) unsigned char block_memory[];
    const Params &p = ringfleet_params;
#if RF_WIDE
    if (blockIdx.x < WORKERS && threadIdx.x == 0) start_wide(*reinterpret_cast<Shared *>(block_memory));
#endif
#if RF_CLUSTER > 1
    if (blockIdx.x < WORKERS && threadIdx.x < BELL_CHUNKS) reinterpret_cast<Shared *>(block_memory)->near_bell[threadIdx.x] = make_uint4(0, NONE, 0, 0);
    sync_cluster();
#endif
    // The host refuses a kernel that was built from another contract before it sends anything.
    if (blockIdx.x == WORKERS) {
        run_router(p, *reinterpret_cast<RouterShared *>(block_memory));
    } else if (CLUSTER == 1 || blockIdx.x < WORKERS) {
        run_worker(p, *reinterpret_cast<Shared *>(kept_address(block_memory)), blockIdx.x);
    }
#if RF_CLUSTER > 1
    sync_cluster();
#endif
}

#if RF_WIDE
extern "C" __device__ u64 ringfleet_wide_bytes = sizeof(WideMemory);
#endif
#if RF_CLUSTER > 1
extern "C" __device__ u32 ringfleet_cluster_blocks = CLUSTER;
#endif
extern "C" __device__ u64 ringfleet_layout_hash = RINGFLEET_LAYOUT_HASH;
extern "C" __device__ u32 ringfleet_shared_bytes = sizeof(Shared) > sizeof(RouterShared) ? sizeof(Shared) : sizeof(RouterShared);
