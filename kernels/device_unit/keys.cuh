// Maps a key to its actor's record. `mix64` never changes; see kernels/abi/src/hash.rs. Also compiled and tested on the host.
//
// A record is a 16-byte header, the state, and in some sets a `Keep` (ctx.cuh). A dense set indexes its records directly. A hashed shard
// is an open-addressing table with linear probing:
//
//   a record for each place | the records of the two reserved keys | KeysHead | the word of each place
//
// A place's word is the complement of its key, or FREE, or the tombstone LEFT. A search reads groups of four words (one sector), starting
// at the key's home group, and at most PROBED_MAX of them (C9). It ends at a group with a free place, and continues past tombstones.
//
// Insertion is lock-free. During a batch, lanes only search and claim places; the block frees places between batches, when no message
// refers to one (C2). So a place is claimed at most once per batch. A new key claims the first free place or tombstone on its probe
// sequence. The places before it held other keys when they were read, and still do. Two lanes with the same new key end at the same place:
// neither can skip the one that the other claims, because it is claimable before and holds their key afterwards.
//
// Stopped actors, and keys whose messages activated no actor, keep their places until they fill a quarter of the table. A sweep then frees
// them, so the amortised cost per insertion is constant. A new record starts from the highest timestamp and generation of all swept ones,
// because its key may have had an actor in another place. That actor's timestamps must not repeat (C6), even if this worker's clock goes
// back a little, and its timers must not match the new generation.
//
// A table takes new keys until it is three quarters full, and is resized as its actors come and go (growth.cuh).
//
// A shard at its limit of actors takes no new key. The limit is checked against the count before the batch, and not for stopped actors that
// still have a place. So a shard may exceed it for a while, but never its places, of which there are at least twice as many.
#pragma once
#include "hlc.cuh"
#if defined(__CUDACC__)
#include "memory.cuh"
#endif

RF_FN u64 mix64(u64 x) {
    x ^= x >> 33;
    x *= 0xff51afd7ed558ccdull;
    x ^= x >> 33;
    x *= 0xc4ceb9fe1a85ec53ull;
    return x ^ (x >> 33);
}

RF_FN u64 unmix64(u64 x) {
    x = (x ^ x >> 33) * RINGFLEET_UNMIX64_FIRST;
    x = (x ^ x >> 33) * RINGFLEET_UNMIX64_SECOND;
    return x ^ x >> 33;
}

struct alignas(16) RecordHeader {
    u64 generation; // rises whenever the actor stops or starts anew, never above `hlc`; what its timers belong to. Failed: its fault and site
    u64 hlc;        // last stamp | flags; 0: no actor yet
};
static constexpr u64 RECORD_FAILED = 1ull << 63;  // failed, and stays so
static constexpr u64 RECORD_STOPPED = 1ull << 62; // stopped: the next message activates it anew, above this stamp
static_assert(HLC_MAX < RECORD_STOPPED, "flags and stamp share a word");

// Whether the next message activates the actor.
RF_FN bool is_dormant(u64 hlc) { return hlc == 0 || hlc & RECORD_STOPPED; }

static constexpr u64 FREE = 0, LEFT = 1;
static constexpr u32 APART = 2;        // keys whose words these are: their records lie behind the others
static constexpr u32 KEY_GROUP = 4;
static constexpr u32 PROBED_MAX = 128; // groups of a search. Where three quarters are taken, keys are carried over some 50 at most
static constexpr u32 NO_PLACE = ~0u;

struct alignas(32) KeysHead {
    RecordHeader last; // the highest of all that were given back
    u32 taken;         // places that are neither free nor left
};

struct KeyGroup {
    u64 words[KEY_GROUP];
};

#if defined(__CUDACC__)
RF_FN KeyGroup load_group(const u64 *words) {
    const ulonglong2 a = load_keys(words), b = load_keys(words + 2);
    return {{a.x, a.y, b.x, b.y}};
}
RF_FN u64 swap_word(u64 *word, u64 before, u64 after) {
    typedef unsigned long long Word;
    return atomicCAS(reinterpret_cast<Word *>(word), (Word)before, (Word)after);
}
RF_FN void store_word(u64 *word, u64 to) { store_relaxed(word, to); }
RF_FN void raise_word(u64 *word, u64 to) {
    atomicMax(reinterpret_cast<unsigned long long *>(word), (unsigned long long)to);
}
RF_FN void add_word(u32 *word, u32 by) { atomicAdd(word, by); }
#else
RF_FN KeyGroup load_group(const u64 *words) {
    KeyGroup group;
    for (u32 k = 0; k < KEY_GROUP; k++) group.words[k] = __atomic_load_n(words + k, __ATOMIC_RELAXED);
    return group;
}
RF_FN u64 swap_word(u64 *word, u64 before, u64 after) {
    __atomic_compare_exchange_n(word, &before, after, false, __ATOMIC_RELAXED, __ATOMIC_RELAXED);
    return before;
}
RF_FN void store_word(u64 *word, u64 to) { __atomic_store_n(word, to, __ATOMIC_RELAXED); }
RF_FN void raise_word(u64 *word, u64 to) {
    for (u64 now = 0, found; now < to && (found = swap_word(word, now, to)) != now; now = found) {}
}
RF_FN void add_word(u32 *word, u32 by) { __atomic_fetch_add(word, by, __ATOMIC_RELAXED); }
#endif

// The table of a hashed shard.
struct KeyTable {
    u64 records; // where the first one is
    u64 record_bytes;
    u32 capacity; // places, a power of two of at least KEY_GROUP

    RF_FN KeysHead *head() const { return reinterpret_cast<KeysHead *>(records + record_bytes * (capacity + APART)); }
    RF_FN u64 *words() const { return reinterpret_cast<u64 *>(head() + 1); }
    RF_FN RecordHeader *header(u32 at) const { return reinterpret_cast<RecordHeader *>(records + record_bytes * at); }
    RF_FN u32 groups() const { return capacity / KEY_GROUP; }
    // Behind the last group comes the first.
    RF_FN u32 wrapped(u32 group) const { return group & (groups() - 1); }
    RF_FN KeyGroup group(u32 at) const { return load_group(words() + (u64)wrapped(at) * KEY_GROUP); }
    RF_FN u32 home_of(u64 mixed) const { return ((u32)mixed & (capacity - 1)) / KEY_GROUP; }
    RF_FN u32 probed() const { return groups() < PROBED_MAX ? groups() : PROBED_MAX; }
};

// Where a word stands in a group, 0 to 3; KEY_GROUP: nowhere.
RF_FN u32 place_in_group(const KeyGroup &group, u64 word) {
    u32 place = KEY_GROUP;
#pragma unroll
    for (u32 k = KEY_GROUP; k-- > 0;)
        if (group.words[k] == word) place = k;
    return place;
}

// The place of a word, or NO_PLACE. `open`: how far behind its home the first group lies that has a place which is free or left.
RF_FN u32 find_place(const KeyTable &table, u64 word, u32 home, u32 &open) {
    const u32 most = table.probed();
    open = most;
    for (u32 step = 0; step < most; step++) {
        const KeyGroup group = table.group(home + step);
        const u32 place = place_in_group(group, word);
        if (place != KEY_GROUP) return table.wrapped(home + step) * KEY_GROUP + place;
        const bool is_end = place_in_group(group, FREE) != KEY_GROUP;
        if (open == most && (is_end || place_in_group(group, LEFT) != KEY_GROUP)) open = step;
        if (is_end) break;
    }
    return NO_PLACE;
}

// Takes the first place that is free or left from `open` on, or NO_PLACE, for a word that find_place() has not found in this batch.
RF_FN u32 take_place(const KeyTable &table, u64 word, u32 home, u32 open) {
    for (u32 step = open; step < table.probed();) {
        const KeyGroup group = table.group(home + step);
        u32 place = KEY_GROUP;
        u64 before = FREE;
#pragma unroll
        for (u32 k = KEY_GROUP; k-- > 0;)
            if (group.words[k] <= LEFT || group.words[k] == word) {
                place = k;
                before = group.words[k];
            }
        if (place == KEY_GROUP) {
            step++;
            continue;
        }
        const u32 index = table.wrapped(home + step) * KEY_GROUP + place;
        if (before == word) return index;
        const u64 found = swap_word(table.words() + index, before, word);
        if (found == word) return index;
        if (found != before) continue; // another lane was first, with another key: this group has one place less
        *table.header(index) = table.head()->last;
        add_word(&table.head()->taken, 1);
        return index;
    }
    return NO_PLACE;
}

RF_FN bool has_room(const KeyTable &table, u32 taken) { return taken < table.capacity - table.capacity / 4; }

// Whether a quarter of the table is given back by a sweep, `live` actors being active.
RF_FN bool is_worth_a_sweep(const KeyTable &table, u32 taken, u32 live) { return taken >= live + table.capacity / 4; }

// One thread's part of a sweep, between two batches: the groups from `first` up to `end`. Others may sweep the rest meanwhile.
//
// It goes from the last group to the first, and knows over how many of those that come next a key was carried that stays: there places
// are left, elsewhere they become free. So it begins behind `end`, at the first group with a free place: no key was carried over that one.
RF_FN void sweep_places(const KeyTable &table, u32 first, u32 end) {
    u32 ahead = 0, carried = 0, given_back = 0;
    for (bool is_full = true; is_full && ahead < table.probed(); ahead++)
        is_full = place_in_group(table.group(end + ahead), FREE) == KEY_GROUP;
    RecordHeader last = {0, 0};
    for (u32 at = end + ahead; at-- > first;) {
        const KeyGroup group = table.group(at);
        const u32 index = table.wrapped(at) * KEY_GROUP;
        RecordHeader headers[KEY_GROUP];
        u32 carried_here = 0;
#pragma unroll
        for (u32 k = 0; k < KEY_GROUP; k++) {
            headers[k] = {0, RECORD_FAILED};
            if (at < end && group.words[k] > LEFT) headers[k] = *table.header(index + k);
        }
#pragma unroll
        for (u32 k = 0; k < KEY_GROUP; k++) {
            const bool is_gone = is_dormant(headers[k].hlc);
            if (is_gone) {
                given_back++;
                if (headers[k].generation > last.generation) last.generation = headers[k].generation;
                if (headers[k].hlc > last.hlc) last.hlc = headers[k].hlc;
            } else if (group.words[k] > LEFT) {
                const u32 distance = table.wrapped(at - table.home_of(mix64(~group.words[k])));
                if (distance > carried_here) carried_here = distance;
            }
            if (at < end && (is_gone || group.words[k] == LEFT))
                store_word(table.words() + index + k, carried != 0 ? LEFT : FREE);
        }
        if (carried != 0) carried--;
        if (carried_here > carried) carried = carried_here;
    }
    if (given_back == 0) return;
    raise_word(&table.head()->last.generation, last.generation);
    raise_word(&table.head()->last.hlc, last.hlc);
    add_word(&table.head()->taken, 0 - given_back);
}
