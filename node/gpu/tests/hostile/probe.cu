// Kernels that test the emulator (probe.cpp). Each has a bug that `bug` turns on, and leaves 0 in `wrong` if its result is right.
// They run as one block of THREADS threads.
constexpr unsigned THREADS = 128;

struct Shared {
    unsigned count, progress[THREADS / 32], table[8], behind[8];
};

__device__ Shared &cleared_shared() {
    extern __shared__ __align__(128) unsigned char block_memory[];
    Shared &s = *reinterpret_cast<Shared *>(block_memory);
    if (threadIdx.x == 0) s = {};
    __syncthreads();
    return s;
}

// The bug: one atomic reads the counter, and another writes it.
extern "C" __global__ void split_atomic(unsigned *wrong, unsigned bug) {
    Shared &s = cleared_shared();
    if (bug) atomicExch(&s.count, atomicAdd(&s.count, 0) + 1);
    else atomicAdd(&s.count, 1);
    __syncthreads();
    if (threadIdx.x == 0) *wrong = s.count != THREADS;
}

// The bug: a plain increment of shared memory.
extern "C" __global__ void plain_increment(unsigned *wrong, unsigned bug) {
    Shared &s = cleared_shared();
    if (bug) s.count++;
    else atomicAdd(&s.count, 1);
    __syncthreads();
    if (threadIdx.x == 0) *wrong = s.count != THREADS;
}

// The bug: without a barrier, it assumes that no warp gets 100 iterations ahead of another.
extern "C" __global__ void warps_in_step(unsigned *wrong, unsigned bug) {
    Shared &s = cleared_shared();
    const unsigned warp = threadIdx.x / 32;
    for (unsigned round = 1; round <= 400; round++) {
        if (threadIdx.x % 32 == 0) {
            atomicExch(&s.progress[warp], round);
            if (round > atomicAdd(&s.progress[warp ^ 1], 0) + 100) *wrong = 1;
        }
        __syncwarp();
        if (!bug && round % 50 == 0) __syncthreads();
    }
}

// The first of the lanes that are converged counts for all. The bug: it counts only itself.
extern "C" __global__ void lone_lane(unsigned *wrong, unsigned bug) {
    Shared &s = cleared_shared();
    const unsigned lanes = __activemask();
    if (threadIdx.x % 32 + 1 == __ffs(lanes)) atomicAdd(&s.count, bug ? 1 : __popc(lanes));
    __syncthreads();
    if (threadIdx.x == 0) *wrong = s.count != THREADS;
}

// The opposite bug: it assumes that the whole warp is converged.
extern "C" __global__ void whole_warp(unsigned *wrong, unsigned bug) {
    Shared &s = cleared_shared();
    for (unsigned round = 0; round < 32; round++) {
        const unsigned lanes = __activemask();
        if (threadIdx.x % 32 + 1 == __ffs(lanes)) atomicAdd(&s.count, bug ? 32 : __popc(lanes));
        __syncthreads();
    }
    if (threadIdx.x == 0) *wrong = s.count != 32 * THREADS;
}

// x86 tolerates the next three bugs.
extern "C" __global__ void misaligned_load(unsigned *wrong, unsigned bug) {
    const char *table = reinterpret_cast<const char *>(cleared_shared().table);
    *wrong = *reinterpret_cast<const unsigned *>(table + 4 - bug);
}

extern "C" __global__ void long_shift(unsigned *wrong, unsigned bug) { *wrong = cleared_shared().count << (31 + bug); }

extern "C" __global__ void index_past_the_end(unsigned *wrong, unsigned bug) { *wrong = cleared_shared().table[7 + bug]; }

// The order in which the threads pass an atomic, as a hash.
extern "C" __global__ void order(unsigned *hash, unsigned) {
    atomicAdd(hash, (atomicAdd(&cleared_shared().count, 1) + 1) * (threadIdx.x * threadIdx.x * 0x9e3779b9u >> 7));
}

// A stand-in for the persistent kernel, with the names that the driver looks at.
constexpr unsigned WORKERS = 0, REACH_BLOCK = 0;
struct Params {
    volatile unsigned stop, has_started;
    unsigned rounds_max, steal_reach;
};
extern "C" __constant__ Params ringfleet_params = {};
__device__ const Params *device_of(const Params &p) { return &p; }
__device__ const Params *host_of(const Params &p) { return &p; }

extern "C" __global__ void ringfleet_device() {
    ringfleet_params.has_started = 1;
    while (ringfleet_params.stop == 0) __nanosleep(200);
}
