
// A wide handler with the body of each loop in its place, under the persistent kernel's register limit. It exists to be compiled and
// measured, and is never launched.
template <class Loop> RF_FN u32 rf_par(Wide &, const typename Loop::Env &env, u32 count, typename Loop::Sums &sums, u32 &site) {
    static_assert(sizeof(env) <= WIDE_ENV_BYTES && sizeof(sums) <= WIDE_SUMS_BYTES, "a loop fits its slot");
    u32 i = threadIdx.x;
    if constexpr (!__is_empty(typename Loop::Sums)) Loop::clear(sums);
    return Loop::stride(env, i, count, sums, site);
}
RF_FN void rf_wide_copy(Wide &, void *to, const void *from, u32 bytes) {
    if (threadIdx.x < bytes) static_cast<char *>(to)[threadIdx.x] = static_cast<const char *>(from)[threadIdx.x];
}
RF_FN void rf_wide_zero(Wide &, void *to, u32 bytes) {
    if (threadIdx.x < bytes) static_cast<char *>(to)[threadIdx.x] = 0;
}

extern "C" __global__ void __launch_bounds__(RF_THREADS, 1)
    ringfleet_handler(type_0::State *state, const Envelope *message, u64 hlc, void *const *memory, type_0::Type::Context *sent, u32 *result) {
    type_0::Type::Context ctx(*message, hlc);
    ctx.wide.scratch = static_cast<unsigned char *>(memory[0]);
    ctx.payload = memory[1];
    ctx.outbox = static_cast<unsigned char *>(memory[2]);
    ctx.keep = static_cast<Keep *>(memory[3]);
#if RF_TABLES
    ctx.tables = static_cast<const TableEntry *>(memory[4]);
#endif
    ctx.tag = *result;
    *result = type_0::Type::handle(*state, *message, ctx);
    memcpy(sent, &ctx, sizeof(ctx));
}
