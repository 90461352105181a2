// The call of a type's handlers in a linked kernel (linked_api.cuh). The runtime includes it for LinkedCtx.
#pragma once
#include "ctx.cuh"

// The runtime's context for any type. Its sends, and the rest of a long message, lie in the buffer of rf_linked_with_sends().
struct LinkedCtx : Ctx<RINGFLEET_MAX_SENDS_LIMIT, RINGFLEET_MESSAGE_SLOTS_MAX> {
    const LinkedType *type = nullptr;

    RF_FN LinkedCtx(const Envelope &incoming, u64 stamp) : Ctx(incoming, stamp) {}
};

// The handlers get a context of their own, whose fields can stay in registers.
template <class A> RF_FN u32 handle_linked(void *state, LinkedCtx &outer) {
    const Envelope m = outer.message;
    typename A::Context ctx(m, outer.hlc);
    ctx.keep = outer.keep, ctx.tag = outer.tag, ctx.tables = outer.tables;
    ctx.out = outer.out, ctx.rest_in = outer.rest_in, ctx.rest_out = {outer.rest_out.words, (A::SLOTS - 1) * 4};
    const u32 fault = A::handle(*static_cast<typename A::State *>(state), m, ctx);
    outer.sends = ctx.sends, outer.fault = ctx.fault, outer.site = ctx.site, outer.timers = ctx.timers;
    outer.stopped = ctx.stopped, outer.replied = ctx.replied;
#pragma unroll 1
    for (u32 k = 0; k < ctx.sends; k++) {
        u32 combiner = 0;
        if constexpr (A::COMBINES) combiner = A::combiner_of(ctx.out[k].envelope.kind);
        ctx.out[k].combiner = combiner;
    }
    return fault;
}
