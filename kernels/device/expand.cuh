// Expanding a packed run into a worker's ingress ring, and checking each of its messages (C2, C11).
//
// node/device/src/shm/runs.rs writes runs, and `Guard` in node/runs/src/run.rs states the checks. The columns are read straight from
// host memory, or from device memory if the copy engine has brought them there first. The router never waits for that copy.
//
// A row is a message. In a run of long messages all rows have the kind and bits of the base, and each fills several slots.
#pragma once
#include "rounds.cuh"

static constexpr u32 DEST_RUN = 1u << 31; // in the word beside a slot of the host's ring
static constexpr u32 RUN_FIELDS = 5;      // columns before the payloads
static constexpr u32 RUN_LONG = 63;       // in place of the payloads' width

RF_FN u32 field_width(u32 layout, u32 field) {
    const u32 code = layout >> 2 * field & 3;
    return code == 0 ? 0 : 1u << code;
}
RF_FN u64 low_bytes(u64 word, u32 bytes) { return bytes >= 8 ? word : word & ((1ull << 8 * bytes) - 1); }

// The rows of a run.
struct RunShape {
    u32 rows, row_slots, payload_bytes;
};
// In safe mode the host expands long messages (`HostPage::long_runs`).
RF_FN RunShape shape_of(const RunSlot &run) {
    const u32 width = run.layout >> 2 * RUN_FIELDS, bits = (u32)(run.base[3] >> 48), following = following_slots(bits);
    if (SAFE_MODE || width != RUN_LONG) return {run.count, 1, width};
    return {run.count / (following + 1), following + 1, following * RINGFLEET_PAYLOAD_BYTES_MAX + (bits & RINGFLEET_LEN_MASK)};
}

// Where the columns of a run can be read. `copied` is the position up to which the copy engine has filled its ring.
RF_FN const u64 *columns_of(const Params &p, const RunSlot &run, u64 copied) {
    const RunShape shape = shape_of(run);
    u32 words = (shape.rows * shape.payload_bytes + 7) / 8;
    for (u32 field = 0; field < RUN_FIELDS; field++) words += (shape.rows * field_width(run.layout, field) + 7) / 8;
    const u64 ring = p.copied_runs != 0 && run.position + words * 8 <= copied ? p.copied_runs : p.host_runs;
    return reinterpret_cast<const u64 *>(ring + (run.position & ((u64)p.host_ingress_slots * sizeof(Envelope) - 1)));
}

// A message that is not for the run's shard is addressed to no set: it keeps its positions, and its worker dead-letters it.
// The host has checked the length of long messages, and their slots stay one message.
RF_FN void check_message(const RunSlot &run, bool is_long, u64 to_key, u32 &sets, u32 &kind) {
    const u32 framing = is_long ? (1u << RINGFLEET_FLAGS_SHIFT) - 1 : 0;
    const u32 bits = kind >> 16, flags = run.checks >> RINGFLEET_FLAGS_SHIFT << RINGFLEET_FLAGS_SHIFT;
    const bool is_client = (run.checks & RUN_CLIENT) != 0;
    const bool is_own = run.checks & RUN_HASHED ? mul_high(mix64(to_key), run.span) == run.first : to_key - run.first < run.span;
    if (is_own && (sets & 0xffff) == run.set && (sets >> 16 == RINGFLEET_SET_CLIENT) == is_client &&
        (bits & ~(flags | framing)) <= RINGFLEET_PAYLOAD_BYTES_MAX)
        return;
    sets = is_client ? (u32)RINGFLEET_SET_CLIENT << 16 : 0;
    kind = (kind & 0xffff) | (bits & (framing | (flags & RINGFLEET_FLAG_ASK << RINGFLEET_FLAGS_SHIFT))) << 16;
}

// One lane for each slot. Neighbouring lanes read neighbouring words, and all loads of a slot are under way before the first is used.
RF_SLOW void expand_run(const RunSlot &run, const u64 *columns, uint4 *ring, u32 first_slot) {
    const RunShape shape = shape_of(run);
    const u32 count = run.count, layout = run.layout;
    const bool is_long = shape.row_slots != 1;
#pragma unroll 1
    for (u32 index = threadIdx.x & 31; index < count; index += 32) {
        const u32 row = is_long ? index / shape.row_slots : index, part = index - row * shape.row_slots;
        const u32 before = part * RINGFLEET_PAYLOAD_BYTES_MAX, payload_bytes = min(shape.payload_bytes - before, RINGFLEET_PAYLOAD_BYTES_MAX);
        const u64 *column = columns;
        u64 fields[RUN_FIELDS], words[5];
#pragma unroll
        for (u32 field = 0; field < RUN_FIELDS; field++) {
            const u32 width = field_width(layout, field);
            fields[field] = width == 0 ? 0 : __ldcg(column + row * width / 8);
            column += (shape.rows * width + 7) / 8;
        }
        const u32 at = row * shape.payload_bytes + before, skew = at % 8;
#pragma unroll
        for (u32 k = 0; k < 5; k++) words[k] = k * 8 < skew + payload_bytes ? __ldcg(column + at / 8 + k) : 0;
#pragma unroll
        for (u32 field = 0; field < RUN_FIELDS; field++) {
            const u32 width = field_width(layout, field);
            fields[field] = low_bytes(fields[field] >> row * width % 8 * 8, width);
        }
#pragma unroll
        for (u32 k = 0; k < 4; k++) {
            const u64 word = skew == 0 ? words[k] : words[k] >> skew * 8 | words[k + 1] << (64 - skew * 8);
            words[k] = k * 8 < payload_bytes ? low_bytes(word, payload_bytes - k * 8) : 0;
        }
        const u64 to_key = run.base[0] + fields[0], from_key = run.base[1] + fields[1], hlc = run.base[2] + fields[2];
        u32 sets = (u32)run.base[3] + (u32)fields[3], kind = (u32)(run.base[3] >> 32) + (u32)fields[4];
        // A later slot counts down the slots that follow (kernels/abi/src/slots.rs).
        if (part != 0) kind = (kind | RINGFLEET_LEN_CONTINUATION << 16) - (part << RINGFLEET_SLOTS_SHIFT << 16);
        check_message(run, is_long, to_key, sets, kind);
        uint4 *slot = ring + ((first_slot + index) & (INGRESS_SLOTS - 1)) * 4;
        slot[0] = make_uint4((u32)to_key, (u32)(to_key >> 32), (u32)from_key, (u32)(from_key >> 32));
        slot[1] = make_uint4((u32)hlc, (u32)(hlc >> 32), sets, kind);
        slot[2] = make_uint4((u32)words[0], (u32)(words[0] >> 32), (u32)words[1], (u32)(words[1] >> 32));
        slot[3] = make_uint4((u32)words[2], (u32)(words[2] >> 32), (u32)words[3], (u32)(words[3] >> 32));
    }
}
