// The state that the driver (library.cpp) shares with the blocks of one launch (scheduler.cpp).
#pragma once

namespace emulator {

constexpr unsigned HUNG_BLOCKS_MAX = 256;

struct Launch {
    // Of the schedules of its blocks.
    unsigned long long seed = 0;
    // Reports a bug in the kernel, and ends the process.
    void (*fail)(const char *what) = nullptr;

    // Injected faults (faults.h), which change while the kernel runs.
    volatile bool is_killed = false;
    volatile bool is_hung[HUNG_BLOCKS_MAX] = {};
    // While these are false, the functions below need not be called.
    volatile bool slows_handlers = false, corrupts_messages = false;
    long (*handler_delay_ms)(Launch *, unsigned kind) = nullptr;
    bool (*corrupts)(Launch *, unsigned kind, bool is_reply) = nullptr;
};

} // namespace emulator
