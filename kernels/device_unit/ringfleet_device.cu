#include "kernel.cuh"
#include "bench_seed.cuh"
