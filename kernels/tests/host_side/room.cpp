// Workers whose actors pass messages on to each other, while clients bring new ones without pause, and timers if wanted.
// Arguments: workers, inputs of a round, slots of a ring, slots of a spill, how often a message is passed on, 1 with timers.
// Prints: inputs that were run, clients' that were refused, messages that a blocked worker had to set aside, messages that are left.
// The model has no overflow queues: it shows that the fixed spill suffices if the agent refuses the clients of a crowded worker.
#include <cstdio>
#include <cstdlib>
#include <deque>
#include <vector>
#include "room.cuh"

static const u32 BUSY = 30000; // rounds with new work
static const u64 ROUND_NS = 10000, OVERLOAD_NS = CROWDED_NS;
static const u32 RUNS_ALL = 0, REFUSES_CLIENTS = 1, RUNS_NOTHING = 2;

struct Worker {
    // By receiver, how often each message is still passed on: the first of them lie in the ring, the others in the spill.
    std::vector<std::deque<u32>> out;
    u32 overload = RUNS_ALL, first = 0;
    u64 moved_ns = 0, roomy_ns = 0;
};

static u32 workers, batch, ring_slots, passes, dice = 1;
static SpillSizes spill;
static std::vector<Worker> all;
static unsigned long run, refused, lost;

static u32 free_slots(const Worker &worker) {
    u32 left = spill.slots;
    for (const std::deque<u32> &ring : worker.out) left -= ring.size() > ring_slots ? (u32)ring.size() - ring_slots : 0;
    return left;
}

static void pass_on(Worker &from, u32 times) {
    run++;
    dice = dice * 1664525 + 1013904223;
    if (times != 0) from.out[(u64)dice * workers >> 32].push_back(times - 1);
}

// A round of kernels/device/worker.cuh.
static void round_of(u32 me, u64 now_ns, u32 clients, bool timers) {
    Worker &w = all[me];
    const u32 free = free_slots(w), room = room_for_inputs(spill, free), fresh = room_for_new_work(spill, free, false);
    if (free == spill.slots || room != 0) w.moved_ns = now_ns;
    if (fresh != 0) w.roomy_ns = now_ns;
    const u32 overload = w.overload, late = room_for_new_work(spill, free, overload != RUNS_ALL);
    u32 left = overload == RUNS_NOTHING || room > batch ? batch : room;
    if (overload == RUNS_ALL && clients > fresh) clients = fresh;
    for (u32 due = timers && overload != RUNS_NOTHING ? late : 0; due != 0 && left != 0; due--, left--) pass_on(w, passes);
    // The own ring, then the others and the ingress in turn.
    w.first = (w.first + 1) % (workers + 1);
    for (u32 turn = 0; turn <= workers + 1; turn++) {
        const u32 ring = turn == 0 ? me : (w.first + turn) % (workers + 1);
        if (turn != 0 && ring == me) continue;
        if (ring == workers) {
            for (; clients != 0 && left != 0; clients--, left--) {
                if (overload == RUNS_ALL) pass_on(w, passes);
                else refused++;
            }
            continue;
        }
        std::deque<u32> &from = all[ring].out[me];
        u32 ready = from.size() < ring_slots ? (u32)from.size() : ring_slots;
        for (; ready != 0 && left != 0; ready--, left--) {
            const u32 times = from.front();
            from.pop_front();
            if (overload == RUNS_NOTHING) lost++;
            else pass_on(w, times);
        }
    }
    const bool stands = now_ns - w.moved_ns > OVERLOAD_NS, crowded = now_ns - w.roomy_ns > OVERLOAD_NS;
    w.overload = stands ? RUNS_NOTHING : crowded ? REFUSES_CLIENTS : RUNS_ALL;
}

int main(int, char **arguments) {
    u32 given[6];
    for (u32 k = 0; k < 6; k++) given[k] = (u32)std::atoi(arguments[k + 1]);
    workers = given[0], batch = given[1], ring_slots = given[2], passes = given[4];
    spill = {given[3], workers, 3};
    all.assign(workers, Worker());
    for (Worker &worker : all) worker.out.resize(workers);
    unsigned long waiting = 1;
    for (u32 round = 0; round < BUSY || (waiting != 0 && round < 100 * BUSY); round++) {
        const bool busy = round < BUSY;
        for (u32 me = 0; me < workers; me++) round_of(me, round * ROUND_NS, busy ? batch : 0, busy && given[5] != 0);
        waiting = 0;
        for (const Worker &worker : all)
            for (const std::deque<u32> &ring : worker.out) waiting += ring.size();
    }
    std::printf("%lu %lu %lu %lu\n", run, refused, lost, waiting);
}
