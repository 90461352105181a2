// A host program that makes the mistakes which the emulator must notice. It calls the driver directly, past Ringfleet's own precautions.
//
//   probe SOURCE kernel NAME BUG    runs a kernel of probe.cu, and prints its result
//   probe SOURCE beside CALL MS     makes a call beside the persistent kernel, which is told to stop when it returns or after MS;
//                                   prints which came first
//   probe SOURCE stopped CALL       makes a call when the persistent kernel has been told to stop
//   probe SOURCE stacks             prints what stacks cost
#include <atomic>
#include <cstdio>
#include <cstdlib>
#include <fstream>
#include <iterator>
#include <string>
#include <thread>
#include <unistd.h>

typedef void *Handle;

extern "C" {
int nvrtcCreateProgram(Handle *, const char *, const char *, int, const char **, const char **);
int nvrtcCompileProgram(Handle, int, const char **);
int nvrtcGetCUBINSize(Handle, size_t *);
int nvrtcGetCUBIN(Handle, char *);
int cuInit(unsigned);
int cuCtxSynchronize();
int cuCtxSetLimit(int, size_t);
int cuMemGetInfo_v2(size_t *, size_t *);
int cuMemAlloc_v2(Handle *, size_t);
int cuMemFree_v2(Handle);
int cuMemHostAlloc(Handle *, size_t, unsigned);
int cuMemFreeHost(Handle);
int cuMemHostRegister_v2(Handle, size_t, unsigned);
int cuMemHostUnregister(Handle);
int cuMemUnmap(Handle, size_t);
int cuMemcpyDtoHAsync_v2(void *, Handle, size_t, Handle);
int cuStreamCreate(Handle *, unsigned);
int cuStreamSynchronize(Handle);
int cuModuleLoadData(Handle *, const void *);
int cuModuleUnload(Handle);
int cuModuleGetGlobal_v2(Handle *, size_t *, Handle, const char *);
int cuModuleGetFunction(Handle *, Handle, const char *);
int cuFuncGetAttribute(int *, int, Handle);
int cuLaunchKernel(Handle, unsigned, unsigned, unsigned, unsigned, unsigned, unsigned, unsigned, Handle, void **, void **);
}

constexpr size_t PAGE = 4096;
constexpr int STACK_SIZE = 0, LOCAL_SIZE_BYTES = 3;

void check(int result) {
    if (result == 0) return;
    std::printf("error %d\n", result);
    std::exit(1);
}

struct Probe {
    std::string image;
    Handle module, stream, other_stream, memory, pinned, persistent;
    struct Params {
        volatile unsigned stop, has_started;
    } *params;

    explicit Probe(const char *path) {
        std::ifstream file(path);
        const std::string source(std::istreambuf_iterator<char>(file), {});
        Handle program;
        size_t bytes;
        check(nvrtcCreateProgram(&program, source.c_str(), path, 0, nullptr, nullptr));
        check(nvrtcCompileProgram(program, 0, nullptr));
        check(nvrtcGetCUBINSize(program, &bytes));
        image.resize(bytes);
        check(nvrtcGetCUBIN(program, image.data()));
        check(cuInit(0));
        check(cuModuleLoadData(&module, image.data()));
        check(cuModuleGetGlobal_v2((Handle *)&params, &bytes, module, "ringfleet_params"));
        check(cuModuleGetFunction(&persistent, module, "ringfleet_device"));
        check(cuStreamCreate(&stream, 1));
        check(cuStreamCreate(&other_stream, 1));
        check(cuMemAlloc_v2(&memory, PAGE));
        check(cuMemHostAlloc(&pinned, PAGE, 0));
    }

    int launch(Handle function, void **arguments = nullptr) { return cuLaunchKernel(function, 1, 1, 1, 128, 1, 1, 0, stream, arguments, nullptr); }

    int call(const std::string &name) {
        Handle made;
        if (name == "cuCtxSynchronize") return cuCtxSynchronize();
        if (name == "cuCtxSetLimit") return cuCtxSetLimit(STACK_SIZE, 4096);
        if (name == "cuMemAlloc") return cuMemAlloc_v2(&made, PAGE);
        if (name == "cuMemFree") return cuMemFree_v2(memory);
        if (name == "cuMemUnmap") return cuMemUnmap(memory, PAGE);
        if (name == "cuMemHostAlloc") return cuMemHostAlloc(&made, PAGE, 0);
        if (name == "cuMemFreeHost") return cuMemFreeHost(pinned);
        if (name == "cuMemHostRegister") return cuMemHostRegister_v2(pinned, PAGE, 0);
        if (name == "cuMemHostUnregister") return cuMemHostUnregister(pinned);
        if (name == "cuModuleLoadData") return cuModuleLoadData(&made, image.data());
        if (name == "cuModuleUnload") return cuModuleUnload(module);
        if (name == "cuStreamSynchronize") return cuStreamSynchronize(stream);
        if (name == "cuMemcpyDtoHAsync") return cuMemcpyDtoHAsync_v2(pinned, memory, PAGE, stream);
        if (name == "copy on another stream") return cuMemcpyDtoHAsync_v2(pinned, memory, PAGE, other_stream);
        return name == "nothing" ? 0 : -1;
    }

    void kernel(const char *name, unsigned bug) {
        Handle function;
        void *arguments[] = {&memory, &bug};
        check(cuModuleGetFunction(&function, module, name));
        check(launch(function, arguments));
        check(cuStreamSynchronize(stream));
        std::printf("%u\n", *(unsigned *)memory);
    }

    void beside(const char *name, int ms) {
        std::atomic<bool> has_returned(false);
        std::thread caller([&] {
            check(launch(persistent));
            check(call(name));
            has_returned = true;
        });
        while (params->has_started == 0) usleep(1000);
        for (; !has_returned && ms > 0; ms--) usleep(1000);
        std::puts(has_returned ? "returned" : "blocked");
        params->stop = 1;
        caller.join();
        check(cuCtxSynchronize());
    }

    void stopped(const char *name) {
        check(launch(persistent));
        params->stop = 1;
        check(call(name));
        check(cuCtxSynchronize());
    }

    void stacks() {
        const auto free_mib = [] {
            size_t free, total;
            check(cuMemGetInfo_v2(&free, &total));
            return (free + PAGE) >> 20;
        };
        int bytes;
        check(cuFuncGetAttribute(&bytes, LOCAL_SIZE_BYTES, persistent));
        params->stop = 1;
        std::printf("%d bytes, %zu MiB free", bytes, free_mib());
        const int launched = launch(persistent);
        check(cuCtxSynchronize());
        std::printf("; launch: %d, %zu MiB", launched, free_mib());
        const int reserved = cuCtxSetLimit(STACK_SIZE, 2 * bytes);
        std::printf("; twice the limit: %d, %zu MiB\n", reserved, free_mib());
    }
};

int main(int, char **arguments) {
    Probe probe(arguments[1]);
    const std::string task = arguments[2];
    if (task == "kernel") probe.kernel(arguments[3], std::atoi(arguments[4]));
    else if (task == "beside") probe.beside(arguments[3], std::atoi(arguments[4]));
    else if (task == "stopped") probe.stopped(arguments[3]);
    else if (task == "stacks") probe.stacks();
    else return 2;
}
