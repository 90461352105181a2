// The page pool: device memory that all workers share for overflow queues and timers (C9).
//
// A worker first reserves a page in `PoolHeader::pages`, then claims a free one by random probing. The host sets `pool_pages_usable` below
// `pool_pages`, so probing takes about 16 attempts when the pool is full, and never waits for another worker.
#pragma once
#include "keys.cuh"
#include "shared.cuh"

static constexpr u32 PAGE_BYTES = RF_POOL_PAGE_BYTES;

RF_FN PoolHeader *pool_of(const Params &p) { return reinterpret_cast<PoolHeader *>(p.pool_header); }
RF_FN char *pool_page(const Params &p, u32 page) { return reinterpret_cast<char *>(p.pool) + (u64)page * PAGE_BYTES; }
// 0: the page is free. Otherwise the number of the next page in its queue plus one, or NONE.
RF_FN u32 *page_link(const Params &p, u32 page) { return reinterpret_cast<u32 *>(p.pool_links) + page; }

// Adds up to `wanted` to a counter without leaving it above `limit`. Returns the amount added.
RF_FN u32 reserve_up_to(u32 *counter, u32 wanted, u32 limit) {
    if (load_relaxed(counter) >= limit) return 0;
    const u32 before = atomicAdd(counter, wanted), granted = before < limit ? min(wanted, limit - before) : 0;
    if (granted != wanted) atomicSub(counter, wanted - granted);
    return granted;
}

// Returns a page, or NONE if `limit` pages are in use.
RF_SLOW u32 allocate_page(const Params &p, u32 limit) {
    if (reserve_up_to(&pool_of(p)->pages, 1, limit) == 0) return NONE;
    for (u64 probe = (u64)atomicAdd(&pool_of(p)->allocations, 1) << 32;; probe++) {
        const u32 page = (u32)mul_high(mix64(probe), p.pool_pages);
        if (atomicCAS(page_link(p, page), 0, NONE) != 0) continue;
        // Acquire: pairs with the fence in free_page().
        fence_gpu();
        return page;
    }
}

// Call behind a barrier with all threads that used the page.
RF_SLOW void free_page(const Params &p, u32 page) {
    // Release: accesses to the page are complete before its next owner writes it.
    fence_gpu();
    store_relaxed(page_link(p, page), 0u);
    atomicSub(&pool_of(p)->pages, 1);
}

RF_FN void copy_message(void *to, const void *from) {
    uint4 words[4];
#pragma unroll
    for (u32 q = 0; q < 4; q++) words[q] = static_cast<const uint4 *>(from)[q];
#pragma unroll
    for (u32 q = 0; q < 4; q++) static_cast<uint4 *>(to)[q] = words[q];
}
