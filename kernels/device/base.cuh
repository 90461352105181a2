// Integer types and macros for all device code. Compiles as CUDA C++ (NVRTC, nvcc), and as C++17 for the host tests.
#pragma once
#include "ringfleet_abi.h"

typedef uint16_t u16;
typedef uint32_t u32;
typedef uint64_t u64;
typedef ringfleet_envelope Envelope;
typedef ringfleet_worker_counters WorkerCounters;

// 1 in the objects of a linked kernel.
#ifndef RF_LINKED
#define RF_LINKED 0
#endif
#if RF_LINKED
#include "linked_api.cuh"
#endif

#if defined(__CUDACC__)
#define RF_FN __device__ __forceinline__
#if RF_LINKED
#define RF_SLOW static __device__ __noinline__
#else
#define RF_SLOW __device__ __noinline__
#endif
// The upper half of a product.
RF_FN u64 mul_high(u64 a, u64 b) { return __umul64hi(a, b); }
RF_FN u32 mul_high32(u32 a, u32 b) { return __umulhi(a, b); }
#else
#define RF_FN inline
#define RF_SLOW inline
RF_FN u64 mul_high(u64 a, u64 b) { return (u64)((unsigned __int128)a * b >> 64); }
RF_FN u32 mul_high32(u32 a, u32 b) { return (u32)((u64)a * b >> 32); }
#endif

// Blocks of a thread-block cluster. 1: the kernel has no clusters.
#ifndef RF_CLUSTER
#define RF_CLUSTER 1
#endif

static_assert(sizeof(Envelope) == 64, "an envelope is a ring slot");

RF_FN u32 flags_of(const Envelope &e) { return e.bits >> RINGFLEET_FLAGS_SHIFT; }
RF_FN u32 len_of(const Envelope &e) { return e.bits & RINGFLEET_LEN_MASK; }

// Messages of several slots: kernels/abi/src/slots.rs.
RF_FN u32 following_slots(u32 bits) { return bits >> RINGFLEET_SLOTS_SHIFT & RINGFLEET_SLOTS_MASK; }
RF_FN bool is_continuation(u32 bits) { return (bits & RINGFLEET_LEN_MASK) == RINGFLEET_LEN_CONTINUATION; }
RF_FN bool is_bulk(u32 bits) { return (bits & RINGFLEET_LEN_MASK) == RINGFLEET_LEN_BULK; }
// The size of the message that begins with this slot.
RF_FN u32 bytes_of(const Envelope &e) {
    u32 bytes = following_slots(e.bits) * RINGFLEET_PAYLOAD_BYTES_MAX + len_of(e);
    if (is_bulk(e.bits)) bytes = e.payload[0] | e.payload[1] << 8 | e.payload[2] << 16 | (u32)e.payload[3] << 24;
    return bytes;
}
RF_FN bool is_broadcast(u32 bits) { return (bits >> RINGFLEET_FLAGS_SHIFT & ~RINGFLEET_FLAG_TRACE) == RINGFLEET_FLAG_BROADCAST; }
