// Runs a block as one thread of the operating system, and its threads as fibers, in a seeded order that CUDA allows but few programs expect.
//
// Warps take *turns* in random order. A turn lasts between one step and thousands, so a warp may stop between any two atomics or run far
// ahead of the others. Some warps then sit out while all others go on. Within a turn, the warp's lanes interleave at random.
//
// Deliberately absent: weak memory ordering, and any control over the order of blocks, which the operating system decides.
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <ctime>
#include <sched.h>
#include <sys/mman.h>

#include "block.h"

// Saves the callee-saved registers, and continues on another stack.
extern "C" __attribute__((visibility("hidden"))) void emulator_switch(void **from, void *to);
asm(".pushsection .text\n"
    ".hidden emulator_switch\n"
    ".globl emulator_switch\n"
    ".type emulator_switch,@function\n"
    "emulator_switch:\n"
    "pushq %rbp\npushq %rbx\npushq %r12\npushq %r13\npushq %r14\npushq %r15\n"
    "movq %rsp,(%rdi)\nmovq %rsi,%rsp\n"
    "popq %r15\npopq %r14\npopq %r13\npopq %r12\npopq %rbx\npopq %rbp\n"
    "ret\n"
    ".popsection\n");

namespace emulator {
namespace {

constexpr size_t SHARED_BYTES = 227 << 10, STACK_BYTES = 256 << 10;
constexpr unsigned WARPS_MAX = 32, NOBODY = ~0u;
// A warp sits out for at most so many turns of the others, which may be waiting for it.
constexpr unsigned LAG_TURNS_MAX = 256;
// In uninitialised shared memory, and as the value of a lane that takes no part in a shuffle.
constexpr uint64_t GARBAGE = 0xa5a5a5a5a5a5a5a5;

struct Fiber {
    void *stack;
    // The arguments and the result of the collective or the `active_mask` that it waits in.
    Collective kind;
    unsigned mask, source, site;
    uint64_t value, result;
};

struct Warp {
    uint64_t ticks; // of its past turns
    // Sets of lanes.
    unsigned ready;      // they wait for no other thread
    unsigned paused;     // ready, but not before the next turn
    unsigned converging; // ready, but in `active_mask`: other lanes run first, so that they can join
    unsigned in_collective;
    unsigned at_barrier[BARRIERS];
};

struct Scheduler : Block {
    const Kernel *kernel;
    void *outside;
    char *stacks;
    uint64_t state;
    unsigned alive, polls, ready_warps, arrivals[BARRIERS];
    bool wants_sleep;
    // The turn: its warp, the steps that are left, and a mask of random bits that are all 0 when another lane is due.
    unsigned warp, steps, switch_mask;
    uint64_t began_ticks;
    bool is_divergent; // lanes do not wait for each other in `active_mask`
    unsigned lagging = NOBODY, lag_turns;
    Warp warps[WARPS_MAX];
    Fiber fibers[WARPS_MAX * LANES];

    // SplitMix64.
    uint64_t random() {
        uint64_t bits = state += 0x9e3779b97f4a7c15;
        bits = (bits ^ bits >> 30) * 0xbf58476d1ce4e5b9;
        bits = (bits ^ bits >> 27) * 0x94d049bb133111eb;
        return bits ^ bits >> 31;
    }

    // Any bit of the set can be drawn, though not with equal chances. That is enough for lanes.
    unsigned pick_lane(unsigned set) {
        const unsigned by = random() % LANES;
        return (__builtin_ctzll(((uint64_t)set << LANES | set) >> by) + by) % LANES;
    }

    unsigned pick_warp(unsigned set) {
        for (unsigned skip = random() % __builtin_popcount(set); skip != 0; skip--) set &= set - 1;
        return __builtin_ctz(set);
    }

    unsigned lane_bit() const { return 1u << thread.x % LANES; }
    Fiber &fiber() { return fibers[thread.x]; }

    void wake(unsigned index, unsigned lanes) {
        warps[index].ready |= lanes;
        if (lanes != 0) ready_warps |= 1u << index;
    }

    void begin_turn() {
        if (ready_warps == 0) fail("all threads wait for each other");
        warps[warp].ticks += __builtin_ia32_rdtsc() - began_ticks;
        if (wants_sleep && __builtin_popcount(ready_warps) <= 2) {
            wants_sleep = false;
            sleep_us(500);
        }
        const uint64_t bits = random();
        if (lagging != NOBODY && --lag_turns == 0) lagging = NOBODY;
        // Only a warp that was cut short: one that polls has nothing to be late for.
        if (lagging == NOBODY && steps == 0 && bits % 4 == 0) lagging = warp, lag_turns = 1 + (bits >> 32) % LAG_TURNS_MAX;
        const unsigned others = lagging == NOBODY ? ready_warps : ready_warps & ~(1u << lagging);
        // With one other warp, which is the router's case, every wait would cost a sleep.
        if (__builtin_popcount(others) < 2) lagging = NOBODY;
        warp = pick_warp(lagging == NOBODY ? ready_warps : others);
        warps[warp].paused = 0;
        began_ticks = __builtin_ia32_rdtsc();
        steps = 1 + (bits >> 48) % (1u << 4 * (1 + (bits >> 8) % 4));
        switch_mask = (2u << 2 * ((bits >> 16) % 4)) - 1;
        is_divergent = (bits >> 24) % 4 == 0;
    }

    // Chooses the thread that runs next.
    void choose() {
        if (steps == 0 || (warps[warp].ready & ~warps[warp].paused) == 0) begin_turn();
        const Warp &lanes = warps[warp];
        const unsigned due = lanes.ready & ~lanes.paused, first = is_divergent ? due : due & ~lanes.converging;
        thread.x = warp * LANES + pick_lane(first != 0 ? first : due);
    }

    void yield() {
        Fiber &before = fiber();
        choose();
        if (&fiber() != &before) emulator_switch(&before.stack, fiber().stack);
    }

    // Until another thread wakes this one.
    void wait() {
        if ((warps[warp].ready &= ~lane_bit()) == 0) ready_warps &= ~(1u << warp);
        yield();
    }

    [[noreturn]] void end() {
        emulator_switch(&fiber().stack, outside);
        __builtin_unreachable();
    }

    // Gives each lane of a collective its result.
    void complete(Collective kind, unsigned mask) {
        Fiber *lanes = &fibers[warp * LANES];
        const auto each = [&](auto visit) {
            for (unsigned left = mask; left != 0; left &= left - 1) visit(lanes[__builtin_ctz(left)], left & -left);
        };
        uint64_t all = 0;
        each([&](const Fiber &lane, unsigned bit) {
            if (lane.kind != kind) fail("the lanes of a mask wait in different operations");
            if (kind == Collective::BALLOT && lane.value != 0) all |= bit;
            if (kind == Collective::ADD) all += lane.value;
            if (kind == Collective::OR) all |= lane.value;
        });
        each([&](Fiber &lane, unsigned) {
            lane.result = all;
            if (kind == Collective::SHUFFLE) lane.result = mask >> lane.source & 1 ? lanes[lane.source].value : GARBAGE;
            if (kind == Collective::MATCH) each([&](const Fiber &other, unsigned bit) { lane.result |= other.value == lane.value ? bit : 0; });
        });
    }
};

Scheduler &scheduler() { return *static_cast<Scheduler *>(block); }

void run_fiber() {
    Scheduler &s = scheduler();
    s.kernel->run();
    if (--s.alive == 0) s.end();
    s.wait();
}

long now_ms() {
    timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

// A plain load or store of a checked build. Loads of global memory are left out: they are most of all, and a lost update needs a store too.
void access(const void *address, bool is_store) {
    if (block == nullptr) return;
    const Scheduler &s = scheduler();
    const bool is_shared = (uintptr_t)address - (uintptr_t)s.memory < SHARED_BYTES;
    if (is_shared || (is_store && (uintptr_t)address - (uintptr_t)s.stacks >= STACK_BYTES * s.threads.x)) step();
}

// The first field of every report of UBSan.
struct Location {
    const char *file;
    unsigned line, column;
};

[[noreturn]] void report(const Location *at, const char *what) {
    char text[256];
    std::snprintf(text, sizeof text, "%s:%u: %s", at->file, at->line, what);
    fail(text);
}

} // namespace

void fail(const char *what) {
    char text[512];
    std::snprintf(text, sizeof text, "block %u, thread %u: %s", block->at.x, block->thread.x, what);
    block->launch->fail(text);
    std::abort();
}

void step() {
    Scheduler &s = scheduler();
    if (--s.steps == 0 || (s.random() & s.switch_mask) == 0) s.yield();
}

void poll() {
    Scheduler &s = scheduler();
    obey_faults();
    if (++s.polls % 4096 == 0) sched_yield();
    if (s.random() % 8 == 0) pause(false);
    else step();
}

void pause(bool sleeps) {
    Scheduler &s = scheduler();
    s.wants_sleep |= sleeps;
    s.warps[s.warp].paused |= s.lane_bit();
    s.yield();
}

void wait_at(unsigned barrier, unsigned threads) {
    Scheduler &s = scheduler();
    if (++s.arrivals[barrier] != threads) {
        s.warps[s.warp].at_barrier[barrier] |= s.lane_bit();
        s.wait();
        return;
    }
    s.arrivals[barrier] = 0;
    for (unsigned warp = 0; warp * LANES < s.threads.x; warp++) {
        s.wake(warp, s.warps[warp].at_barrier[barrier]);
        s.warps[warp].at_barrier[barrier] = 0;
    }
    // The last to arrive need not be the first to leave.
    s.begin_turn();
    s.yield();
}

uint64_t collective(Collective kind, unsigned mask, uint64_t value, unsigned source) {
    Scheduler &s = scheduler();
    Warp &warp = s.warps[s.warp];
    Fiber &me = s.fiber();
    if ((mask & s.lane_bit()) == 0) fail("a lane is not in its own mask");
    me.kind = kind, me.mask = mask, me.value = value, me.source = source;
    warp.in_collective |= s.lane_bit();
    // Some lanes of the mask may be in a collective of another mask first.
    bool is_last = (mask & ~warp.in_collective) == 0;
    for (unsigned left = mask; is_last && left != 0; left &= left - 1) is_last = s.fibers[s.warp * LANES + __builtin_ctz(left)].mask == mask;
    if (!is_last) {
        s.wait();
        return me.result;
    }
    s.complete(kind, mask);
    warp.in_collective &= ~mask;
    s.wake(s.warp, mask);
    s.steps--;
    s.yield();
    return me.result;
}

unsigned active_mask(unsigned site) {
    Scheduler &s = scheduler();
    Warp &warp = s.warps[s.warp];
    Fiber &me = s.fiber();
    me.site = site;
    warp.converging |= s.lane_bit();
    s.yield();
    // The first lane to run again takes along all that have come to its site.
    if (warp.converging & s.lane_bit()) {
        Fiber *lanes = &s.fibers[s.warp * LANES];
        unsigned mask = 0;
        for (unsigned lane = 0; lane < LANES; lane++)
            if (warp.converging >> lane & 1 && lanes[lane].site == site) mask |= 1u << lane;
        for (unsigned left = mask; left != 0; left &= left - 1) lanes[__builtin_ctz(left)].result = mask;
        warp.converging &= ~mask;
    }
    return (unsigned)me.result;
}

uint64_t warp_ticks() {
    const Scheduler &s = scheduler();
    return s.warps[s.warp].ticks + __builtin_ia32_rdtsc() - s.began_ticks;
}

void sleep_us(long us) {
    const timespec pause = {0, us * 1000};
    nanosleep(&pause, nullptr);
}

void obey_faults() {
    const Launch &launch = *block->launch;
    while (block->at.x < HUNG_BLOCKS_MAX && launch.is_hung[block->at.x] && !launch.is_killed) sleep_us(2000);
    if (launch.is_killed) scheduler().end();
}

void delay_handler(unsigned kind) {
    if (!block->launch->slows_handlers) return;
    const long end = now_ms() + block->launch->handler_delay_ms(block->launch, kind);
    for (; now_ms() < end && block->launch->slows_handlers; pause(false)) {
        obey_faults();
        sleep_us(200);
    }
}

bool corrupts(unsigned kind, bool is_reply) {
    return block->launch->corrupts_messages && block->launch->corrupts(block->launch, kind, is_reply);
}

} // namespace emulator

using namespace emulator;

extern "C" {

void emulator_run(const Kernel *kernel, Launch *launch, unsigned at, unsigned threads) {
    Scheduler &s = *new Scheduler{};
    s.at = {at, 0, 0}, s.threads = {threads, 1, 1};
    s.launch = launch, s.kernel = kernel, s.alive = threads;
    s.state = launch->seed;
    s.state = s.random() + at;
    s.state = s.random();
    s.memory = (unsigned char *)std::aligned_alloc(128, SHARED_BYTES);
    std::memset(s.memory, (unsigned char)GARBAGE, SHARED_BYTES);
    s.stacks = (char *)mmap(nullptr, STACK_BYTES * threads, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    for (unsigned t = 0; t < threads; t++) {
        // As a call of run_fiber() would leave it, below the six registers. The tops are staggered, or all would share a few cache sets.
        void **top = (void **)(s.stacks + STACK_BYTES * (t + 1) - t % 61 * 320) - 2;
        *top = (void *)&run_fiber;
        s.fibers[t].stack = top - 6;
        s.wake(t / LANES, 1u << t % LANES);
    }
    block = &s;
    s.choose();
    emulator_switch(&s.outside, s.fiber().stack);
    block = nullptr;
    // After a fault, another block of the cluster may still touch it.
    if (!launch->is_killed) std::free(s.memory);
    munmap(s.stacks, STACK_BYTES * threads);
    delete &s;
}

void emulator_drop(Kernel *kernel) { delete kernel; }

// A checked build has the calls of ThreadSanitizer and UBSan, and these in place of their run-time libraries.
#pragma GCC visibility push(hidden)

#define ACCESSES(bytes) \
    void __tsan_read##bytes(void *at) { access(at, false); } \
    void __tsan_write##bytes(void *at) { access(at, true); } \
    void __tsan_unaligned_read##bytes(void *at) { access(at, false); } \
    void __tsan_unaligned_write##bytes(void *at) { access(at, true); }
ACCESSES(1) ACCESSES(2) ACCESSES(4) ACCESSES(8) ACCESSES(16)
void __tsan_read_range(void *at, size_t) { access(at, false); }
void __tsan_write_range(void *at, size_t) { access(at, true); }
void __tsan_init() {}
void __tsan_vptr_update(void *, void *) {}

void __ubsan_handle_type_mismatch_v1_abort(void *at, void *) { report((Location *)at, "misaligned address"); }
void __ubsan_handle_alignment_assumption_abort(void *at, void *, void *, void *) { report((Location *)at, "misaligned address"); }
void __ubsan_handle_shift_out_of_bounds_abort(void *at, void *, void *) { report((Location *)at, "shift out of range"); }
void __ubsan_handle_out_of_bounds_abort(void *at, void *) { report((Location *)at, "index out of bounds"); }

#pragma GCC visibility pop

} // extern "C"
