// libcuda.so, libnvrtc.so and NVSHMEM (nvshmem.h) in one, whose GPUs are CPUs: as much of each as Ringfleet calls. A "cubin" is a library for the CPU, made by the
// C++ compiler from the same device code with gpu.h in CUDA's place.
#include <atomic>
#include <chrono>
#include <condition_variable>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <dlfcn.h>
#include <fstream>
#include <functional>
#include <iterator>
#include <link.h>
#include <map>
#include <mutex>
#include <regex>
#include <set>
#include <string>
#include <sys/mman.h>
#include <thread>
#include <unistd.h>
#include <vector>

typedef unsigned long long Address;
typedef std::string Text;

namespace {

enum Result { OK = 0, INVALID = 1, NO_MEMORY = 2, BAD_IMAGE = 200, NOT_FOUND = 500, NOT_READY = 600 };
enum Attribute { MULTIPROCESSORS = 16, CAPABILITY_MAJOR = 75, WATCHDOG = 17, SHARED_BYTES = 97, SHAREABLE = 103, CLUSTERS = 120, MPS = 133 };
// For a missing device: a code that no released driver has, as a newer driver may return.
constexpr int NO_DEVICE = 54321;

// GPUs from the third on are unusual, for tests of `doctor`.
enum Unusual { SMALL_GPU = 2, DISPLAY_GPU, MPS_GPU, TINY_GPU, OLD_GPU };
int shared_bytes(int device) { return (device == SMALL_GPU ? 99 : device == TINY_GPU ? 32 : 227) << 10; }
thread_local int current_device = 0;

// The blocks that a GPU holds at once: by default three workers and the router.
unsigned multiprocessors() {
    const char *count = std::getenv("RINGFLEET_EMULATED_MULTIPROCESSORS");
    return count == nullptr ? 4 : std::atoi(count);
}

constexpr size_t MEMORY_BYTES = 4ull << 30;

int gpus() {
    const char *count = std::getenv("RINGFLEET_EMULATED_GPUS");
    return count == nullptr ? 1 : std::atoi(count);
}

Text read(const Text &path) {
    std::ifstream file(path, std::ios::binary);
    return {std::istreambuf_iterator<char>(file), {}};
}

void write(const Text &path, const Text &text) { std::ofstream(path, std::ios::binary) << text; }

// Appends a line to the file in RINGFLEET_EMULATED_LOG, by which tests count the calls of all processes.
void log_call(const Text &line) {
    if (const char *log = std::getenv("RINGFLEET_EMULATED_LOG")) std::ofstream(log, std::ios::app) << line + "\n";
}

// Logs a build. If there is a file LOG.allowed, the n-th build waits until that holds a number of at least n.
void await_turn(bool in_a_hurry) {
    const char *log = std::getenv("RINGFLEET_EMULATED_LOG");
    if (log == nullptr) return;
    log_call(in_a_hurry ? "compile fast" : "compile optimised");
    const Text lines = read(log), gate = log + Text(".allowed");
    int builds = 0;
    for (size_t at = 0; (at = lines.find("compile ", at)) != Text::npos; at++) builds++;
    while (access(gate.c_str(), F_OK) == 0 && std::atoi(read(gate).c_str()) < builds) usleep(10000);
}

// Where this library lies, and gpu.h beside it.
Text folder() {
    Dl_info info;
    dladdr((void *)&folder, &info);
    const Text path = info.dli_fname;
    return path.substr(0, path.rfind('/'));
}

void replace(Text &text, const Text &from, const Text &to) {
    const size_t at = text.find(from);
    if (at != Text::npos) text.replace(at, from.size(), to);
}

struct Program {
    Text main, log, image;
    std::map<Text, Text> headers;

    // What launches the kernels that are part of it.
    Text launchers() const {
        const std::regex include("#include \"([^\"]+)\"");
        const std::regex kernel("__global__ void (?:__launch_bounds__\\([^)]*\\) )?(\\w+)\\(");
        Text found;
        std::set<Text> seen;
        std::vector<Text> left = {main};
        while (!left.empty()) {
            const Text text = left.back();
            left.pop_back();
            for (std::sregex_iterator at(text.begin(), text.end(), include), end; at != end; ++at) {
                const auto header = headers.find((*at)[1]);
                if (header != headers.end() && seen.insert(header->first).second) left.push_back(header->second);
            }
            for (std::sregex_iterator at(text.begin(), text.end(), kernel), end; at != end; ++at) {
                const Text name = (*at)[1];
                found += "EMULATOR_API void *emulator_pack_" + name + "(void **from) { return emulator::pack(" + name +
                         ", from); }\n";
            }
        }
        return found;
    }

    bool compile(const Text &into, const Text &options) {
        const bool is_ours = headers.count("memory.cuh") != 0;
        headers.erase("stdint.h");
        headers.erase("stddef.h");
        if (is_ours) headers["memory.cuh"] = read(folder() + "/memory.cuh");
        for (auto &[name, text] : headers) {
            replace(text, "asm volatile(\"bar.sync %0,%1;\" ::\"r\"(barrier), \"r\"(threads) : \"memory\")",
                    "emulator::wait_at(barrier, threads)");
            replace(text, "extern __shared__ __align__(128) unsigned char block_memory[]",
                    "unsigned char *const block_memory = emulator::block->memory");
            write(into + "/" + name, text);
        }
        const Text first = "#include \"" + folder() + "/gpu.h\"\n" + (is_ours ? "#include \"memory.cuh\"\n" : "");
        write(into + "/main.cpp", first + main + "\n" + launchers());
        const Text command = "c++ -std=gnu++17 -fPIC -shared -w -fno-strict-aliasing" + options + " -I" + into +
                             " -o " + into + "/out.so " + into + "/main.cpp 2>" + into + "/log";
        const bool compiled = std::system(command.c_str()) == 0;
        log = read(into + "/log");
        if (compiled) image = read(into + "/out.so");
        return compiled;
    }
};

struct Size {
    unsigned x, y, z;
};

struct Function {
    void *(*pack)(void **);
    void (*run)(void *, Size, Size, Size);
    void (*drop)(void *);
};

struct Stream {
    std::mutex lock;
    std::condition_variable changed;
    bool running = false;
    // The launches of the graph that is being captured.
    std::vector<std::function<void(Stream *)>> *graph = nullptr;

    void wait() {
        std::unique_lock<std::mutex> held(lock);
        changed.wait(held, [&] { return !running; });
    }
    void set(bool to) {
        std::lock_guard<std::mutex> held(lock);
        running = to;
        changed.notify_all();
    }
};

// What is mapped, by its begin: its bytes, and whether other processes may have it.
std::mutex ranges_lock;
std::map<Address, std::pair<size_t, bool>> ranges;

void note(Address at, size_t bytes, bool shared) {
    std::lock_guard<std::mutex> held(ranges_lock);
    ranges[at] = {bytes, shared};
}

int map(Address *to, size_t bytes, int access) {
    void *at = mmap(nullptr, bytes, access, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    *to = (Address)at;
    return at == MAP_FAILED ? NO_MEMORY : OK;
}

} // namespace

#include "nvshmem.h"

extern "C" {

int nvrtcVersion(int *major, int *minor) {
    *major = 13, *minor = 99;
    return OK;
}
int nvrtcCreateProgram(Program **to, const char *main, const char *, int count, const char *const *texts,
                       const char *const *names) {
    *to = new Program{main, "", "", {}};
    for (int at = 0; at < count; at++) (*to)->headers[names[at]] = texts[at];
    return OK;
}
int nvrtcCompileProgram(Program *program, int count, const char *const *options) {
    Text into = (std::getenv("TMPDIR") ? std::getenv("TMPDIR") : Text("/tmp")) + "/device-code-XXXXXX", passed = " -O1";
    await_turn(std::set<Text>(options, options + count).count("-Ofc=max") != 0);
    if (mkdtemp(into.data()) == nullptr) return 1;
    for (int at = 0; at < count; at++)
        if (std::strncmp(options[at], "-D", 2) == 0) passed += Text(" ") + options[at];
        // Unoptimised, a hundred workers are too slow for the device's timeouts.
        else if (std::strcmp(options[at], "-Ofc=max") == 0 && multiprocessors() <= 32) passed += " -O0";
    const bool compiled = program->compile(into, passed);
    if (std::system(("rm -r " + into).c_str()) != 0) return 1;
    return compiled ? OK : 6;
}
int nvrtcDestroyProgram(Program **program) {
    delete *program;
    return OK;
}
int nvrtcGetCUBINSize(Program *program, size_t *bytes) {
    *bytes = program->image.size();
    return OK;
}
int nvrtcGetCUBIN(Program *program, char *to) {
    std::memcpy(to, program->image.data(), program->image.size());
    return OK;
}
// There is no PTX; whether the text compiles is known.
int nvrtcGetPTXSize(Program *, size_t *bytes) {
    *bytes = 1;
    return OK;
}
int nvrtcGetPTX(Program *, char *to) {
    *to = 0;
    return OK;
}
int nvrtcGetProgramLogSize(Program *program, size_t *bytes) {
    *bytes = program->log.size() + 1;
    return OK;
}
int nvrtcGetProgramLog(Program *program, char *to) {
    std::memcpy(to, program->log.c_str(), program->log.size() + 1);
    return OK;
}

int cuInit(unsigned) { return OK; }
int cuGetErrorString(int, const char **text) {
    *text = "an error of the emulated GPU";
    return OK;
}
int cuDriverGetVersion(int *version) {
    *version = 99000;
    return OK;
}
int cuDeviceGetCount(int *count) {
    *count = gpus();
    return OK;
}
int cuDeviceGet(int *device, int at) {
    *device = at;
    return at < gpus() ? OK : NO_DEVICE;
}
int cuDeviceGetName(char *to, int bytes, int) {
    std::snprintf(to, (size_t)bytes, "emulated GPU");
    return OK;
}
int cuDeviceGetAttribute(int *to, int what, int device) {
    switch (what) {
    case MULTIPROCESSORS: *to = multiprocessors(); break;
    case CAPABILITY_MAJOR: *to = device == OLD_GPU ? 7 : 9; break;
    case WATCHDOG: *to = device == DISPLAY_GPU; break;
    case SHARED_BYTES: *to = shared_bytes(device); break;
    case SHAREABLE: *to = 1; break;
    case CLUSTERS: *to = device != OLD_GPU; break;
    case MPS: *to = device == MPS_GPU; break;
    default: *to = 0;
    }
    return OK;
}
int cuDeviceGetUuid_v2(char *to, int device) {
    std::memset(to, 0xe0, 16);
    to[15] = (char)device;
    return OK;
}
int cuDeviceTotalMem_v2(size_t *bytes, int) {
    *bytes = MEMORY_BYTES;
    return OK;
}
int cuDeviceCanAccessPeer(int *can, int, int) {
    *can = 1;
    return OK;
}
int cuDevicePrimaryCtxRetain(void **context, int device) {
    *context = (void *)(size_t)(device + 1);
    return OK;
}
int cuDevicePrimaryCtxRelease_v2(int) { return OK; }
int cuCtxSetCurrent(void *context) {
    current_device = (int)(size_t)context - 1;
    return OK;
}
int cuCtxEnablePeerAccess(void *, unsigned) { return OK; }
int cuCtxSynchronize() { return OK; }

int cuMemGetInfo_v2(size_t *free, size_t *total) {
    *free = *total = MEMORY_BYTES;
    return OK;
}
int cuMemAlloc_v2(Address *to, size_t bytes) {
    const int result = map(to, bytes, PROT_READ | PROT_WRITE);
    note(*to, bytes, false);
    return result;
}
int cuMemFree_v2(Address at) {
    std::lock_guard<std::mutex> held(ranges_lock);
    munmap((void *)at, ranges[at].first);
    ranges.erase(at);
    return OK;
}
// Whole pages are given back, so that memory that nobody uses costs nothing.
int cuMemsetD8_v2(Address at, unsigned char to, size_t bytes) {
    const Address end = at + bytes, first = (at + 4095) & ~4095ull, last = end & ~4095ull;
    bool shared = false;
    {
        std::lock_guard<std::mutex> held(ranges_lock);
        const auto behind = ranges.upper_bound(at);
        if (behind != ranges.begin()) shared = std::prev(behind)->second.second;
    }
    if (to != 0 || first >= last || madvise((void *)first, last - first, shared ? MADV_REMOVE : MADV_DONTNEED) != 0) {
        std::memset((void *)at, to, bytes);
        return OK;
    }
    std::memset((void *)at, 0, first - at);
    std::memset((void *)last, 0, end - last);
    return OK;
}
int cuMemGetAllocationGranularity(size_t *bytes, const void *, int) {
    *bytes = 2 << 20;
    return OK;
}
// A handle is a descriptor of a file in memory.
int cuMemCreate(Address *handle, size_t bytes, const void *, Address) {
    const int file = memfd_create("emulated-gpu", MFD_CLOEXEC);
    *handle = (Address)file;
    return file >= 0 && ftruncate(file, (off_t)bytes) == 0 ? OK : NO_MEMORY;
}
int cuMemRelease(Address handle) {
    close((int)handle);
    return OK;
}
int cuMemExportToShareableHandle(int *to, Address handle, int, Address) {
    *to = dup((int)handle);
    return *to >= 0 ? OK : NO_MEMORY;
}
int cuMemImportFromShareableHandle(Address *handle, void *file, int) {
    *handle = (Address)dup((int)(size_t)file);
    return OK;
}
int cuMemAddressReserve(Address *to, size_t bytes, size_t, Address, Address) { return map(to, bytes, PROT_NONE); }
int cuMemAddressFree(Address at, size_t bytes) {
    munmap((void *)at, bytes);
    return OK;
}
int cuMemMap(Address at, size_t bytes, size_t offset, Address handle, Address) {
    void *mapped = mmap((void *)at, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, (int)handle, (off_t)offset);
    note(at, bytes, true);
    return mapped == MAP_FAILED ? NO_MEMORY : OK;
}
int cuMemUnmap(Address at, size_t bytes) {
    mmap((void *)at, bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | MAP_NORESERVE, -1, 0);
    std::lock_guard<std::mutex> held(ranges_lock);
    ranges.erase(at);
    return OK;
}
int cuMemSetAccess(Address, size_t, const void *, size_t) { return OK; }
int cuMemHostAlloc(Address *to, size_t bytes, unsigned) { return cuMemAlloc_v2(to, bytes); }
int cuMemFreeHost(Address at) { return cuMemFree_v2(at); }
int cuMemHostRegister_v2(void *, size_t, unsigned) { return OK; }
int cuMemHostUnregister(void *) { return OK; }
int cuMemHostGetDevicePointer_v2(Address *to, void *host, unsigned) {
    *to = (Address)host;
    return OK;
}
int cuMemcpyDtoH_v2(void *to, Address from, size_t bytes) {
    std::memcpy(to, (void *)from, bytes);
    return OK;
}
int cuMemcpyDtoHAsync_v2(void *to, Address from, size_t bytes, Stream *stream) {
    stream->wait();
    std::memcpy(to, (void *)from, bytes);
    return OK;
}
int cuMemcpyHtoDAsync_v2(Address to, const void *from, size_t bytes, Stream *stream) {
    stream->wait();
    std::memcpy((void *)to, from, bytes);
    return OK;
}
int cuMemcpyPeerAsync(Address to, void *, Address from, void *, size_t bytes, Stream *stream) {
    return cuMemcpyHtoDAsync_v2(to, (const void *)from, bytes, stream);
}

int cuStreamCreate(Stream **stream, unsigned) {
    *stream = new Stream;
    return OK;
}
int cuStreamDestroy_v2(Stream *stream) {
    stream->wait();
    delete stream;
    return OK;
}
int cuStreamSynchronize(Stream *stream) {
    stream->wait();
    return OK;
}
int cuStreamQuery(Stream *stream) {
    std::lock_guard<std::mutex> held(stream->lock);
    return stream->running ? NOT_READY : OK;
}

typedef std::chrono::steady_clock::time_point Event;
int cuEventCreate(Event **event, unsigned) {
    *event = new Event;
    return OK;
}
int cuEventDestroy_v2(Event *event) {
    delete event;
    return OK;
}
int cuEventRecord(Event *event, Stream *stream) {
    stream->wait();
    *event = std::chrono::steady_clock::now();
    return OK;
}
int cuEventElapsedTime_v2(float *ms, Event *begin, Event *end) {
    if (*begin == Event() || *end < *begin) return INVALID;
    *ms = std::chrono::duration<float, std::milli>(*end - *begin).count();
    return OK;
}

// NVTX: the first range of each name that a thread has ended is a line of the file in RINGFLEET_EMULATED_RANGES.
static thread_local std::vector<Text> open_ranges;
int nvtxRangePushA(const char *name) {
    open_ranges.push_back(name);
    return (int)open_ranges.size() - 1;
}
int nvtxRangePop() {
    static thread_local std::set<Text> seen;
    if (open_ranges.empty()) std::abort();
    const char *file = std::getenv("RINGFLEET_EMULATED_RANGES");
    if (file != nullptr && seen.insert(open_ranges.back()).second) std::ofstream(file, std::ios::app) << open_ranges.back() + "\n";
    open_ranges.pop_back();
    return (int)open_ranges.size();
}

int cuModuleLoadData(void **module, const void *image) {
    const ElfW(Ehdr) *head = (const ElfW(Ehdr) *)image;
    if (head->e_machine != EM_X86_64) return BAD_IMAGE;
    const size_t bytes = head->e_shoff + (size_t)head->e_shentsize * head->e_shnum;
    const int file = memfd_create("device-code", MFD_CLOEXEC);
    if (file < 0 || ::write(file, image, bytes) != (ssize_t)bytes) return NO_MEMORY;
    *module = dlopen(("/proc/self/fd/" + std::to_string(file)).c_str(), RTLD_NOW | RTLD_LOCAL);
    if (*module == nullptr) std::fprintf(stderr, "emulated GPU: %s\n", dlerror());
    return *module != nullptr ? OK : BAD_IMAGE;
}
int cuModuleUnload(void *) { return OK; } // its last threads may be on their way out
int cuModuleGetGlobal_v2(Address *to, size_t *bytes, void *module, const char *name) {
    Dl_info info;
    const ElfW(Sym) *symbol = nullptr;
    void *at = dlsym(module, name);
    if (at == nullptr || dladdr1(at, &info, (void **)&symbol, RTLD_DL_SYMENT) == 0) return NOT_FOUND;
    *to = (Address)at;
    *bytes = symbol->st_size;
    return OK;
}
int cuModuleGetFunction(Function **to, void *module, const char *name) {
    void *pack = dlsym(module, (Text("emulator_pack_") + name).c_str());
    void *run = dlsym(module, "emulator_run"), *drop = dlsym(module, "emulator_drop");
    *to = new Function{(void *(*)(void **))pack, (void (*)(void *, Size, Size, Size))run, (void (*)(void *))drop};
    return pack != nullptr ? OK : NOT_FOUND;
}
int cuFuncSetAttribute(Function *, int, int bytes) { return bytes <= shared_bytes(current_device) ? OK : INVALID; }
int cuOccupancyMaxActiveBlocksPerMultiprocessor(int *blocks, Function *, int, size_t) {
    *blocks = 1;
    return OK;
}
// Only of kernels whose clusters are pairs.
int cuOccupancyMaxActiveClusters(int *clusters, Function *, const void *) {
    *clusters = multiprocessors() / 2;
    return OK;
}
int cuLaunchKernel(Function *function, unsigned blocks, unsigned, unsigned, unsigned threads, unsigned, unsigned,
                   unsigned, Stream *stream, void **arguments, void **) {
    if (stream->graph != nullptr) {
        // Only of kernels without arguments.
        stream->graph->push_back([=](Stream *on) { cuLaunchKernel(function, blocks, 1, 1, threads, 1, 1, 0, on, nullptr, nullptr); });
        return OK;
    }
    stream->wait();
    stream->set(true);
    std::thread([=, function = *function, kernel = function->pack(arguments)] {
        std::atomic<unsigned> next(0);
        const auto run = [&] {
            // The last block first: it is the router, which the host waits for.
            for (unsigned at; (at = next++) < blocks;)
                function.run(kernel, {blocks - 1 - at, 0, 0}, {blocks, 1, 1}, {threads, 1, 1});
        };
        std::vector<std::thread> all;
        for (unsigned at = 0; at < multiprocessors() && at < blocks; at++) all.emplace_back(run);
        for (std::thread &thread : all) thread.join();
        function.drop(kernel);
        stream->set(false);
    }).detach();
    return OK;
}

typedef std::vector<std::function<void(Stream *)>> Graph;
int cuStreamBeginCapture_v2(Stream *stream, int) {
    stream->graph = new Graph;
    return OK;
}
int cuStreamEndCapture(Stream *stream, Graph **graph) {
    *graph = stream->graph;
    stream->graph = nullptr;
    return OK;
}
int cuGraphInstantiateWithFlags(Graph **to, Graph *graph, Address) {
    *to = new Graph(*graph);
    return OK;
}
int cuGraphLaunch(Graph *graph, Stream *stream) {
    for (const auto &launch : *graph) launch(stream);
    return OK;
}
int cuGraphDestroy(Graph *graph) {
    delete graph;
    return OK;
}
int cuGraphExecDestroy(Graph *graph) { return cuGraphDestroy(graph); }

} // extern "C"
