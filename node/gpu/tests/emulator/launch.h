// The state that the driver (library.cpp) shares with the blocks of one launch (gpu.h).
#pragma once

namespace emulator {

constexpr unsigned HUNG_BLOCKS_MAX = 256;

// The volatile fields are injected faults (faults.h), which change while the kernel runs.
struct Launch {
    volatile bool is_killed = false;
    volatile bool is_hung[HUNG_BLOCKS_MAX] = {};
    // While these are false, the functions below need not be called.
    volatile bool slows_handlers = false, corrupts_messages = false;
    long (*handler_delay_ms)(Launch *, unsigned kind) = nullptr;
    bool (*corrupts)(Launch *, unsigned kind, bool is_reply) = nullptr;
};

} // namespace emulator
