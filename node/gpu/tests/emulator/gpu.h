// What device code needs of CUDA, on a CPU. A block is a thread of the operating system; its threads are fibers of that, which take turns only
// where they wait for each other or look at memory that others write. So the kernel does what it does on a GPU, thousands of times slower.
#pragma once
#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <ctime>
#include <functional>
#include <sched.h>
#include <sys/mman.h>
#include <tuple>
#include <type_traits>
#include <utility>
#include <vector>

#include "launch.h"

struct uint2 {
    unsigned x, y;
};
struct uint3 {
    unsigned x, y, z;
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

namespace emulator {

constexpr size_t SHARED_BYTES = 227 << 10, STACK_BYTES = 256 << 10;
constexpr unsigned LANES = 32, GROUPS = 2 * LANES, BARRIERS = 16;

struct Fiber {
    void *stack;
    uint3 at;
    unsigned lane, warp;
};

// Lanes of a warp that wait for each other: those of a mask. Some may be in a smaller group first.
struct Group {
    unsigned mask, arrived, leaving;
    uint64_t values[LANES];
};

struct Block {
    std::vector<Fiber> fibers;
    std::vector<Fiber *> ready; // a ring
    size_t head = 0, count = 0;
    Fiber *now = nullptr;
    void *outside = nullptr;
    unsigned alive = 0, polls = 0;
    unsigned idle = 0; // looks at its bell since its last fence
    uint3 at, grid, threads;
    std::vector<Fiber *> barriers[BARRIERS];
    std::vector<Group> groups; // GROUPS for each warp
    const std::function<void()> *kernel = nullptr;
    Launch *launch = nullptr;
    unsigned char *memory = nullptr; // shared by its threads

    void push(Fiber *fiber) { ready[(head + count++) % ready.size()] = fiber; }
    Fiber *pop() {
        Fiber *fiber = ready[head];
        head = (head + 1) % ready.size();
        count--;
        return fiber;
    }
};

inline __attribute__((tls_model("initial-exec"))) thread_local Block *block = nullptr;

[[noreturn]] inline void fail(const char *what) {
    std::fprintf(stderr, "emulated GPU: block %u, thread %u: %s\n", block->at.x, block->now->at.x, what);
    std::abort();
}

// Keeps the registers that a call has to keep, and goes on with another stack.
extern "C" __attribute__((visibility("hidden"))) void emulator_switch(void **from, void *to);
asm(".text\n"
    ".hidden emulator_switch\n"
    ".globl emulator_switch\n"
    ".type emulator_switch,@function\n"
    "emulator_switch:\n"
    "pushq %rbp\npushq %rbx\npushq %r12\npushq %r13\npushq %r14\npushq %r15\n"
    "movq %rsp,(%rdi)\nmovq %rsi,%rsp\n"
    "popq %r15\npopq %r14\npopq %r13\npopq %r12\npopq %rbx\npopq %rbp\n"
    "ret\n");

// Goes on with the next fiber. The one of now is in some list, or has ended.
inline void leave() {
    Block &b = *block;
    Fiber *before = b.now;
    if (b.count == 0) {
        if (b.alive != 0) fail("all threads wait for each other");
        emulator_switch(&before->stack, b.outside);
    }
    b.now = b.pop();
    if (b.now != before) emulator_switch(&before->stack, b.now->stack);
}

inline void yield() {
    block->push(block->now);
    leave();
}

inline void sleep_us(long us) {
    const timespec pause = {0, us * 1000};
    nanosleep(&pause, nullptr);
}

// Stands still while the block is to hang, and ends it if the kernel is to fault.
inline void obey_faults() {
    const Launch &launch = *block->launch;
    while (block->at.x < HUNG_BLOCKS_MAX && launch.is_hung[block->at.x] && !launch.is_killed) sleep_us(2000);
    if (launch.is_killed) emulator_switch(&block->now->stack, block->outside);
}

inline void delay_handler(unsigned kind) {
    if (!block->launch->slows_handlers) return;
    const auto now_ms = [] {
        timespec now;
        clock_gettime(CLOCK_MONOTONIC, &now);
        return now.tv_sec * 1000 + now.tv_nsec / 1000000;
    };
    const long end = now_ms() + block->launch->handler_delay_ms(block->launch, kind);
    for (; now_ms() < end && block->launch->slows_handlers; yield()) {
        obey_faults();
        sleep_us(200);
    }
}

inline bool corrupts(unsigned kind, bool is_reply) {
    return block->launch->corrupts_messages && block->launch->corrupts(block->launch, kind, is_reply);
}

// Whoever looks at memory again and again lets the others go on.
inline void polled() {
    obey_faults();
    if (++block->polls % 16 == 0) yield();
    if (block->polls % 4096 == 0) sched_yield();
}

// Waits until so many threads are at this barrier.
inline void wait_at(unsigned barrier, unsigned threads) {
    Block &b = *block;
    std::vector<Fiber *> &waiting = b.barriers[barrier];
    if (waiting.size() + 1 != threads) {
        waiting.push_back(b.now);
        leave();
        return;
    }
    for (Fiber *fiber : waiting) b.push(fiber);
    waiting.clear();
}

// Waits for the lanes of the mask; each gives a value and sees those of all.
struct Met {
    uint64_t values[LANES];
    unsigned lane;

    Met(unsigned mask, uint64_t value) : lane(block->now->lane) {
        const unsigned bit = 1u << lane;
        if (!(mask & bit)) fail("a lane is not in its own mask");
        Group &group = enter(mask);
        group.values[lane] = value;
        group.arrived |= bit;
        if (group.arrived == mask) group.leaving = mask;
        while (group.leaving == 0) yield();
        std::memcpy(values, group.values, sizeof(values));
        group.leaving &= ~bit;
        if (group.leaving == 0) group.mask = group.arrived = 0;
    }

  private:
    static Group &enter(unsigned mask) {
        Group *groups = &block->groups[block->now->warp * GROUPS];
        while (true) {
            Group *free = nullptr, *same = nullptr;
            for (unsigned k = 0; k < GROUPS; k++) {
                Group &group = groups[k];
                if (group.mask == 0) free = &group;
                else if (group.mask == mask) same = &group;
            }
            if (same != nullptr && same->leaving == 0) return *same;
            if (same == nullptr && free != nullptr) {
                free->mask = mask;
                return *free;
            }
            yield(); // some have not left it
        }
    }
};

inline void begin() {
    (*block->kernel)();
    block->alive--;
    leave();
}

inline void run_block(const std::function<void()> &kernel, Launch *launch, uint3 at, uint3 grid, uint3 threads) {
    const unsigned size = threads.x;
    Block b;
    b.fibers.resize(size);
    b.ready.resize(size + 1);
    b.groups.resize((size + LANES - 1) / LANES * GROUPS);
    b.alive = size;
    b.at = at, b.grid = grid, b.threads = threads;
    b.kernel = &kernel;
    b.launch = launch;
    b.memory = (unsigned char *)std::aligned_alloc(128, SHARED_BYTES);
    std::memset(b.memory, 0xa5, SHARED_BYTES); // nobody may rely on what was there
    const int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE;
    char *stacks = (char *)mmap(nullptr, STACK_BYTES * size, PROT_READ | PROT_WRITE, flags, -1, 0);
    for (unsigned t = 0; t < size; t++) {
        // As a call of begin() would leave it, below the six registers.
        void **top = (void **)(stacks + STACK_BYTES * (t + 1)) - 2;
        *top = (void *)&begin;
        b.fibers[t] = {top - 6, {t, 0, 0}, t % LANES, t / LANES};
        b.push(&b.fibers[t]);
    }
    block = &b;
    b.now = b.pop();
    emulator_switch(&b.outside, b.now->stack);
    block = nullptr;
    // After a fault, another block of the cluster may still touch it.
    if (!launch->is_killed) std::free(b.memory);
    munmap(stacks, STACK_BYTES * size);
}

template <class... A, size_t... I> void *pack(void (*kernel)(A...), void **from, std::index_sequence<I...>) {
    std::tuple<std::decay_t<A>...> arguments{*(std::decay_t<A> *)from[I]...};
    return new std::function<void()>([=] { std::apply(kernel, arguments); });
}
// The kernel with its arguments.
template <class... A> void *pack(void (*kernel)(A...), void **from) {
    return pack(kernel, from, std::index_sequence_for<A...>());
}

template <class T> uint64_t bits_of(T value) {
    uint64_t bits = 0;
    std::memcpy(&bits, &value, sizeof(T));
    return bits;
}
template <class T> T value_of(uint64_t bits) {
    T value;
    std::memcpy(&value, &bits, sizeof(T));
    return value;
}

} // namespace emulator

#define EMULATOR_API extern "C" __attribute__((visibility("default")))
EMULATOR_API void emulator_run(void *kernel, emulator::Launch *launch, uint3 at, uint3 grid, uint3 threads) {
    emulator::run_block(*(std::function<void()> *)kernel, launch, at, grid, threads);
}
EMULATOR_API void emulator_drop(void *kernel) { delete (std::function<void()> *)kernel; }

#define threadIdx (emulator::block->now->at)
#define blockIdx (emulator::block->at)
#define blockDim (emulator::block->threads)

inline void __syncthreads() { emulator::wait_at(0, blockDim.x); }
inline unsigned __activemask() { return 1u << emulator::block->now->lane; }
inline void __syncwarp(unsigned mask = ~0u) { emulator::Met met(mask, 0); }
template <class T> T __shfl_sync(unsigned mask, T value, unsigned from) {
    return emulator::value_of<T>(emulator::Met(mask, emulator::bits_of(value)).values[from % emulator::LANES]);
}
template <class T> T __shfl_up_sync(unsigned mask, T value, unsigned by) {
    const emulator::Met met(mask, emulator::bits_of(value));
    return met.lane >= by ? emulator::value_of<T>(met.values[met.lane - by]) : value;
}
template <class T> T __shfl_down_sync(unsigned mask, T value, unsigned by) {
    const emulator::Met met(mask, emulator::bits_of(value));
    return met.lane + by < emulator::LANES ? emulator::value_of<T>(met.values[met.lane + by]) : value;
}
template <class T> T __shfl_xor_sync(unsigned mask, T value, unsigned by) {
    const emulator::Met met(mask, emulator::bits_of(value));
    return emulator::value_of<T>(met.values[(met.lane ^ by) % emulator::LANES]);
}
template <class T> unsigned __match_any_sync(unsigned mask, T value) {
    const emulator::Met met(mask, emulator::bits_of(value));
    unsigned found = 0;
    for (unsigned lane = 0; lane < emulator::LANES; lane++)
        if (mask >> lane & 1 && met.values[lane] == met.values[met.lane]) found |= 1u << lane;
    return found;
}
inline unsigned __ballot_sync(unsigned mask, bool yes) {
    const emulator::Met met(mask, yes);
    unsigned found = 0;
    for (unsigned lane = 0; lane < emulator::LANES; lane++)
        if (mask >> lane & 1 && met.values[lane] != 0) found |= 1u << lane;
    return found;
}
inline bool __any_sync(unsigned mask, bool yes) { return __ballot_sync(mask, yes) != 0; }
inline bool __all_sync(unsigned mask, bool yes) { return __ballot_sync(mask, yes) == mask; }
inline unsigned __reduce_add_sync(unsigned mask, unsigned value) {
    const emulator::Met met(mask, value);
    unsigned sum = 0;
    for (unsigned lane = 0; lane < emulator::LANES; lane++)
        if (mask >> lane & 1) sum += (unsigned)met.values[lane];
    return sum;
}
inline unsigned __reduce_or_sync(unsigned mask, unsigned value) {
    const emulator::Met met(mask, value);
    unsigned found = 0;
    for (unsigned lane = 0; lane < emulator::LANES; lane++)
        if (mask >> lane & 1) found |= (unsigned)met.values[lane];
    return found;
}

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

template <class T, class V> T atomicAdd(T *at, V by) { return __atomic_fetch_add(at, (T)by, __ATOMIC_RELAXED); }
template <class T, class V> T atomicSub(T *at, V by) { return __atomic_fetch_sub(at, (T)by, __ATOMIC_RELAXED); }
template <class T, class V> T atomicOr(T *at, V with) { return __atomic_fetch_or(at, (T)with, __ATOMIC_RELAXED); }
template <class T, class V> T atomicExch(T *at, V to) { return __atomic_exchange_n(at, (T)to, __ATOMIC_RELAXED); }
template <class T, class V, class W> T atomicCAS(T *at, V wanted, W to) {
    T found = (T)wanted;
    __atomic_compare_exchange_n(at, &found, (T)to, false, __ATOMIC_RELAXED, __ATOMIC_RELAXED);
    return found;
}
template <class T, class V> T atomicMin(T *at, V with) {
    T found = *at;
    while ((T)with < found && atomicCAS(at, found, with) != found) found = *at;
    return found;
}
template <class T, class V> T atomicMax(T *at, V with) {
    T found = *at;
    while ((T)with > found && atomicCAS(at, found, with) != found) found = *at;
    return found;
}

template <class T> T __ldcg(const T *at) {
    asm volatile("" ::: "memory");
    return *at;
}
inline uint4 __ldcv(const uint4 *at) {
    emulator::polled();
    return __ldcg(at);
}
// One thread sleeps for its block: the first of the second warp, which is the one that pauses in the router.
inline void __nanosleep(unsigned ns) {
    const timespec pause = {0, 500000};
    if (ns >= 200 && emulator::block->now->at.x == emulator::LANES) nanosleep(&pause, nullptr);
    emulator::yield();
}
