// libcuda.so, libnvrtc.so, libnvJitLink.so and NVSHMEM (nvshmem.h) in one, whose GPUs are CPUs: as much of each as Ringfleet calls. A "cubin" is a library for the CPU, made by the
// C++ compiler from the same device code with gpu.h in CUDA's place. A relocatable one is an object file.
#include <atomic>
#include <chrono>
#include <condition_variable>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <dlfcn.h>
#include <fcntl.h>
#include <fstream>
#include <functional>
#include <iterator>
#include <link.h>
#include <map>
#include <mutex>
#include <set>
#include <string>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <thread>
#include <unistd.h>
#include <vector>

#include "launch.h"

typedef unsigned long long Address;
typedef std::string Text;

namespace {

enum Result {
    OK = 0, INVALID = 1, NO_MEMORY = 2, BAD_IMAGE = 200, NOT_FOUND = 500, NOT_READY = 600, ILLEGAL_ADDRESS = 700, OUT_OF_RESOURCES = 701,
    UNKNOWN = 999
};
enum Attribute {
    MULTIPROCESSORS = 16, WATCHDOG = 17, RESIDENT_THREADS = 39, CAPABILITY_MAJOR = 75, CAPABILITY_MINOR = 76, SHARED_BYTES = 97,
    SHAREABLE = 103, CLUSTERS = 120, LAST_OF_CUDA_12_0 = 129, MPS = 133
};
constexpr int FUNCTION_LOCAL_BYTES = 3, LIMIT_STACK_BYTES = 0, COMPILATION_FAILED = 6;
// Of the persistent kernel, unless a fault rule says otherwise.
constexpr size_t KERNEL_STACK_BYTES = 2048;
// For a missing device: a code that no released driver has, as a newer driver may return.
constexpr int NO_DEVICE = 54321;

// With RINGFLEET_EMULATED_MODEL=t4 the GPUs are T4s, and else H200s. Both have fewer multiprocessors than the real ones.
bool is_t4() {
    const char *model = std::getenv("RINGFLEET_EMULATED_MODEL");
    return model != nullptr && model == Text("t4");
}

// Such as 12000. Whatever it is, this library has only functions that the driver of CUDA 12.0 has.
int driver_version() {
    const char *version = std::getenv("RINGFLEET_EMULATED_DRIVER");
    return version == nullptr ? 99000 : std::atoi(version);
}

// GPUs from the third on are unusual, for tests of `doctor`.
enum Unusual { SMALL_GPU = 2, DISPLAY_GPU, MPS_GPU, TINY_GPU, OLD_GPU };
int shared_bytes(int device) { return (is_t4() ? 64 : device == SMALL_GPU ? 99 : device == TINY_GPU ? 32 : 227) << 10; }
thread_local int current_device = 0;

// The blocks that a GPU holds at once: by default three workers and the router.
unsigned multiprocessors() {
    const char *count = std::getenv("RINGFLEET_EMULATED_MULTIPROCESSORS");
    return count == nullptr ? 4 : std::atoi(count);
}

int gpus() {
    const char *count = std::getenv("RINGFLEET_EMULATED_GPUS");
    return count == nullptr ? 1 : std::atoi(count);
}

// Whether device code is built with sanitizers, and yields at plain loads and stores too.
bool is_checked() {
    const char *build = std::getenv("RINGFLEET_EMULATED_BUILD");
    return build != nullptr && build == Text("checked");
}

// A bug to plant in our device code: a file, a text in it and its replacement, one per line. Empty: none.
Text planted() {
    const char *edit = std::getenv("RINGFLEET_EMULATED_EDIT");
    return edit == nullptr ? "" : edit;
}

Text read(const Text &path) {
    std::ifstream file(path, std::ios::binary);
    return {std::istreambuf_iterator<char>(file), {}};
}

void write(const Text &path, const Text &text) { std::ofstream(path, std::ios::binary) << text; }

void append(const Text &path, const Text &line) { std::ofstream(path, std::ios::app) << line + "\n"; }

// Ends the process. The file in RINGFLEET_EMULATED_ERRORS fails the test, even if that expects to lose a device process.
[[noreturn]] void fail(const Text &why) {
    std::fprintf(stderr, "emulated GPU: %s\n", why.c_str());
    if (const char *errors = std::getenv("RINGFLEET_EMULATED_ERRORS")) append(errors, why);
    std::abort();
}

// The schedules of a launch follow from RINGFLEET_SEED and the number of launches before it.
unsigned long long next_seed() {
    static std::atomic<unsigned long long> launches(0);
    const char *chosen = std::getenv("RINGFLEET_SEED");
    char *end = nullptr;
    const unsigned long long seed = chosen == nullptr ? 1 : std::strtoull(chosen, &end, 10);
    if (chosen != nullptr && (end == chosen || *end != 0)) fail("RINGFLEET_SEED is not a number");
    return seed + launches++ * 0xd1342543de82ef95;
}

// Excludes other threads and processes.
struct FileLock {
    const int file;
    explicit FileLock(const Text &path) : file(open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0666)) { flock(file, LOCK_EX); }
    ~FileLock() {
        // A process that was forked meanwhile may still have the descriptor.
        flock(file, LOCK_UN);
        close(file);
    }
};

// Appends a line to the file in RINGFLEET_EMULATED_LOG, by which tests count the calls of all processes.
void log_call(const Text &line) {
    if (const char *log = std::getenv("RINGFLEET_EMULATED_LOG")) append(log, line);
}

Text own_file() {
    Dl_info info;
    dladdr((void *)&own_file, &info);
    return info.dli_fname;
}

// Where this library lies, and gpu.h beside it.
Text folder() { return own_file().substr(0, own_file().rfind('/')); }

// The major version of CUDA that this copy of the library stands for.
int series() { return own_file().substr(own_file().rfind('.')) == ".12" ? 12 : 13; }

} // namespace

#include "context.h"

namespace {

// The places in our device code where the emulator steps in.
struct Patch {
    const char *file, *from, *to;
};
constexpr Patch PATCHES[] = {
    {"router.cuh", "asm volatile(\"bar.sync %0,%1;\" ::\"r\"(barrier), \"r\"(threads) : \"memory\")", "emulator::wait_at(barrier, threads)"},
    // The key table with the atomics of the GPU, not those of the host tests.
    {"keys.cuh", "#if defined(__CUDACC__)\nRF_FN KeyGroup load_group", "#if 1\nRF_FN KeyGroup load_group"},
    // Warps of a GPU run side by side, so the time of one warp's handlers must not include those of another.
    {"timing.cuh", "ns_since(times.turn_began_ns[warp])", "(u32)(emulator::warp_ticks() - times.turn_began_ns[warp])"},
    {"timing.cuh", "times.turn_began_ns[warp] = timer_ns()", "times.turn_began_ns[warp] = emulator::warp_ticks()"},
    {"run.cuh", "if (fault == FAULT_NONE) fault = ctx.fault;", "emulator::delay_handler(m.kind); if (fault == FAULT_NONE) fault = ctx.fault;"},
    {"tokens.cuh", "stage_store(s, j, e);", "words[0] ^= emulator::corrupts(e.kind, is_last); stage_store(s, j, e);"},
    {"ctx.cuh", "both.body = body;", "both.body = body; both.words[0] ^= bytes != 0 && emulator::corrupts(kind, flags & RINGFLEET_FLAG_REPLY);"},
};

// Lets the driver look at the launch parameters of the persistent kernel.
constexpr char PERSISTENT[] = R"(
EMULATOR_API bool emulator_is_ending() {
    const Params &p = ringfleet_params;
    return p.rounds_max != 0 || device_of(p)->stop != 0 || host_of(p)->stop != 0;
}
EMULATOR_API bool emulator_steals() { return ringfleet_params.steal_reach != REACH_BLOCK; }
EMULATOR_API unsigned emulator_router() { return WORKERS; }
)";

bool replace(Text &text, const Text &from, const Text &to) {
    const size_t at = text.find(from);
    if (at != Text::npos) text.replace(at, from.size(), to);
    return at != Text::npos;
}

// Moves `at` behind the next `wanted`, if there is one.
bool skip_past(const Text &text, size_t &at, const Text &wanted) {
    const size_t found = text.find(wanted, at);
    if (found != Text::npos) at = found + wanted.size();
    return found != Text::npos;
}

// Runs a shell command that makes `out` from these files, and gives that, or nothing. Keeps the result by the hash of all inputs, so that
// tests which start with an empty kernel cache need not wait for the C++ compiler.
Text make(const Text &recipe, const std::map<Text, Text> &files, Text &log) {
    Text inputs = recipe;
    for (const auto &[name, text] : files) inputs += name + '\0' + text + '\0';
    const char *chosen = std::getenv("RINGFLEET_EMULATED_CACHE");
    const Text cache = chosen != nullptr ? chosen : folder() + "/kernels";
    const Text kept = cache + "/" + std::to_string(std::hash<Text>()(inputs));
    mkdir(cache.c_str(), 0777);
    if (access(kept.c_str(), F_OK) != 0) {
        Text into = kept + "-XXXXXX";
        if (mkdtemp(into.data()) == nullptr) fail("cannot make a folder in " + cache);
        for (const auto &[name, text] : files) write(into + "/" + name, text);
        // The shell holds the lock and stores the result, so a build is neither lost nor repeated if this process ends first.
        const Text command = "kept='" + kept + "' into='" + into + "'; cd \"$into\" || exit; exec 9>\"$kept.lock\"; flock 9; " +
                             "[ -e \"$kept\" ] || { { " + recipe + "; } 2>\"$kept.log\" && mv out \"$kept\"; }; rm -r \"$into\"";
        if (std::system(command.c_str()) != 0) return "";
    }
    log = read(kept + ".log");
    return read(kept);
}

// One run of the linker.
struct Link {
    std::map<Text, Text> objects;
    Text log, image;
};

struct Program {
    Text main, log, image;
    std::map<Text, Text> headers;

    // What launches the kernels that are part of it.
    Text launchers() const {
        Text found;
        std::set<Text> seen;
        std::vector<Text> left = {main};
        while (!left.empty()) {
            const Text text = left.back();
            left.pop_back();
            for (size_t at = 0; skip_past(text, at, "#include \"");) {
                const auto header = headers.find(text.substr(at, text.find('"', at) - at));
                if (header != headers.end() && seen.insert(header->first).second) left.push_back(header->second);
            }
            for (size_t at = 0; skip_past(text, at, "__global__ void ");) {
                if (text.compare(at, 17, "__launch_bounds__") == 0) skip_past(text, at, ") ");
                const Text name = text.substr(at, text.find('(', at) - at);
                found += "EMULATOR_API void *emulator_pack_" + name + "(void **from) { return emulator::pack(" + name +
                         ", from); }\n";
                if (name == "ringfleet_device") found += PERSISTENT;
            }
        }
        return found;
    }

    // Turns the CUDA source into C++, whose main file is among the headers afterwards.
    void translate(const faults::Facts &facts) {
        const bool is_ours = headers.count("memory.cuh") != 0;
        headers.erase("stdint.h");
        headers.erase("stddef.h");
        if (is_ours) {
            headers["memory.cuh"] = read(folder() + "/memory.cuh");
            std::vector<Patch> patches(std::begin(PATCHES), std::end(PATCHES));
            const std::vector<Text> edit = faults::split(planted(), '\n');
            if (edit.size() == 3) patches.push_back({edit[0].c_str(), edit[1].c_str(), edit[2].c_str()});
            else if (!edit.empty()) fail("RINGFLEET_EMULATED_EDIT needs three lines: a file, a text and its replacement");
            for (const Patch &patch : patches)
                if (!replace(headers[patch.file], patch.from, patch.to)) fail(patch.file + Text(" no longer has `") + patch.from + "`");
        }
        Text all = "#include \"gpu.h\"\n" + Text(is_ours ? "#include \"memory.cuh\"\n" : "") + main + "\n" + launchers();
        // Of the objects of a linked kernel, only the runtime has the facts.
        if (facts.count("linked") == 0 || !launchers().empty()) {
            all += "EMULATOR_API const char emulator_facts[] = \"";
            for (const Text &fact : facts) all += fact + " ";
            all += "\";\n";
        }
        headers["main.cpp"] = all;
        for (auto &[name, text] : headers)
            replace(text, "extern __shared__ __align__(128) unsigned char block_memory[]",
                    "unsigned char *const block_memory = emulator::block->memory");
        for (const char *name : {"gpu.h", "block.h", "launch.h", "scheduler.o"}) headers[name] = read(folder() + "/" + name);
    }
};

struct Module {
    void *library;
    int gpu;
    faults::Facts facts;
    size_t stack_bytes; // of the persistent kernel

    template <class T> T symbol(const Text &name) const { return (T)dlsym(library, name.c_str()); }
};

struct Function {
    const Module *module;
    bool is_persistent;
    void *(*pack)(void **);

    size_t stack_bytes() const { return is_persistent ? module->stack_bytes : 0; }
};

struct Range {
    size_t bytes;
    bool is_shared; // other processes may have it
    int gpu;
};

// What is mapped, by its begin, and the physical memory behind each handle of cuMemCreate.
std::mutex ranges_lock;
std::map<Address, Range> &ranges = *new std::map<Address, Range>, &handles = *new std::map<Address, Range>;

void note(Address at, size_t bytes, bool shared) {
    std::lock_guard<std::mutex> held(ranges_lock);
    ranges[at] = {bytes, shared, current_device};
}

Range forget(std::map<Address, Range> &all, Address at) {
    std::lock_guard<std::mutex> held(ranges_lock);
    const auto entry = all.extract(at);
    return entry ? entry.mapped() : Range{0, false, current_device};
}

// Runs the blocks of a launch, and returns when all have ended.
void run_blocks(const Function &function, void *kernel, faults::Injector &injector, unsigned blocks, unsigned threads) {
    const auto run_block = function.module->symbol<void (*)(void *, emulator::Launch *, unsigned, unsigned)>("emulator_run");
    const unsigned at_once = std::min(multiprocessors(), blocks);
    std::atomic<unsigned> next(0), ended(0);
    const auto run = [&] {
        // The last block first: it is the router, which the host waits for.
        for (unsigned at; (at = next++) < blocks;) run_block(kernel, &injector, blocks - 1 - at, threads);
        ended++;
    };
    std::vector<std::thread> all;
    for (unsigned at = 0; at < at_once; at++) all.emplace_back(run);
    for (; function.is_persistent && faults::file() != nullptr && ended < at_once; usleep(5000)) injector.update();
    for (std::thread &thread : all) thread.join();
    function.module->symbol<void (*)(void *)>("emulator_drop")(kernel);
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
    // Ringfleet caches kernels by this version, which keeps the different builds of one source apart.
    *major = series(), *minor = 99 - is_checked() + (planted().empty() ? 0 : 2 + 2 * (std::hash<Text>()(planted()) % 100000000));
    return OK;
}
int nvJitLinkVersion(int *major, int *minor) { return nvrtcVersion(major, minor); }
int nvrtcCreateProgram(Program **to, const char *main, const char *, int count, const char *const *texts,
                       const char *const *names) {
    *to = new Program{main, "", "", {}};
    for (int at = 0; at < count; at++) (*to)->headers[names[at]] = texts[at];
    return OK;
}
int nvrtcCompileProgram(Program *program, int count, const char *const *options) {
    const faults::Facts facts = faults::facts_of({options, options + count});
    const bool is_linked = facts.count("linked") != 0;
    // NVRTC initialises the driver for its own cache.
    if (std::find(options, options + count, Text("--no-cache")) == options + count) log_call("cuInit by the compiler");
    const char *object = facts.count("prebuilt") != 0 ? "runtime" : program->headers.size() == 1 ? "table" : "handlers";
    log_call(Text("compile ") + (is_linked ? object : facts.count("fast") != 0 ? "fast" : "optimised"));
    if (const auto rule = faults::fire("compiler-hangs", facts, current_device)) rule->block();
    if (faults::fire("compiler-crashes", facts, current_device)) {
        std::signal(SIGSEGV, SIG_DFL);
        std::raise(SIGSEGV);
    }
    if (faults::fire("compiler-fails", facts, current_device)) {
        program->log = "error: injected by the emulator";
        return COMPILATION_FAILED;
    }
    Text passed = " -std=gnu++17 -fPIC -w -fno-strict-aliasing -fno-exceptions -fvisibility-inlines-hidden -O1";
    if (is_checked()) passed += " -fsanitize=thread,alignment,shift,bounds -fno-sanitize-recover=all --param=tsan-instrument-func-entry-exit=0";
    for (int at = 0; at < count; at++)
        if (std::strncmp(options[at], "-D", 2) == 0) passed += Text(" ") + options[at];
        else if (std::strcmp(options[at], "-arch=sm_75") == 0) passed += " -D__CUDA_ARCH__=750";
    // Unoptimised, a hundred workers are too slow for the device's timeouts.
    if (facts.count("optimised") == 0 && multiprocessors() <= 32) passed += " -O0";
    program->translate(facts);
    const Text finish = is_linked ? "mv main.o out" : "c++ -shared -o out main.o scheduler.o";
    program->image = make("c++" + passed + " -I. -c main.cpp && " + finish, program->headers, program->log);
    return program->image.empty() ? COMPILATION_FAILED : OK;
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

int nvJitLinkCreate(Link **to, unsigned count, const char *const *options) {
    if (std::find(options, options + count, Text("-no-cache")) == options + count) log_call("cuInit by the linker");
    *to = new Link;
    return OK;
}
int nvJitLinkAddData(Link *link, int, const char *object, size_t bytes, const char *) {
    link->objects.emplace(std::to_string(link->objects.size()) + ".o", Text(object, bytes));
    return OK;
}
int nvJitLinkComplete(Link *link) {
    log_call("link");
    if (faults::fire("linker-fails", {"linked"}, current_device)) {
        link->log = "error: injected by the emulator";
        return COMPILATION_FAILED;
    }
    link->objects["scheduler.o"] = read(folder() + "/scheduler.o");
    link->image = make("c++ -shared -o out *.o", link->objects, link->log);
    // Ringfleet would build a whole kernel instead, and the test would pass without this one.
    if (link->image.empty()) fail("linking failed: " + link->log);
    return OK;
}
int nvJitLinkDestroy(Link **link) {
    delete *link;
    return OK;
}
#define LINK_OUTPUT(name, field)                                                     \
    int nvJitLinkGet##name##Size(Link *link, size_t *bytes) {                        \
        *bytes = link->field.size();                                                 \
        return OK;                                                                   \
    }                                                                                \
    int nvJitLinkGet##name(Link *link, char *to) {                                   \
        std::memcpy(to, link->field.data(), link->field.size());                     \
        return OK;                                                                   \
    }
LINK_OUTPUT(LinkedCubin, image)
LINK_OUTPUT(ErrorLog, log)
LINK_OUTPUT(InfoLog, log)

int cuInit(unsigned) {
    settings();
    return enter(__func__);
}
int cuGetErrorString(int error, const char **text) {
    switch (error) {
    case NO_MEMORY: *text = "out of memory"; break;
    case ILLEGAL_ADDRESS: *text = "an illegal memory access was encountered"; break;
    case OUT_OF_RESOURCES: *text = "too many resources requested for launch"; break;
    default: *text = "an error of the emulated GPU";
    }
    return OK;
}
int cuDriverGetVersion(int *version) {
    *version = driver_version();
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
    if (what > LAST_OF_CUDA_12_0 && driver_version() < 12030) return INVALID;
    switch (what) {
    case MULTIPROCESSORS: *to = multiprocessors(); break;
    case RESIDENT_THREADS: *to = threads_per_multiprocessor(); break;
    case CAPABILITY_MAJOR: *to = is_t4() || device == OLD_GPU ? 7 : 9; break;
    case CAPABILITY_MINOR: *to = is_t4() ? 5 : 0; break;
    case WATCHDOG: *to = device == DISPLAY_GPU; break;
    case SHARED_BYTES: *to = shared_bytes(device); break;
    case SHAREABLE: *to = 1; break;
    case CLUSTERS: *to = !is_t4() && device != OLD_GPU; break;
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
    *bytes = memory_bytes();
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
int cuCtxSynchronize() {
    ENTER();
    wait_for_gpu(__func__);
    return context_error();
}
int cuCtxGetLimit(size_t *to, int limit) {
    ENTER();
    *to = stack_bytes();
    return limit == LIMIT_STACK_BYTES ? OK : INVALID;
}
int cuCtxSetLimit(int limit, size_t bytes) {
    ENTER();
    return limit == LIMIT_STACK_BYTES ? resize_stacks(__func__, bytes) : INVALID;
}

int cuMemGetInfo_v2(size_t *free, size_t *total) {
    ENTER();
    *free = free_bytes();
    *total = memory_bytes();
    return OK;
}
int cuMemAlloc_v2(Address *to, size_t bytes) {
    ENTER();
    wait_for_gpu(__func__);
    if (!charge(bytes)) return NO_MEMORY;
    const int result = map(to, bytes, PROT_READ | PROT_WRITE);
    note(*to, bytes, false);
    return result;
}
int cuMemFree_v2(Address at) {
    ENTER();
    const Range range = forget(ranges, at);
    wait_for_gpu(__func__, range.gpu);
    munmap((void *)at, range.bytes);
    refund(range.gpu, range.bytes);
    return OK;
}
// Whole pages are given back, so that memory that nobody uses costs nothing.
int cuMemsetD8_v2(Address at, unsigned char to, size_t bytes) {
    ENTER();
    const Address end = at + bytes, first = (at + 4095) & ~4095ull, last = end & ~4095ull;
    bool shared = false;
    {
        std::lock_guard<std::mutex> held(ranges_lock);
        const auto behind = ranges.upper_bound(at);
        if (behind != ranges.begin()) shared = std::prev(behind)->second.is_shared;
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
    ENTER();
    if (!charge(bytes)) return NO_MEMORY;
    const int file = memfd_create("emulated-gpu", MFD_CLOEXEC);
    *handle = (Address)file;
    std::lock_guard<std::mutex> held(ranges_lock);
    handles[*handle] = {bytes, true, current_device};
    return file >= 0 && ftruncate(file, (off_t)bytes) == 0 ? OK : NO_MEMORY;
}
int cuMemRelease(Address handle) {
    const Range range = forget(handles, handle);
    refund(range.gpu, range.bytes);
    close((int)handle);
    return OK;
}
int cuMemExportToShareableHandle(int *to, Address handle, int, Address) {
    *to = dup((int)handle);
    return *to >= 0 ? OK : NO_MEMORY;
}
int cuMemImportFromShareableHandle(Address *handle, void *file, int) {
    ENTER();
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
    ENTER();
    wait_for_gpu(__func__, forget(ranges, at).gpu);
    mmap((void *)at, bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED | MAP_NORESERVE, -1, 0);
    return OK;
}
int cuMemSetAccess(Address, size_t, const void *, size_t) { return enter(__func__); }
int cuMemHostAlloc(Address *to, size_t bytes, unsigned) {
    ENTER();
    wait_for_gpu(__func__);
    const int result = map(to, bytes, PROT_READ | PROT_WRITE);
    note(*to, bytes, false);
    return result;
}
int cuMemFreeHost(Address at) {
    ENTER();
    const Range range = forget(ranges, at);
    wait_for_gpu(__func__, range.gpu);
    munmap((void *)at, range.bytes);
    return OK;
}
int cuMemHostRegister_v2(void *, size_t, unsigned) {
    ENTER();
    wait_for_gpu(__func__);
    return OK;
}
int cuMemHostUnregister(void *) {
    ENTER();
    wait_for_gpu(__func__);
    return OK;
}
int cuMemHostGetDevicePointer_v2(Address *to, void *host, unsigned) {
    *to = (Address)host;
    return OK;
}
int cuMemcpyDtoH_v2(void *to, Address from, size_t bytes) {
    ENTER();
    std::memcpy(to, (void *)from, bytes);
    return OK;
}
int cuMemcpyDtoHAsync_v2(void *to, Address from, size_t bytes, Stream *stream) {
    ENTER();
    wait_for_queue(__func__, stream);
    std::memcpy(to, (void *)from, bytes);
    return OK;
}
int cuMemcpyHtoDAsync_v2(Address to, const void *from, size_t bytes, Stream *stream) {
    ENTER();
    wait_for_queue(__func__, stream);
    std::memcpy((void *)to, from, bytes);
    return OK;
}
int cuMemcpyPeerAsync(Address to, void *, Address from, void *, size_t bytes, Stream *stream) {
    ENTER();
    wait_for_queue(__func__, stream);
    std::memcpy((void *)to, (const void *)from, bytes);
    return OK;
}

int cuStreamCreate(Stream **stream, unsigned) {
    ENTER();
    *stream = new Stream;
    return OK;
}
// It does not wait, and the stream's kernel goes on; so the stream is never freed.
int cuStreamDestroy_v2(Stream *) { return OK; }
int cuStreamSynchronize(Stream *stream) {
    ENTER();
    wait_for_stream(__func__, stream);
    return context_error(stream->gpu);
}
int cuStreamQuery(Stream *stream) {
    ENTER();
    Held held(process.lock);
    return process.running.count(stream) != 0 ? NOT_READY : process.contexts[stream->gpu].error;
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
    wait_for_stream(__func__, stream);
    *event = std::chrono::steady_clock::now();
    return OK;
}
int cuEventElapsedTime(float *ms, Event *begin, Event *end) {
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

int cuModuleLoadData(Module **to, const void *image) {
    ENTER();
    wait_for_gpu(__func__);
    const ElfW(Ehdr) *head = (const ElfW(Ehdr) *)image;
    if (head->e_machine != EM_X86_64) return BAD_IMAGE;
    const size_t bytes = head->e_shoff + (size_t)head->e_shentsize * head->e_shnum;
    const int file = memfd_create("device-code", MFD_CLOEXEC);
    if (file < 0 || ::write(file, image, bytes) != (ssize_t)bytes) return NO_MEMORY;
    void *library = dlopen(("/proc/self/fd/" + std::to_string(file)).c_str(), RTLD_NOW | RTLD_LOCAL);
    if (library == nullptr) {
        const Text why = dlerror();
        // The emulator lacks a function. Ringfleet would fall back to another kernel, and the test would pass without this one.
        if (why.find("undefined symbol") != Text::npos) fail(why);
        std::fprintf(stderr, "emulated GPU: %s\n", why.c_str());
        return BAD_IMAGE;
    }
    Module *module = *to = new Module{library, current_device, {}, KERNEL_STACK_BYTES};
    for (const Text &fact : faults::split(module->symbol<const char *>("emulator_facts"), ' ')) module->facts.insert(fact);
    if (module->symbol<void *>("emulator_is_ending") == nullptr) return OK;
    if (const auto rule = faults::fire("stack", module->facts, current_device)) module->stack_bytes = rule->number("bytes", 0);
    return OK;
}
// The code stays: its last threads may be on their way out.
int cuModuleUnload(Module *module) {
    ENTER();
    wait_for_gpu(__func__, module->gpu);
    return OK;
}
int cuModuleGetGlobal_v2(Address *to, size_t *bytes, Module *module, const char *name) {
    ENTER();
    Dl_info info;
    const ElfW(Sym) *symbol = nullptr;
    void *at = module->symbol<void *>(name);
    if (at == nullptr || dladdr1(at, &info, (void **)&symbol, RTLD_DL_SYMENT) == 0) return NOT_FOUND;
    *to = (Address)at;
    *bytes = symbol->st_size;
    return OK;
}
int cuModuleGetFunction(Function **to, Module *module, const char *name) {
    ENTER();
    *to = new Function{module, name == Text("ringfleet_device"), module->symbol<void *(*)(void **)>(Text("emulator_pack_") + name)};
    return (*to)->pack != nullptr ? OK : NOT_FOUND;
}
int cuFuncGetAttribute(int *to, int attribute, Function *function) {
    ENTER();
    *to = attribute == FUNCTION_LOCAL_BYTES ? (int)function->stack_bytes() : 0;
    return OK;
}
int cuFuncSetAttribute(Function *, int, int bytes) { return bytes <= shared_bytes(current_device) ? OK : INVALID; }
int cuOccupancyMaxActiveBlocksPerMultiprocessor(int *blocks, Function *, int threads, size_t bytes) {
    *blocks = (size_t)threads <= threads_per_multiprocessor() && bytes <= (size_t)shared_bytes(current_device);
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
    ENTER();
    wait_for_stream(__func__, stream);
    const Module &module = *function->module;
    faults::Facts facts = module.facts;
    Running running = {stream->gpu, nullptr};
    unsigned router = 0;
    if (function->is_persistent) {
        if (module.symbol<bool (*)()>("emulator_steals")()) facts.insert("stealing");
        if (faults::fire("launch-fails", facts, stream->gpu)) return OUT_OF_RESOURCES;
        running.is_ending = module.symbol<bool (*)()>("emulator_is_ending");
        router = module.symbol<unsigned (*)()>("emulator_router")();
    }
    if (function->stack_bytes() > stack_bytes())
        if (const int error = resize_stacks("cuLaunchKernel with a larger stack", function->stack_bytes())) return error;
    Held held(process.lock);
    process.running[stream] = running;
    if (function->is_persistent) process.contexts[stream->gpu].facts = facts;
    facts.insert("running");
    std::thread([=, function = *function, kernel = function->pack(arguments), seed = next_seed()] {
        faults::Injector injector(facts, stream->gpu, router);
        injector.seed = seed;
        injector.fail = [](const char *what) { fail(what); };
        if (function.is_persistent) injector.update();
        run_blocks(function, kernel, injector, blocks, threads);
        Held held(process.lock);
        if (injector.is_killed) process.contexts[stream->gpu].error = ILLEGAL_ADDRESS;
        process.running.erase(stream);
        process.kernel_ended.notify_all();
    }).detach();
    if (settings().launches_block) process.kernel_ended.wait(held, [&] { return process.running.count(stream) == 0; });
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
