
// One handler invocation per thread, as in the persistent kernel: the same register limit, and the state and the sends in variables.
// It exists to be compiled and measured, and is never launched.
template <class A>
RF_FN void handle_one(uint4 *states, const Envelope *messages, u64 hlc, Keep *keeps, u64 *rest, Outgoing *sent, u32 *results) {
    constexpr u32 WORDS = sizeof(typename A::State) / 16, REST = (A::SLOTS - 1) * 4;
    const u32 me = threadIdx.x;
    union {
        uint4 words[WORDS];
        typename A::State state;
    } record;
#pragma unroll
    for (u32 w = 0; w < WORDS; w++) record.words[w] = states[me * WORDS + w];
    if (hlc == 0) A::init(record.state);
    const Envelope message = messages[me];
    typename A::Context ctx(message, hlc);
    ctx.keep = keeps + me;
    ctx.tag = results[me];
#if RF_TABLES
    ctx.tables = reinterpret_cast<const TableEntry *>(rest[me]);
#endif
    if constexpr (A::SLOTS > 1)
        for (u32 w = 0; w < REST; w++) ctx.rest_in[w] = rest[w];
    results[me] = A::handle(record.state, message, ctx) | ctx.site << 8 | ctx.stopped << 4 | ctx.replied << 5;
#pragma unroll 1
    for (u32 k = 0; k < ctx.sends; k++) {
        sent[k] = ctx.out[A::MAX_SENDS == 1 ? 0 : k];
        if constexpr (A::SLOTS > 1)
            for (u32 w = 0; w < REST; w++) rest[k * REST + w] = ctx.rest_out[k][w];
    }
#pragma unroll
    for (u32 w = 0; w < WORDS; w++) states[me * WORDS + w] = record.words[w];
}

extern "C" __global__ void __launch_bounds__(RF_THREADS, 1)
    ringfleet_handler(uint4 *states, const Envelope *messages, u64 hlc, Keep *keeps, u64 *rest, Outgoing *sent, u32 *results) {
    handle_one<type_0::Type>(states, messages, hlc, keeps, rest, sent, results);
}
