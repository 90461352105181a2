// The work of `ringfleet bench app montecarlo` as one fused kernel for each row, with cuRAND's Philox and normal numbers.
// Paths are in f32 and sums in f64, as there. It prints each row's name, its paths per second, and the mean of its first sum.
#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <curand_kernel.h>

constexpr int SUMS = 16, THREADS = 256, FACTORS = 8;

struct Contract {
    float strike, sign, drift, diffusion, shift, interest;
    int steps;
};
struct Loss {
    float linear[FACTORS], quadratic[FACTORS], offset, twist, threshold, spacing;
};
struct Path {
    float walk, first, prices, logs, walked, timed;
};

__device__ void advance(Path &path, const Contract &c, float step, float number) {
    path.walk += number;
    const float log = c.drift * step + c.diffusion * path.walk, price = expf(log);
    if (step == 1) path.first = number;
    path.prices += price, path.logs += log, path.walked += price * path.walk, path.timed += price * step;
}

__device__ void add_half(float (&to)[8], const Path &path, const Contract &c) {
    const float share = 1.0f / c.steps, average = path.prices * share, gain = c.sign * (average - c.strike);
    const float weight = c.shift == 0 ? 0.5f : 0.5f * expf(c.shift * (0.5f * c.steps * c.shift - path.walk));
    const float paid = gain > 0 ? weight : 0, walked = c.diffusion * path.walked * share, timed = path.timed * share;
    to[0] += paid * gain;
    to[1] += paid * average;
    to[2] += paid * path.first;
    to[3] += paid * (walked - c.diffusion * c.diffusion * timed);
    to[4] += paid * (c.sign * timed * share - gain);
    to[5] += paid * (c.interest * gain - c.sign * (c.drift * timed + 0.5f * walked));
    to[6] += weight * (c.steps == 1 ? average : fmaxf(c.sign * (expf(path.logs * share) - c.strike), 0));
    to[7] += paid * gain * gain;
}

// Four antithetic pairs.
__device__ void sample(const Contract &c, curandStatePhilox4_32_10_t &random, float (&sums)[SUMS]) {
    Path up = {}, down = {};
    float step = 0;
    for (int block = 0; block < c.steps; block++) {
        const float4 drawn = curand_normal4(&random);
        const float numbers[4] = {drawn.x, drawn.y, drawn.z, drawn.w};
#pragma unroll
        for (int at = 0; at < 4; at++) {
            step += 1;
            advance(up, c, step, c.shift + numbers[at]);
            advance(down, c, step, c.shift - numbers[at]);
            if (step != c.steps) continue;
            float mean[8] = {};
            add_half(mean, up, c);
            add_half(mean, down, c);
#pragma unroll
            for (int k = 0; k < 7; k++) sums[k] += mean[k], sums[7 + k] += mean[k] * mean[k];
            sums[14] += mean[0] * mean[6], sums[15] += mean[7];
            up = down = Path{}, step = 0;
        }
    }
}

// One scenario.
__device__ void sample(const Loss &model, curandStatePhilox4_32_10_t &random, float (&sums)[SUMS]) {
    float loss = 0;
#pragma unroll
    for (int first = 0; first < FACTORS; first += 4) {
        const float4 drawn = curand_normal4(&random);
        const float numbers[4] = {drawn.x, drawn.y, drawn.z, drawn.w};
#pragma unroll
        for (int at = 0; at < 4; at++) loss += numbers[at] * (model.linear[first + at] + model.quadratic[first + at] * numbers[at]);
    }
    if (loss <= model.threshold) return;
    const float weight = expf(model.offset - model.twist * loss), excess = weight * (loss - model.threshold);
#pragma unroll
    for (int k = 0; k < 8; k++) sums[k] = loss > model.threshold + model.spacing * k ? weight : 0;
    sums[8] = weight * weight, sums[9] = excess, sums[10] = excess * excess;
}

template <class Work> __global__ void simulate(Work work, int iterations, double *totals) {
    curandStatePhilox4_32_10_t random;
    curand_init(1, blockIdx.x * THREADS + threadIdx.x, 0, &random);
    double own[SUMS] = {};
    for (int iteration = 0; iteration < iterations; iteration++) {
        float sums[SUMS] = {};
        sample(work, random, sums);
#pragma unroll
        for (int k = 0; k < SUMS; k++) own[k] += sums[k];
    }
#pragma unroll
    for (int k = 0; k < SUMS; k++) {
        for (int half = 16; half != 0; half /= 2) own[k] += __shfl_down_sync(~0u, own[k], half);
        if (threadIdx.x % 32 == 0) atomicAdd(totals + k, own[k]);
    }
}

static void check(cudaError_t error) {
    if (error == cudaSuccess) return;
    std::fprintf(stderr, "error: %s\n", cudaGetErrorString(error));
    std::exit(1);
}

// The fastest of three runs counts.
template <class Work> static void measure(const char *name, Work work, int iterations, int samples, int paths) {
    int processors;
    double *totals, first;
    cudaEvent_t began, ended;
    check(cudaDeviceGetAttribute(&processors, cudaDevAttrMultiProcessorCount, 0));
    check(cudaMalloc(&totals, SUMS * sizeof(double)));
    check(cudaEventCreate(&began));
    check(cudaEventCreate(&ended));
    const int blocks = 24 * processors;
    float least_ms = 1e30f, ms;
    for (int run = 0; run < 3; run++) {
        check(cudaMemset(totals, 0, SUMS * sizeof(double)));
        check(cudaEventRecord(began));
        simulate<<<blocks, THREADS>>>(work, iterations, totals);
        check(cudaGetLastError());
        check(cudaEventRecord(ended));
        check(cudaEventSynchronize(ended));
        check(cudaEventElapsedTime(&ms, began, ended));
        least_ms = std::min(least_ms, ms);
    }
    check(cudaMemcpy(&first, totals, sizeof first, cudaMemcpyDeviceToHost));
    const double all = 1.0 * blocks * THREADS * iterations;
    std::printf("%s %.0f %.9f\n", name, all * paths / least_ms * 1000, first / all / samples);
}

int main() {
    measure("European", Contract{1, 1, 0.03f, 0.2f, 0, 0.05f, 1}, 4096, 4, 8);
    measure("Asian", Contract{1, 1, 0.03f / 16, 0.05f, 0, 0.05f, 16}, 256, 4, 8);
    Loss loss = {{}, {}, -2.7f, 2.3f, 0, 0.1f};
    std::fill_n(loss.linear, FACTORS, 0.35f);
    std::fill_n(loss.quadratic, FACTORS, 0.01f);
    measure("risk", loss, 2048, 1, 1);
}
