// The baseline of `bench score`'s network: a plain kernel with a thread per event, 64 bytes of state per card, and 3,104 weights in
// constant memory (16 -> 64 -> 32 -> 1). It has no messages, and events of one card race. Prints events per second; score.py builds it.
#include <algorithm>
#include <cstdint>
#include <cstdio>
#include <vector>

#define OK(call) \
    if (const cudaError_t error = (call)) return std::fprintf(stderr, "%s: %s\n", #call, cudaGetErrorString(error)), 1

constexpr uint32_t CARDS = 1 << 20, ROUNDS = 32;
__constant__ float W1[64][16], W2[32][64], W3[32];

__global__ void score(float *state, float *out, uint32_t cards, uint32_t round) {
    uint32_t n = blockIdx.x * blockDim.x + threadIdx.x, card = (n * 2654435761u + round) % cards;
    float f[16], first[64], total = 0;
    state[card * 16ull + (n + round) % 16] = state[card * 16ull + (n + round) % 16] * 0.75f + (n % 10000) / 1e4f;
#pragma unroll
    for (int i = 0; i < 16; i++) f[i] = state[card * 16ull + i];
#pragma unroll
    for (int o = 0; o < 64; o++) {
        float s = 0;
#pragma unroll
        for (int i = 0; i < 16; i++) s += W1[o][i] * f[i];
        first[o] = fmaxf(s, 0);
    }
    for (int o = 0; o < 32; o++) {
        float s = 0;
#pragma unroll
        for (int i = 0; i < 64; i++) s += W2[o][i] * first[i];
        total += W3[o] * fmaxf(s, 0);
    }
    out[n] = total;
}

int main() {
    std::vector<float> weights(2048);
    for (size_t i = 0; i < weights.size(); i++) weights[i] = (i * 2654435761u % 1000) / 2000.f - 0.25f;
    OK(cudaMemcpyToSymbol(W1, weights.data(), sizeof W1));
    OK(cudaMemcpyToSymbol(W2, weights.data(), sizeof W2));
    OK(cudaMemcpyToSymbol(W3, weights.data(), sizeof W3));
    float *state, *out, best_ms = 1e9;
    OK(cudaMalloc(&state, CARDS * 64));
    OK(cudaMalloc(&out, CARDS * 4));
    OK(cudaMemset(state, 0, CARDS * 64));
    cudaEvent_t began, ended;
    OK(cudaEventCreate(&began));
    OK(cudaEventCreate(&ended));
    // The fastest counts, so the first ones warm the GPU up.
    for (int repeat = 0; repeat < 20; repeat++) {
        OK(cudaEventRecord(began));
        for (uint32_t round = 0; round < ROUNDS; round++) score<<<CARDS / 256, 256>>>(state, out, CARDS, round);
        OK(cudaGetLastError());
        OK(cudaEventRecord(ended));
        OK(cudaEventSynchronize(ended));
        float ms;
        OK(cudaEventElapsedTime(&ms, began, ended));
        best_ms = std::min(best_ms, ms);
    }
    std::printf("%.0f\n", 1e3 * ROUNDS * CARDS / best_ms);
}
