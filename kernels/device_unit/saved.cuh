// Keeps variables on the stack during a rare call.
//
// A called function that uses all registers leaves none for its caller's variables. ptxas then spills them for their whole lives, so every
// round pays for a call that few rounds make. A volatile copy ends a variable's life before the call, and begins a new one behind it.
// `tests/device/plain_path.py --list` shows what is still spilled.
#pragma once
#include "hot.cuh"

template <class Call> RF_FN void with_saved(Call call) { call(); }
template <class Call, class T, class... Rest> RF_FN void with_saved(Call call, T &variable, Rest &...rest) {
    const volatile T copy = variable;
    with_saved(call, rest...);
    variable = copy;
}

// Runs `call`, which must not change the variables. Leaving one out costs time, and changes no result.
#if RF_HOT
#define RF_WITH_SAVED(call, ...) with_saved([&] { call; }, __VA_ARGS__)
#else
// A fast-compile build inlines nothing, so a reference to a variable would keep it on the stack for good.
#define RF_WITH_SAVED(call, ...) call
#endif
