// The interface between device code (gpu.h) and the scheduler of its block (scheduler.cpp), which is linked into every kernel.
#pragma once
#include <cstdint>

#include "launch.h"

struct uint3 {
    unsigned x, y, z;
};

namespace emulator {

constexpr unsigned LANES = 32, BARRIERS = 16;

// A block, as its running thread sees it.
struct Block {
    uint3 thread, at, threads;
    Launch *launch;
    unsigned char *memory; // shared by its threads
    unsigned idle;         // looks at its bell since its last fence
};

inline __attribute__((tls_model("initial-exec"))) thread_local Block *block = nullptr;

// A kernel with its arguments.
struct Kernel {
    virtual void run() const = 0;
    virtual ~Kernel() = default;
};

enum class Collective { SYNC, SHUFFLE, MATCH, BALLOT, ADD, OR };

#pragma GCC visibility push(hidden)

[[noreturn]] void fail(const char *what);

// A point at which any other thread of the block may run first.
void step();
// The same in a loop that waits for another thread or block.
void poll();
// Lets other warps run before this thread goes on. With `sleeps`, the block also leaves the processor once it has little else to do.
void pause(bool sleeps);
// Waits until so many threads are at this barrier.
void wait_at(unsigned barrier, unsigned threads);
// Waits for the lanes of the mask, and returns this lane's result. Only a shuffle has a `source` lane.
uint64_t collective(Collective kind, unsigned mask, uint64_t value, unsigned source = 0);
// Some lanes that are at the same `site` in the source, this one among them.
unsigned active_mask(unsigned site);
// A clock that stands still while other warps run.
uint64_t warp_ticks();

void sleep_us(long us);
// Stands still while the block is to hang, and ends it if the kernel is to fault.
void obey_faults();
void delay_handler(unsigned kind);
bool corrupts(unsigned kind, bool is_reply);

#pragma GCC visibility pop

} // namespace emulator
