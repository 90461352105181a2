// What device code needs of CUDA, on a CPU. A block is a thread of the operating system, and its threads are fibers (scheduler.cpp).
// So the kernel does what it does on a GPU, thousands of times slower.
#pragma once
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <ctime>
#include <type_traits>
#include <utility>

#include "block.h"

struct alignas(8) uint2 {
    unsigned x, y;
};
struct alignas(16) uint4 {
    unsigned x, y, z, w;
};
struct alignas(16) ulonglong2 {
    unsigned long long x, y;
};
inline uint2 make_uint2(unsigned x, unsigned y) { return {x, y}; }
inline uint4 make_uint4(unsigned x, unsigned y, unsigned z, unsigned w) { return {x, y, z, w}; }

#define __device__
#define __constant__
#define __global__
#define __launch_bounds__(...)
#define __grid_constant__

#define EMULATOR_API extern "C" __attribute__((visibility("default")))
// For functions with atomic built-ins, which a checked build would turn into calls of ThreadSanitizer.
#define EMULATOR_ATOMIC __attribute__((no_sanitize_thread)) inline

namespace emulator {

template <class F> struct Packed : Kernel {
    F call;
    explicit Packed(F call) : call(call) {}
    void run() const override { call(); }
};
template <class... A, size_t... I> Kernel *pack(void (*kernel)(A...), void **from, std::index_sequence<I...>) {
    const auto copy = [](auto *argument) {
        std::remove_pointer_t<decltype(argument)> value;
        std::memcpy(&value, (const void *)argument, sizeof value);
        return value;
    };
    return [=](auto... arguments) { return new Packed([=] { kernel(arguments...); }); }(copy((std::decay_t<A> *)from[I])...);
}
// The kernel with its arguments.
template <class... A> Kernel *pack(void (*kernel)(A...), void **from) {
    return pack(kernel, from, std::index_sequence_for<A...>());
}

template <class T> uint64_t bits_of(T value) {
    uint64_t bits = 0;
    std::memcpy(&bits, &value, sizeof(T));
    return bits;
}
template <class T> T shuffle(unsigned mask, T value, unsigned source) {
    const uint64_t bits = collective(Collective::SHUFFLE, mask, bits_of(value), source);
    std::memcpy(&value, &bits, sizeof(T));
    return value;
}
inline unsigned lane() { return block->thread.x % LANES; }

// For accesses that the alignment sanitizer does not see. All builds check these.
template <class T> T *aligned(T *at, size_t bytes) {
    if ((uintptr_t)at % bytes != 0) fail("misaligned address of an atomic or a vector");
    return at;
}

// Other threads may run before and after an atomic.
struct Atomic {
    template <class T> explicit Atomic(T *at) {
        aligned(at, sizeof(T));
        step();
    }
    ~Atomic() { step(); }
};

} // namespace emulator

#define threadIdx (emulator::block->thread)
#define blockIdx (emulator::block->at)
#define blockDim (emulator::block->threads)

inline void __syncthreads() { emulator::wait_at(0, blockDim.x); }
#define __activemask() emulator::active_mask(__COUNTER__)
inline void __syncwarp(unsigned mask = ~0u) { emulator::collective(emulator::Collective::SYNC, mask, 0); }
template <class T> T __shfl_sync(unsigned mask, T value, unsigned from) { return emulator::shuffle(mask, value, from % emulator::LANES); }
template <class T> T __shfl_up_sync(unsigned mask, T value, unsigned by) {
    const unsigned lane = emulator::lane();
    return emulator::shuffle(mask, value, lane >= by ? lane - by : lane);
}
template <class T> T __shfl_down_sync(unsigned mask, T value, unsigned by) {
    const unsigned lane = emulator::lane();
    return emulator::shuffle(mask, value, lane + by < emulator::LANES ? lane + by : lane);
}
template <class T> T __shfl_xor_sync(unsigned mask, T value, unsigned by) { return __shfl_sync(mask, value, emulator::lane() ^ by); }
template <class T> unsigned __match_any_sync(unsigned mask, T value) {
    return emulator::collective(emulator::Collective::MATCH, mask, emulator::bits_of(value));
}
inline unsigned __ballot_sync(unsigned mask, bool yes) { return emulator::collective(emulator::Collective::BALLOT, mask, yes); }
inline bool __any_sync(unsigned mask, bool yes) { return __ballot_sync(mask, yes) != 0; }
inline bool __all_sync(unsigned mask, bool yes) { return __ballot_sync(mask, yes) == mask; }
// Only code for a T4 is given its architecture. It lacks these two.
#ifndef __CUDA_ARCH__
inline unsigned __reduce_add_sync(unsigned mask, unsigned value) { return emulator::collective(emulator::Collective::ADD, mask, value); }
inline unsigned __reduce_or_sync(unsigned mask, unsigned value) { return emulator::collective(emulator::Collective::OR, mask, value); }
#endif

inline int __popc(unsigned a) { return __builtin_popcount(a); }
inline int __ffs(int a) { return __builtin_ffs(a); }
inline int __clz(int a) { return a == 0 ? 32 : __builtin_clz((unsigned)a); }
template <class A, class B> std::common_type_t<A, B> min(A a, B b) {
    const std::common_type_t<A, B> x = a, y = b;
    return x < y ? x : y;
}
template <class A, class B> std::common_type_t<A, B> max(A a, B b) {
    const std::common_type_t<A, B> x = a, y = b;
    return x > y ? x : y;
}

template <class T, class V> EMULATOR_ATOMIC T atomicAdd(T *at, V by) {
    const emulator::Atomic atomic(at);
    return __atomic_fetch_add(at, (T)by, __ATOMIC_RELAXED);
}
template <class T, class V> T atomicSub(T *at, V by) { return atomicAdd(at, (T)0 - (T)by); }
template <class T, class V> EMULATOR_ATOMIC T atomicOr(T *at, V with) {
    const emulator::Atomic atomic(at);
    return __atomic_fetch_or(at, (T)with, __ATOMIC_RELAXED);
}
template <class T, class V> EMULATOR_ATOMIC T atomicExch(T *at, V to) {
    const emulator::Atomic atomic(at);
    return __atomic_exchange_n(at, (T)to, __ATOMIC_RELAXED);
}
template <class T, class V, class W> EMULATOR_ATOMIC T atomicCAS(T *at, V wanted, W to) {
    const emulator::Atomic atomic(at);
    T found = (T)wanted;
    __atomic_compare_exchange_n(at, &found, (T)to, false, __ATOMIC_RELAXED, __ATOMIC_RELAXED);
    return found;
}
template <class T, class V> EMULATOR_ATOMIC T atomicMin(T *at, V with) {
    const emulator::Atomic atomic(at);
    T found = __atomic_load_n(at, __ATOMIC_RELAXED);
    while ((T)with < found && !__atomic_compare_exchange_n(at, &found, (T)with, false, __ATOMIC_RELAXED, __ATOMIC_RELAXED)) {}
    return found;
}
template <class T, class V> EMULATOR_ATOMIC T atomicMax(T *at, V with) {
    const emulator::Atomic atomic(at);
    T found = __atomic_load_n(at, __ATOMIC_RELAXED);
    while ((T)with > found && !__atomic_compare_exchange_n(at, &found, (T)with, false, __ATOMIC_RELAXED, __ATOMIC_RELAXED)) {}
    return found;
}

template <class T> T __ldcg(const T *at) {
    asm volatile("" ::: "memory");
    return *emulator::aligned(at, sizeof(T));
}
inline uint4 __ldcv(const uint4 *at) {
    emulator::poll();
    return __ldcg(at);
}
// One thread sleeps for its block: the first of the second warp, which is the one that pauses in the router.
inline void __nanosleep(unsigned ns) { emulator::pause(ns >= 200 && threadIdx.x == emulator::LANES); }
