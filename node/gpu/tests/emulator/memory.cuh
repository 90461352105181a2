// kernels/device/memory.cuh for emulated GPUs (gpu.h): loads and stores of a CPU are ordered more strictly than any of those has to be.
#pragma once
#include "base.cuh"

template <class T> EMULATOR_ATOMIC T emulated_load(const T *p) {
    emulator::poll();
    return __atomic_load_n(emulator::aligned(p, sizeof(T)), __ATOMIC_ACQUIRE);
}
template <class T> EMULATOR_ATOMIC void emulated_store(T *p, T v) {
    const emulator::Atomic atomic(p);
    __atomic_store_n(p, v, __ATOMIC_RELEASE);
}

RF_FN u32 load_relaxed(const u32 *p) { return emulated_load(p); }
RF_FN u64 load_relaxed(const u64 *p) { return emulated_load(p); }
RF_FN void store_relaxed(u32 *p, u32 v) { emulated_store(p, v); }
RF_FN void store_relaxed(u64 *p, u64 v) { emulated_store(p, v); }
RF_FN u32 load_system(const u32 *p) { return emulated_load(p); }
RF_FN u64 load_system(const u64 *p) { return emulated_load(p); }
RF_FN void store_system(u32 *p, u32 v) { emulated_store(p, v); }
RF_FN void store_system(u64 *p, u64 v) { emulated_store(p, v); }
RF_FN u32 load_acquire(const u32 *p) { return emulated_load(p); }
RF_FN u32 load_acquire_system(const u32 *p) { return emulated_load(p); }
EMULATOR_ATOMIC void fence_gpu() {
    emulator::block->idle = 0;
    __atomic_thread_fence(__ATOMIC_SEQ_CST);
}
RF_FN void fence_system() { fence_gpu(); }
template <class T> EMULATOR_ATOMIC T load_block(const T *p) {
    const T value = __atomic_load_n(emulator::aligned(p, sizeof(T)), __ATOMIC_RELAXED);
    emulator::poll();
    return value;
}
RF_FN void fence_block() { emulator::step(); }
#define RF_CLUSTER_DIMS
#if RF_CLUSTER > 1
// Of each block: its shared memory, while it may be touched. Of each cluster's first block: how many blocks have come to its barriers.
static unsigned char *emulated_shared[RINGFLEET_WORKERS_MAX + RF_CLUSTER];
static unsigned emulated_arrivals[RINGFLEET_WORKERS_MAX + RF_CLUSTER];

template <class T> EMULATOR_ATOMIC T *in_block(T *shared, u32 block) {
    if (block / RF_CLUSTER != blockIdx.x / RF_CLUSTER) emulator::fail("that block is not in this cluster");
    unsigned char *memory = __atomic_load_n(emulated_shared + block, __ATOMIC_ACQUIRE);
    if (memory == nullptr) emulator::fail("that block has not begun, or has ended");
    return (T *)(memory + ((const unsigned char *)shared - emulator::block->memory));
}
RF_FN void fence_cluster() { fence_gpu(); }
// The kernel has two of these: one after which its blocks touch each other's memory, and one after which they end.
EMULATOR_ATOMIC void sync_cluster() {
    emulator::wait_at(emulator::BARRIERS - 1, blockDim.x);
    if (threadIdx.x == 0) {
        const bool begins = emulated_shared[blockIdx.x] == nullptr;
        if (begins) emulated_store(emulated_shared + blockIdx.x, emulator::block->memory);
        unsigned *arrivals = emulated_arrivals + blockIdx.x / RF_CLUSTER * RF_CLUSTER;
        const unsigned all = (__atomic_fetch_add(arrivals, 1, __ATOMIC_ACQ_REL) / RF_CLUSTER + 1) * RF_CLUSTER;
        for (; __atomic_load_n(arrivals, __ATOMIC_ACQUIRE) < all; emulator::sleep_us(100)) emulator::obey_faults();
        if (!begins) emulated_store<unsigned char *>(emulated_shared + blockIdx.x, nullptr);
    }
    emulator::wait_at(emulator::BARRIERS - 1, blockDim.x);
}
RF_FN uint4 load_cluster_16(const void *p) { return __ldcv((const uint4 *)p); }
RF_FN void store_cluster_16(void *p, uint4 v) {
    emulated_store((u64 *)emulator::aligned(p, 16), (u64)v.y << 32 | v.x);
    emulated_store((u64 *)p + 1, (u64)v.w << 32 | v.z);
}
#endif
RF_FN u32 load_peer(const u32 *p) { return emulated_load(p); }
RF_FN u32 load_peer_acquire(const u32 *p) { return emulated_load(p); }
RF_FN void store_peer(u32 *p, u32 v) { emulated_store(p, v); }
RF_FN void fence_peer() { fence_gpu(); }
// Of a worker that waits at its bell. It leaves the processor to those with work, compilers among them.
RF_FN uint4 load_peer_16(const void *p) {
#if RF_WORKERS > 32
    const timespec pause = {0, 80000000};
#else
    const timespec pause = {0, 500000};
#endif
    if (threadIdx.x == 0 && ++emulator::block->idle > 8) nanosleep(&pause, nullptr);
    return __ldcv((const uint4 *)p);
}
RF_FN void store_system_16(void *p, uint4 v) {
    u64 both[2];
    std::memcpy(both, &v, sizeof(both));
    for (u32 at = 0; at < 2; at++) emulated_store((u64 *)emulator::aligned(p, 16) + at, both[at]);
}
RF_FN void *kept_address(void *shared) { return shared; }
#ifdef __CUDA_ARCH__
#include "turing.cuh"
#else
RF_FN void copy_async_16(void *shared, const void *global) { *(uint4 *)emulator::aligned(shared, 16) = __ldcg((const uint4 *)global); }
RF_FN void copy_async_wait() {}
#endif
RF_FN void prefetch_l2(const void *) {}
RF_FN ulonglong2 load_keys(const void *p) {
    emulator::step();
    return __ldcg((const ulonglong2 *)p);
}
RF_FN u64 timer_ns() {
    timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (u64)now.tv_sec * 1000000000 + (u64)now.tv_nsec;
}
RF_FN void pause_ns(u32 ns) { __nanosleep(ns); }
RF_FN u64 pack64(u32 low, u32 high) { return (u64)high << 32 | low; }
