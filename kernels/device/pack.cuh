// Exporting a worker's egress to the host, sorted by destination and packed into columns (C3).
//
// A worker writes its egress to a ring in device memory. Before it publishes a tail, it exports the new slots to the same positions of the
// ring in host memory: as they are, or as a bundle (node/runs/src/bundle.rs) that takes their positions and leaves most of their bytes
// unwritten. So credit, acknowledgements, flushes and the lease work on positions as they do for any other ring.
//
// A row of a bundle is a slot. The slots of a long message have one destination, so the sort keeps them adjacent.
#pragma once
#include "rounds.cuh"

constexpr u32 power_of_two_at_most(u32 limit) { return limit < 2 ? 1 : 2 * power_of_two_at_most(limit / 2); }

// The sort's keys lie in the stage, and its notes in `record`. Both are free between batches.
static constexpr u32 PACK_MAX = power_of_two_at_most(BATCH * 8 < 4096 ? BATCH * 8 : 4096);
static constexpr u32 PACK_MIN = 32;
static_assert(PACK_MIN > RINGFLEET_MESSAGE_SLOTS_MAX, "cut_between_messages() leaves something");
static constexpr bool PACKS_LONG = LONG_MESSAGES && !SAFE_MODE;
static constexpr u32 HEADER_WORDS = 8, SLOT_WORDS = 16;
// Behind the bits in which the envelopes differ from the first, for each word of the header:
static constexpr u32 NOTE_LONGEST = HEADER_WORDS, NOTE_UNFIT = 9, NOTE_RUNS = 10, NOTE_LISTED = 11, NOTES = 12;
static constexpr u32 KIND_BUNDLE = 0xffff;
static constexpr u64 TO_SHARD = 1ull << 32, TO_SESSION = 2ull << 32, TO_TOPIC = 3ull << 32;

RF_FN u64 egress_offset(u32 me, u32 position) { return ((u64)me * EGRESS_SLOTS + (position & (EGRESS_SLOTS - 1))) * sizeof(Envelope); }

// The end of what may be published. Everything below it has been written.
RF_FN u32 egress_end(const Shared &s) { return ring_published_tail(s.out_tail[EGRESS], s.out_head[EGRESS], EGRESS_SLOTS); }

RF_FN void copy_egress(const Params &p, u32 me, u32 from, u32 count, u32 threads) {
#pragma unroll 1
    for (u32 c = threadIdx.x; c < count * 4; c += threads) {
        const u64 at = egress_offset(me, from + c / 4) + c % 4 * 16;
        *reinterpret_cast<uint4 *>(p.egress + at) = __ldcg(reinterpret_cast<const uint4 *>(p.staged_egress + at));
    }
}

RF_FN u32 bits_of_slot(const uint4 *slots, u32 i) { return __ldcg(reinterpret_cast<const u32 *>(slots) + i * SLOT_WORDS + HEADER_WORDS - 1) >> 16; }

// Whether slot `i` of `count` may be in a bundle: it belongs to an ordinary message that lies whole among them, and is no bulk message.
RF_FN bool may_pack(const uint4 *slots, u32 i, u32 count, u32 bits) {
    constexpr u32 FLAGS = RINGFLEET_FLAG_ASK | RINGFLEET_FLAG_REPLY | RINGFLEET_FLAG_TRACE;
    const u32 rest = bits & ~(FLAGS << RINGFLEET_FLAGS_SHIFT);
    if (!PACKS_LONG) return rest <= RINGFLEET_PAYLOAD_BYTES_MAX;
    const u32 following = following_slots(bits), owed = i == 0 ? 0 : following_slots(bits_of_slot(slots, i - 1));
    if (rest >> RINGFLEET_FLAGS_SHIFT != 0 || i + following >= count) return false;
    return is_continuation(bits) ? owed == following + 1 : owed == 0 && (bits & RINGFLEET_LEN_MASK) <= RINGFLEET_PAYLOAD_BYTES_MAX;
}

// The class and id of a slot's destination, as `Destination::of` gives them; 0 if it has none.
RF_FN u64 destination_of(const Params &p, const Shared &s, u64 to_key, u32 to_set, u32 bits) {
    if (to_set == RINGFLEET_SET_CLIENT) {
        const bool is_reply = (bits >> RINGFLEET_FLAGS_SHIFT & RINGFLEET_FLAG_REPLY) != 0;
        if (is_reply != (to_key >> 32 != 0)) return 0;
        return is_reply ? TO_SESSION | to_key >> 32 : TO_TOPIC | to_key;
    }
    SetEntry set;
    u32 shard = 0;
    if (!load_set(p, s, to_set, set) || !shard_of(set, to_key, set.dense ? 0 : mix64(to_key), shard)) return 0;
    return TO_SHARD | to_set << 16 | shard;
}

// Gives each slot the key `destination << 16 | index`, pads the keys to `size`, and notes how the headers differ.
RF_FN void survey_egress(const Params &p, Shared &s, const uint4 *slots, u32 count, u64 *keys, u32 size) {
    const uint4 a0 = __ldcg(slots), b0 = __ldcg(slots + 1);
    u32 differs[HEADER_WORDS] = {}, longest = 0;
#pragma unroll 1
    for (u32 i = threadIdx.x; i < size; i += THREADS) {
        keys[i] = ~0ull;
        if (i >= count) continue;
        const uint4 a = __ldcg(slots + i * 4), b = __ldcg(slots + i * 4 + 1);
        const u64 destination = may_pack(slots, i, count, b.w >> 16) ? destination_of(p, s, pack64(a.x, a.y), b.z & 0xffff, b.w >> 16) : 0;
        if (destination == 0) s.record[NOTE_UNFIT] = 1;
        keys[i] = destination << 16 | i;
        differs[0] |= a.x ^ a0.x, differs[1] |= a.y ^ a0.y, differs[2] |= a.z ^ a0.z, differs[3] |= a.w ^ a0.w;
        differs[4] |= b.x ^ b0.x, differs[5] |= b.y ^ b0.y, differs[6] |= b.z ^ b0.z, differs[7] |= b.w ^ b0.w;
        longest = max(longest, b.w >> 16 & RINGFLEET_LEN_MASK);
    }
    // Only whether a word differs matters, so racing stores of 1 do.
#pragma unroll
    for (u32 word = 0; word < HEADER_WORDS; word++)
        if (differs[word] != 0) s.record[word] = 1;
    // A continuation's length field exceeds every length, and the slot before it is full.
    if (PACKS_LONG) longest = min(longest, RINGFLEET_PAYLOAD_BYTES_MAX);
    if (longest > load_block(&s.record[NOTE_LONGEST])) atomicMax(&s.record[NOTE_LONGEST], longest);
}

// Bitonic sort. The keys are distinct and end in their index, so the order within a destination is kept.
RF_FN void sort_keys(u64 *keys, u32 size) {
#pragma unroll 1
    for (u32 length = 2; length <= size; length *= 2)
#pragma unroll 1
        for (u32 step = length / 2; step != 0; step /= 2) {
            for (u32 pair = threadIdx.x; pair < size / 2; pair += THREADS) {
                const u32 low = 2 * pair - (pair & (step - 1));
                const u64 a = keys[low], b = keys[low + step];
                if ((a > b) == ((low & length) == 0)) keys[low] = b, keys[low + step] = a;
            }
            __syncthreads();
        }
}

RF_FN bool begins_run(const u64 *keys, u32 i) { return i == 0 || keys[i] >> 16 != keys[i - 1] >> 16; }

RF_FN void write_directory(Shared &s, const u64 *keys, u32 count, uint4 *directory) {
#pragma unroll 1
    for (u32 i = threadIdx.x; i < count; i += THREADS) {
        if (!begins_run(keys, i)) continue;
        u32 last = i, end = count;
        while (end - last > 1) {
            const u32 middle = (last + end) / 2;
            if (keys[middle] >> 16 == keys[i] >> 16) last = middle;
            else end = middle;
        }
        directory[atomicAdd(&s.record[NOTE_LISTED], 1)] = make_uint4((u32)(keys[i] >> 48), (u32)(keys[i] >> 16), i, end - i);
    }
}

// The words of a column that its rows have: of the three keys none, the lower or both; of sets and kind none or one.
RF_FN u32 column_words(const Shared &s, u32 column) {
    if (column == 5) return (s.record[NOTE_LONGEST] + 3) / 4;
    if (column >= 3) return s.record[column + 3];
    // Timestamps always keep their lower word, so that consecutive bundles are alike.
    return s.record[2 * column + 1] != 0 ? 2 : s.record[2 * column] != 0 || column == 2;
}
RF_FN u32 first_word(u32 column) { return column < 3 ? 2 * column : column + 3; }

// Exports slots that do not wrap as one bundle. False if they are not all ordinary, or packing does not pay. Uniform over the block.
RF_SLOW bool pack_egress(const Params &p, Shared &s, u32 me, u32 from, u32 count) {
    const uint4 *slots = reinterpret_cast<const uint4 *>(p.staged_egress + egress_offset(me, from));
    u64 *keys = reinterpret_cast<u64 *>(s.stage);
    const u32 size = 1u << (32 - __clz(count - 1));
    __syncthreads();
    if (threadIdx.x < NOTES) s.record[threadIdx.x] = 0;
    __syncthreads();
    survey_egress(p, s, slots, count, keys, size);
    __syncthreads();
    if (s.record[NOTE_UNFIT] != 0) return false;
    sort_keys(keys, size);
    for (u32 i = threadIdx.x; i < count; i += THREADS)
        if (begins_run(keys, i)) atomicAdd(&s.record[NOTE_RUNS], 1);
    __syncthreads();
    const u32 runs = s.record[NOTE_RUNS];
    u32 row_words = 0;
    for (u32 column = 0; column < 6; column++) row_words += column_words(s, column);
    // The first slot is the marker, and the host looks at the last.
    if (runs * 2 > count || runs * 4 + count * row_words > (count - 2) * SLOT_WORDS) return false;

    uint4 *out = reinterpret_cast<uint4 *>(p.egress + egress_offset(me, from));
    write_directory(s, keys, count, out + 4);
    const u32 *words = reinterpret_cast<const u32 *>(slots);
    u32 *to = reinterpret_cast<u32 *>(out + 4 + runs), layout = 0, in_columns = 0;
#pragma unroll 1
    for (u32 column = 0; column < 6; column++) {
        const u32 width = column_words(s, column), first = first_word(column);
        // Neighbouring threads write neighbouring words of host memory.
        for (u32 c = threadIdx.x; c < count * width; c += THREADS)
            to[c] = __ldcg(words + (u32)(keys[c / width] & 0xffff) * SLOT_WORDS + first + c % width);
        to += count * width;
        layout |= (column == 5 ? width * 4 : width == 0 ? 0 : width + 1) << 2 * column;
        in_columns |= ((1u << width) - 1) << first;
    }
    if (threadIdx.x < HEADER_WORDS)
        reinterpret_cast<u32 *>(out + 2)[threadIdx.x] = in_columns >> threadIdx.x & 1 ? 0 : __ldcg(words + threadIdx.x);
    if (threadIdx.x == 0) {
        out[0] = make_uint4(count, 0, runs, 0);
        out[1] = make_uint4(layout, 0, 0, KIND_BUNDLE | RINGFLEET_FLAG_CONTROL << RINGFLEET_FLAGS_SHIFT << 16);
        // No slots follow the last.
        out[(count - 1) * 4 + 1] = make_uint4(0, 0, 0, 0);
    }
    return true;
}

// The ring's end, its credit and PACK_MAX may each cut a long message. Returns how many of `count` slots, at least PACK_MIN, to export
// together, so that the parts of that message keep no others from being packed. All threads read the same slots, and get the same number.
RF_FN u32 cut_between_messages(const Params &p, u32 me, u32 from, u32 count) {
    const uint4 *slots = reinterpret_cast<const uint4 *>(p.staged_egress + egress_offset(me, from));
    const u32 first = bits_of_slot(slots, 0), last = bits_of_slot(slots, count - 1);
    // With the most that the field can say, the slot is far inside a bulk message.
    if (is_continuation(first)) return following_slots(first) == RINGFLEET_SLOTS_MASK ? count : following_slots(first) + 1;
    if (following_slots(last) == 0) return count;
#pragma unroll 1
    for (u32 back = 1; back < RINGFLEET_MESSAGE_SLOTS_MAX; back++)
        if (!is_continuation(bits_of_slot(slots, count - back))) return count - back;
    return count;
}

// Uniform over the block, behind a barrier and before the fence that publishes the egress.
RF_SLOW void export_egress(const Params &p, Shared &s, u32 me) {
    const u32 begin = s.out_exported, end = egress_end(s);
    const bool sorts = BATCH >= NOTES && s.sorts_egress != 0;
    __syncthreads();
#pragma unroll 1
    for (u32 from = begin, count = 0; from != end; from += count) {
        count = min(min(end - from, PACK_MAX), EGRESS_SLOTS - (from & (EGRESS_SLOTS - 1)));
        if (PACKS_LONG && sorts && count >= PACK_MIN) count = cut_between_messages(p, me, from, count);
        if (!sorts || count < PACK_MIN || !pack_egress(p, s, me, from, count)) copy_egress(p, me, from, count, THREADS);
    }
    if (threadIdx.x == 0 && begin != end) {
        s.out_exported = end;
        s.egress_used = 1;
    }
    __syncthreads();
}

// The same for a warp that works alone. It packs nothing, so the message of a bell is never part of a bundle.
RF_FN void export_alone(const Params &p, Shared &s, u32 me) {
    const u32 begin = s.out_exported, end = egress_end(s);
    if (begin == end) return;
    copy_egress(p, me, begin, end - begin, 32);
    __syncwarp();
    if (threadIdx.x == 0) {
        s.out_exported = end;
        s.egress_used = 1;
    }
    __syncwarp();
}
