// The contexts of a process, as part of library.cpp: the kernels that run, the calls that wait for them, and the memory in use.
#pragma once
#include "faults.h"

namespace {

// A GPU with the multiprocessors of a real one needs its memory too, for the rings.
size_t memory_bytes() { return (size_t)(multiprocessors() <= 32 ? 4 : multiprocessors()) << 30; }
size_t threads_per_multiprocessor() { return is_t4() ? 1024 : 2048; }
// The stack size of a new context, which is part of the context's own memory.
constexpr size_t FIRST_STACK_BYTES = 1024;

struct Stream {
    int gpu = current_device;
    // The launches of the graph that is being captured.
    std::vector<std::function<void(Stream *)>> *graph = nullptr;
};

// A kernel that runs.
struct Running {
    int gpu;
    // Of the persistent kernel: whether it was told to stop. Any other kernel ends by itself, and has none.
    bool (*is_ending)();
};

struct Context {
    size_t allocated_bytes = 0, stack_bytes = FIRST_STACK_BYTES;
    // After a kernel fault, every call returns it.
    int error = OK;
    // Of the persistent kernel that was launched last.
    faults::Facts facts;
};

struct Process {
    std::mutex lock;
    std::condition_variable kernel_ended;
    std::map<const Stream *, Running> running;
    std::map<int, Context> contexts;
};
// Never destroyed: kernels and blocked calls may outlive `main`.
Process &process = *new Process;
typedef std::unique_lock<std::mutex> Held;

// The driver reads its environment once, in cuInit.
struct Settings {
    const bool launches_block = is_one("CUDA_LAUNCH_BLOCKING"), has_one_queue = is_one("CUDA_DEVICE_MAX_CONNECTIONS");

    static bool is_one(const char *variable) { return std::getenv(variable) != nullptr && std::getenv(variable) == Text("1"); }
};
const Settings &settings() {
    static const Settings first;
    return first;
}

// Waits for the kernels that `blocks` selects. If nobody has told one of them to stop, a real driver would never return.
template <class F> void wait_for(const char *call, F blocks) {
    Held held(process.lock);
    process.kernel_ended.wait(held, [&] {
        bool waits = false;
        for (const auto &[stream, kernel] : process.running) {
            if (!blocks(stream, kernel)) continue;
            if (kernel.is_ending != nullptr && !kernel.is_ending()) fail(call + Text(" would block beside a running kernel"));
            waits = true;
        }
        return !waits;
    });
}

void wait_for_gpu(const char *call, int gpu = current_device) {
    wait_for(call, [&](const Stream *, const Running &kernel) { return kernel.gpu == gpu; });
}

// Waits until work on this stream can start.
void wait_for_stream(const char *call, const Stream *stream) {
    wait_for(call, [&](const Stream *other, const Running &) { return other == stream; });
}

// The same for a copy. With one work queue it starts behind the kernels of all streams. The environment is to blame then, so the call just blocks.
void wait_for_queue(const char *call, const Stream *stream) {
    wait_for_stream(call, stream);
    if (!settings().has_one_queue) return;
    Held held(process.lock);
    const auto is_ahead = [&](const auto &entry) { return entry.second.gpu == stream->gpu; };
    process.kernel_ended.wait(held, [&] { return std::none_of(process.running.begin(), process.running.end(), is_ahead); });
}

faults::Facts current_facts() {
    Held held(process.lock);
    faults::Facts facts = process.contexts[current_device].facts;
    if (!process.running.empty()) facts.insert("running");
    return facts;
}

int context_error(int gpu = current_device) {
    Held held(process.lock);
    return process.contexts[gpu].error;
}

// Injects the faults of a call, and returns the error that it fails with.
int enter(const char *function) {
    if (faults::file() == nullptr) return OK;
    const Text name = function, call = name.substr(0, name.rfind("_v2"));
    for (const faults::Rule &rule : faults::rules("block-call", current_facts(), current_device))
        if (rule.text("call") == call && rule.fires()) rule.block();
    for (const faults::Rule &rule : faults::rules("fail-call", current_facts(), current_device))
        if (rule.text("call") == call && rule.fires()) return (int)rule.number("code", UNKNOWN);
    return context_error();
}
#define ENTER() \
    if (const int error = enter(__func__)) return error

size_t stack_cost(size_t stack_bytes) {
    return (std::max(stack_bytes, FIRST_STACK_BYTES) - FIRST_STACK_BYTES) * threads_per_multiprocessor() * multiprocessors();
}

size_t free_bytes() {
    size_t bytes = memory_bytes();
    for (const faults::Rule &rule : faults::rules("free-memory", current_facts(), current_device))
        if (rule.fires()) bytes = std::min(bytes, (size_t)rule.number("mib", 0) << 20);
    Held held(process.lock);
    const Context &context = process.contexts[current_device];
    return bytes - std::min(bytes, context.allocated_bytes + stack_cost(context.stack_bytes));
}

bool charge(size_t bytes) {
    if (bytes > free_bytes()) return false;
    Held held(process.lock);
    process.contexts[current_device].allocated_bytes += bytes;
    return true;
}

void refund(int gpu, size_t bytes) {
    Held held(process.lock);
    process.contexts[gpu].allocated_bytes -= bytes;
}

size_t stack_bytes() {
    Held held(process.lock);
    return process.contexts[current_device].stack_bytes;
}

// The driver keeps a stack for every thread that the GPU can hold.
int resize_stacks(const char *call, size_t bytes) {
    wait_for_gpu(call);
    const size_t before = stack_cost(stack_bytes()), after = stack_cost(bytes);
    if (after > before && after - before > free_bytes()) return NO_MEMORY;
    Held held(process.lock);
    process.contexts[current_device].stack_bytes = bytes;
    return OK;
}

} // namespace
