// The peer of `bench app wavesim`: the same fourth-order step on a square grid, with tiles in shared memory, replayed as a CUDA graph.
// It has no sources. Prints cell updates per second, and writes the field after its first graph to a file; wavesim.py builds it.
#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <vector>

#define OK(call) \
    if (const cudaError_t error = (call)) return std::fprintf(stderr, "%s: %s\n", #call, cudaGetErrorString(error)), 1

// A block of WIDE x DEEP threads updates WIDE x HIGH cells. Rows have PAD zeroes at each end, which keeps them aligned.
constexpr int WIDE = 64, HIGH = 16, DEEP = 4, HALO = 2, PAD = 32, STEPS = 100;

__global__ void step(float *__restrict__ next, const float *__restrict__ now, const float *__restrict__ medium,
                     const float *__restrict__ damping, int pitch) {
    __shared__ float tile[HIGH + 2 * HALO][WIDE + 2 * HALO];
    const int left = blockIdx.x * WIDE, top = blockIdx.y * HIGH;
    for (int y = threadIdx.y; y < HIGH + 2 * HALO; y += DEEP)
        for (int x = threadIdx.x; x < WIDE + 2 * HALO; x += WIDE) tile[y][x] = now[(top + y) * pitch + PAD - HALO + left + x];
    __syncthreads();
    const int x = threadIdx.x + HALO;
#pragma unroll
    for (int row = 0; row < HIGH; row += DEEP) {
        const int y = row + threadIdx.y + HALO, at = (top + y) * pitch + PAD + left + threadIdx.x;
        const float near = (tile[y - 1][x] + tile[y + 1][x]) + (tile[y][x - 1] + tile[y][x + 1]);
        const float far = (tile[y - 2][x] + tile[y + 2][x]) + (tile[y][x - 2] + tile[y][x + 2]);
        const float g = damping[top + y - HALO] * damping[left + threadIdx.x];
        next[at] = g * (2 * tile[y][x] + medium[at] * (-60 * tile[y][x] + 16 * near - far) - g * next[at]);
    }
}

int main(int count, char **arguments) {
    const int side = count == 3 ? std::atoi(arguments[1]) : 0, pitch = side + 2 * PAD;
    if (side < WIDE || side > 16384 || side % WIDE != 0) return std::fprintf(stderr, "usage: SIDE FILE; 64 divides SIDE\n"), 2;
    const size_t cells = size_t(pitch) * (side + 2 * HALO), bytes = cells * sizeof(float);
    std::vector<float> field(cells), speeds(cells, 0.016f), edges(side, 0.999f);
    for (int y = 0; y < side; y++)
        for (int x = 0; x < side; x++) field[size_t(y + HALO) * pitch + PAD + x] = (7 * y + 3 * x) % 11 - 5;
    float *even, *odd, *medium, *damping;
    for (float **array : {&even, &odd, &medium, &damping}) OK(cudaMalloc(array, bytes));
    OK(cudaMemcpy(even, field.data(), bytes, cudaMemcpyDefault));
    OK(cudaMemcpy(odd, field.data(), bytes, cudaMemcpyDefault));
    OK(cudaMemcpy(medium, speeds.data(), bytes, cudaMemcpyDefault));
    OK(cudaMemcpy(damping, edges.data(), side * sizeof(float), cudaMemcpyDefault));

    cudaStream_t stream;
    cudaGraph_t graph;
    cudaGraphExec_t replay;
    OK(cudaStreamCreate(&stream));
    OK(cudaStreamBeginCapture(stream, cudaStreamCaptureModeGlobal));
    const dim3 blocks(side / WIDE, side / HIGH), threads(WIDE, DEEP);
    for (int n = 0; n < STEPS; n++) step<<<blocks, threads, 0, stream>>>(n % 2 ? even : odd, n % 2 ? odd : even, medium, damping, pitch);
    OK(cudaStreamEndCapture(stream, &graph));
    OK(cudaGraphInstantiateWithFlags(&replay, graph, 0));

    cudaEvent_t began, ended;
    OK(cudaEventCreate(&began));
    OK(cudaEventCreate(&ended));
    float best_ms = 1e9, ms;
    // The fastest counts, so the first ones warm the GPU up.
    for (int repeat = 0; repeat < 20; repeat++) {
        OK(cudaEventRecord(began, stream));
        OK(cudaGraphLaunch(replay, stream));
        OK(cudaEventRecord(ended, stream));
        OK(cudaEventSynchronize(ended));
        OK(cudaEventElapsedTime(&ms, began, ended));
        best_ms = std::min(best_ms, ms);
        if (repeat == 0) OK(cudaMemcpy(field.data(), even, bytes, cudaMemcpyDefault));
    }
    FILE *file = std::fopen(arguments[2], "wb");
    if (file == nullptr) return std::perror(arguments[2]), 1;
    const int corner = std::min(side, 256);
    for (int y = 0; y < corner; y++) std::fwrite(&field[size_t(y + HALO) * pitch + PAD], sizeof(float), corner, file);
    std::printf("%.0f\n", 1e3 * STEPS * side * side / best_ms);
    return std::fclose(file) != 0;
}
