//! Structs that the launching process and device code share beyond the contract of `ringfleet-abi`: launch parameters, tables,
//! pages. Each is defined here once; device code includes the C text that the definition also makes, with its sizes asserted.

use bytemuck::{Pod, Zeroable};
use ringfleet_abi::KeySpace;
use ringfleet_abi::limits::WORKERS_MAX;

use crate::geometry::DEVICES_MAX;
use crate::wide::Reach;

/// A type that a shared field may have.
trait Field {
    const C: &'static str;
    const COUNT: usize = 0;
}
impl Field for u16 {
    const C: &'static str = "u16";
}
impl Field for u32 {
    const C: &'static str = "u32";
}
impl Field for u64 {
    const C: &'static str = "u64";
}
impl<T: Field, const N: usize> Field for [T; N] {
    const C: &'static str = T::C;
    const COUNT: usize = N;
}

macro_rules! device_structs {
    ($($(#[$doc:meta])* struct $name:ident align($align:literal) { $($(#[$fdoc:meta])* $field:ident: $type:ty,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug, Pod, Zeroable)]
            #[repr(C, align($align))]
            pub struct $name { $($(#[$fdoc])* pub $field: $type,)* }

            impl Default for $name {
                fn default() -> Self {
                    Zeroable::zeroed()
                }
            }
        )*

        /// The same structs as C++ text; device code includes it as `rf_layout.cuh`.
        #[must_use]
        pub fn c_text() -> String {
            let mut text = String::from("#pragma once\n#include \"base.cuh\"\n");
            $(
                text.push_str(concat!("struct alignas(", stringify!($align), ") ", stringify!($name), " {\n"));
                $(text.push_str(&field_text::<$type>(stringify!($field)));)*
                text.push_str("};\n");
                text.push_str(&format!(
                    concat!("static_assert(sizeof(", stringify!($name), ") == {}, \"size of ", stringify!($name), "\");\n"),
                    size_of::<$name>()
                ));
                $(text.push_str(&format!(
                    concat!("static_assert(offsetof(", stringify!($name), ", ", stringify!($field), ") == {}, \"offset of ",
                        stringify!($name), ".", stringify!($field), "\");\n"),
                    core::mem::offset_of!($name, $field)
                ));)*
            )*
            for (name, op) in [("TAKE", TransferOp::Take), ("CLOSE", TransferOp::Close), ("GIVE", TransferOp::Give),
                ("FREEZE", TransferOp::Freeze), ("THAW", TransferOp::Thaw), ("REPLACE", TransferOp::Replace)] {
                text.push_str(&format!("static constexpr u32 TRANSFER_{name} = {};\n", op as u32));
            }
            for (name, reach) in [("BLOCK", Reach::Block), ("CLUSTER", Reach::Cluster), ("GRID", Reach::Grid)] {
                text.push_str(&format!("static constexpr u32 REACH_{name} = {};\n", reach as u32));
            }
            text.push_str(&format!("static constexpr u32 RUN_HASHED = {RUN_HASHED}, RUN_CLIENT = {RUN_CLIENT};\n"));
            text.push_str(&format!("static constexpr u32 KEY_SAMPLES = {KEY_SAMPLES}, KEY_SAMPLE_SHIFT = {KEY_SAMPLE_SHIFT};\n"));
            for phase in Phase::ALL {
                text.push_str(&format!("static constexpr u32 PHASE_{} = {};\n", phase.name().to_uppercase(), phase as u32));
            }
            text.push_str(&format!("static constexpr u32 PHASES = {}, TIMED_ROUNDS = {TIMED_ROUNDS};\n", Phase::ALL.len()));
            text.push_str(&format!("static constexpr u32 TIMED_HANDLERS = {TIMED_HANDLERS}, ROUND_HANDLERS = {ROUND_HANDLERS};\n"));
            text.push_str(&format!("static constexpr u32 SHADOW_HALT = {SHADOW_HALT}, SHADOW_COPY = {SHADOW_COPY};\n"));
            text.push_str(&format!("static constexpr u32 MARK_STRIDE = {MARK_STRIDE};\n"));
            text.push_str(&format!("static constexpr u32 SHADOW_TASKS_AT = {SHADOW_TASKS_AT};\n"));
            text
        }
    };
}

fn field_text<T: Field>(name: &str) -> String {
    match T::COUNT {
        0 => format!("    {} {name};\n", T::C),
        count => format!("    {} {name}[{count}];\n", T::C),
    }
}

/// A worker samples one key in 2 to the power of this many nanoseconds.
pub const KEY_SAMPLE_SHIFT: u32 = 22;
/// Samples that a worker keeps: those of a little more than a second.
pub const KEY_SAMPLES: usize = 256;

/// Bytes between the progress marks of two blocks: a cache line.
pub const MARK_STRIDE: usize = 128;

/// A worker times one round in so many (`device/timing.cuh`).
pub const TIMED_ROUNDS: u32 = 256;
/// Handlers whose time a GPU keeps apart. That of further ones counts only for their phase.
pub const TIMED_HANDLERS: usize = 1024;
/// The same within one round of one worker. The time of further ones is divided among these.
const ROUND_HANDLERS: usize = 32;

/// A part of a worker's round. The numbers are those of `RF_PHASE` in `device/worker.cuh`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Publishes and reads the positions of rings.
    Exchange,
    /// Controls, overflow queues, timers, broadcasts and chores.
    Upkeep,
    /// Brings a batch to the worker.
    Stage,
    /// Finds the batch's actors.
    Resolve,
    /// Runs the handlers.
    Handle,
    /// Hands on what they have sent.
    Send,
    /// Runs parts of other workers' loops.
    Steal,
}

impl Phase {
    /// All, by their numbers.
    pub const ALL: [Self; 7] =
        [Self::Exchange, Self::Upkeep, Self::Stage, Self::Resolve, Self::Handle, Self::Send, Self::Steal];

    /// Its label in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["exchange", "upkeep", "stage", "resolve", "handle", "send", "steal"][self as usize]
    }
}

const WORKERS: usize = WORKERS_MAX as usize;
const DEVICES: usize = DEVICES_MAX as usize;

device_structs! {
    /// What the kernel is launched with. Addresses are the device's; they never leave the process that owns the context.
    struct Params align(16) {
        /// Where actors' records are, in units of 32 bytes from here.
        arena: u64,
        /// Slots of the rings into this device's workers: `[receiver][sender][slot]`, senders of all devices.
        rings: u64,
        /// Published tails of these rings, `[receiver][sender]`, rows of whole lines; the router is the last sender.
        tails: u64,
        /// Consumed heads of the rings out of this device's workers, `[sender][receiver]`, rows of whole lines; the host is the last
        /// receiver.
        heads: u64,
        /// Slots of the router's rings to the workers.
        ingress: u64,
        /// Slots of the workers' rings to the host, in pinned memory.
        egress: u64,
        /// Slots of the host's ring to the router, in pinned memory.
        host_ingress: u64,
        /// Beside each of them: worker << 20 | slot of that worker's ingress ring.
        host_dest: u64,
        /// [`SetEntry`], each in its place.
        sets: u64,
        /// [`ShardEntry`] by `route_base` + shard.
        shards: u64,
        /// Two route tables, used in turn: u16 by `route_base` + shard; behind each where messages for held shards go.
        routes: u64,
        /// tag | set << 32, open addressing.
        tags: u64,
        /// Slots of the spills.
        spill: u64,
        /// What was spilled last: slot << 10 | ring, position.
        spill_fresh: u64,
        /// For each worker, a buffer in which it gathers a bulk message (`device/bulk_gather.cuh`).
        gathered: u64,
        /// [`DeviceTimes`], and behind it a [`RoundTimes`] for each worker.
        times: u64,
        /// Pages of spilled positions: the slot of each.
        spill_pages: u64,
        /// The pages of each ring, u16.
        spill_table: u64,
        /// Stacks of free pages.
        spill_free_pages: u64,
        /// Stacks of free slots.
        spill_free: u64,
        /// Roots and inboxes of the heaps that order timers, one for each thread.
        timer_keys: u64,
        /// The fixed [`Timer`] slots.
        timer_messages: u64,
        /// [`Growth`] by `route_base` + shard.
        growth: u64,
        /// What workers keep from one launch to the next.
        saves: u64,
        /// `WorkerCounters` by worker, 512 bytes apart.
        counters: u64,
        /// [`DevicePage`].
        device_page: u64,
        /// [`HostPage`], in pinned memory.
        host_page: u64,
        /// Clock ticks by worker and phase, in profiling builds.
        profile: u64,
        /// Entries of one route table.
        routes_len: u32,
        /// Slots of `host_ingress`, a power of two.
        host_ingress_slots: u32,
        /// Bounded mode: blocks end after so many rounds; 0 is never.
        rounds_max: u32,
        /// Which of the node's devices this is.
        device: u32,
        /// Actors of each shard that are active, u32 by `route_base` + shard; the host begins them at 0 with each residence.
        live: u64,
        /// Bit d: the rings with device d are closed (`device/peers.cuh`).
        absent: u32,
        /// The [`Reach`] of work stealing.
        steal_reach: u32,
        /// The sets' lists of shared tables (`TableEntry` in `device/ctx.cuh`), by [`SetRules::table_list`].
        table_lists: u64,
        /// [`Transfer`], and behind it a [`MovedTimer`] for each timer that a worker can have.
        transfer: u64,
        /// `rings` of each device of the node, as this one reaches it.
        peer_rings: [u64; DEVICES],
        /// `tails` of each.
        peer_tails: [u64; DEVICES],
        /// `heads` of each.
        peer_heads: [u64; DEVICES],
        /// Pages for overflow queues and timers (`device/pool.cuh`).
        pool: u64,
        /// [`PoolHeader`], and then a u64 for each worker: the position up to which it skips its ingress.
        pool_header: u64,
        /// A u32 for each page: whether it is in use, and its successor.
        pool_links: u64,
        /// [`OverflowQueue`] by worker and ring.
        overflow_queues: u64,
        /// Messages in overflow queues, u32 by the id of the sending set.
        backlog: u64,
        /// The pages that hold a worker's timers, `timer_pages_max` u32 for each worker.
        timer_pages: u64,
        /// [`DeadLetterCell`] by set slot and reason, with a last row for unknown sets.
        dead_letters: u64,
        /// Handled messages, u64 by set slot.
        handled: u64,
        /// Pages of the pool.
        pool_pages: u32,
        /// Pages that may be in use at once; less than `pool_pages`.
        pool_pages_usable: u32,
        /// Queues stop growing when so many pages are in use. The rest is a reserve for timers and rerouting.
        pool_pages_queued: u32,
        /// Pages that the timers of all workers may use.
        pool_pages_timers: u32,
        /// Pages that the timers of one worker may use.
        timer_pages_max: u32,
        /// Must be 0.
        pool_spare: u32,
        /// [`KEY_SAMPLES`] of [`KeySample`] for each worker.
        key_samples: u64,
        /// The order of a shadow, then a [`ShadowTask`] for each worker, then a [`ShadowReport`] of each.
        shadow: u64,
        /// The columns of the runs in the host's ring, in pinned memory: as many bytes as that ring has.
        host_runs: u64,
        /// Where the copy engine puts the same bytes; 0 if it is not used.
        copied_runs: u64,
        /// Slots in device memory, where workers write what they then export to `egress` (`device/pack.cuh`).
        staged_egress: u64,
        /// [`SetRules`] by set slot.
        set_rules: u64,
        /// The memory of wide invocations (`device/wide_layout.cuh`); 0 for a kernel without wide types.
        wide: u64,
        /// A ring of `span_ring_bytes` for each worker's records (`device/spans.cuh`).
        span_rings: u64,
        /// A power of two.
        span_ring_bytes: u64,
        /// A [`SpanTail`] for each worker, and behind them a u32 for each: the position up to which the host has read its ring.
        span_positions: u64,
        /// [`WatchedActor`] for each watched actor, and behind them a u32 by set id: the flags that a record of that set may have.
        probes: u64,
        /// A u32 for each worker and one for the router, [`MARK_STRIDE`] apart (`device/progress.cuh`).
        marks: u64,
        /// Must be 0.
        marks_spare: u64,
    }

    /// A packed run in the host's ring (`device/expand.cuh`).
    struct RunSlot align(16) {
        /// The header of an envelope, which the columns' offsets are added to.
        base: [u64; 4],
        /// The lowest key of its dense shard, or the index of its hashed shard.
        first: u64,
        /// The keys of that dense shard, or the shards of the hashed set.
        span: u64,
        /// Where its columns begin, in bytes since the device started.
        position: u64,
        /// Its messages.
        count: u16,
        /// The widths of its columns.
        layout: u16,
        /// The flags that a message may have, as in an envelope's bits; [`RUN_HASHED`] and [`RUN_CLIENT`].
        checks: u16,
        /// The set of its shard.
        set: u16,
    }

    /// Limits and use of the page pool. The host writes the first cache line, workers the second. Event counters wrap.
    struct PoolHeader align(128) {
        /// Host: messages that all overflow queues may hold.
        message_limit: u32,
        /// Host: timers that each worker may hold beyond its fixed slots and one per actor.
        timers_extra: u32,
        /// Host: not 0: due timers wait.
        timers_paused: u32,
        /// Host: sequence number << 16 | id of the set to shed. Workers read it when they adopt new tables.
        shed_order: u32,
        /// Host: not 0: workers return what is in their rings (`device/hand_back.cuh`). Read like `shed_order`.
        returns_rings: u32,
        /// Must be 0.
        host_spare: [u32; 27],
        /// Messages in overflow queues.
        messages: u32,
        /// Pages in use.
        pages: u32,
        /// Those of them that hold timers.
        timer_pages: u32,
        /// Counts page allocations.
        allocations: u32,
        /// Counts moves from an overflow queue to its ring.
        drains: u32,
        /// Counts rounds in which a worker could take no input because its queues could not grow.
        stalls: u32,
        /// Counts changes of the dead-letter cells.
        dead_letter_events: u32,
        /// Counts requests for larger tables.
        growth_requests: u32,
        /// Must be 0.
        spare: [u32; 24],
    }

    /// A linked list of pool pages (`device/overflow.cuh`).
    struct OverflowQueue align(4) {
        /// The page of the oldest message.
        first_page: u32,
        /// The page of the newest message.
        last_page: u32,
        /// Its length when the last kernel ended.
        saved_messages: u32,
    }

    /// A timer slot (`device/timer_store.cuh`).
    struct Timer align(16) {
        /// The message; `from_key` holds the actor's generation.
        envelope: [u64; 8],
        /// In device time; 0: the slot is free.
        due_ms: u64,
        /// Orders timers of equal times.
        number: u64,
        /// Its first child in the heap.
        child: u32,
        /// Its next sibling in the heap or inbox.
        sibling: u32,
        /// An entry of the stack of free slots; unrelated to this timer.
        free_slot: u32,
        /// Padding.
        spare: u32,
    }

    /// One message that a worker has taken (`device/sample.cuh`).
    struct KeySample align(16) {
        /// Of its actor.
        key: u64,
        /// Slots that the worker took since the sample before.
        messages: u32,
        /// Of its actor; 0 if the slot began no message for one.
        set: u16,
        /// Differs from that of the sample which was in this place before.
        lap: u16,
    }

    /// The sums over the timed rounds of all workers (`device/timing.cuh`).
    struct DeviceTimes align(16) {
        /// By [`Phase`].
        phase_ns: [u64; 8],
        /// Open addressing: 1 << 48 | the hash of the type's name << 16 | the message's kind, or 0.
        handlers: [u64; TIMED_HANDLERS],
        /// Beside each of them.
        handler_ns: [u64; TIMED_HANDLERS],
    }

    /// What a worker notes about handlers during a timed round.
    struct RoundTimes align(16) {
        /// By warp: when its turn began.
        turn_began_ns: [u64; 32],
        /// By warp: whose turn it is, or 0.
        turn_tags: [u32; 32],
        /// The handlers so far, from the front.
        tags: [u32; ROUND_HANDLERS],
        /// Beside each of them, the sum of its turns.
        ns: [u64; ROUND_HANDLERS],
    }

    /// What a worker has published of its records (`device/spans.cuh`). Both numbers wrap.
    struct SpanTail align(8) {
        /// The end of its records, in bytes.
        position: u32,
        /// Records for which it had no room.
        lost: u32,
    }

    /// An actor that is watched.
    struct WatchedActor align(16) {
        /// Its set; 0: the place is free.
        set: u64,
        /// Its key.
        key: u64,
    }

    /// The dead letters of one set and reason.
    struct DeadLetterCell align(16) {
        /// One of the messages.
        sample: [u64; 8],
        /// How many there were since the device started.
        count: u64,
        /// Not 0: a worker has begun to write the sample. The host clears it together with `complete`.
        claimed: u32,
        /// Not 0: the sample is written.
        complete: u32,
    }

    /// A set, as workers see it.
    struct SetEntry align(64) {
        /// Keys of a dense set.
        key_count: u64,
        /// `2^64 / keys_per_shard` rounded up, for dividing keys below 2^32; 0 if it has no 64 bits: keys are divided in full.
        magic: u64,
        /// Keys of each shard of a dense set but the last.
        keys_per_shard: u64,
        /// Where this set's shards begin in routes and shards.
        route_base: u32,
        /// Tag of its name.
        tag: u32,
        /// Bytes of an actor's record in units of 32.
        record_units: u32,
        /// Index of its type in this build, or `TYPE_NONE`.
        type_index: u16,
        /// Shards; 0: there is no such set.
        shards: u16,
        /// 1: dense keys.
        dense: u16,
        /// 1: records have a `Keep` behind the state.
        keeps: u16,
        /// How often a failed actor goes on from its initial state in a window, see `RestartBudget` of the contract.
        restarts: u32,
        /// The length of a window, or the tag of the topic of skipped messages.
        window_ms: u32,
        /// Tag of the parent set's name; 0: there is none.
        parent: u32,
        /// Its id.
        id: u16,
        /// Its tenant's number.
        tenant: u16,
        /// Actors that one shard of a hashed set may hold.
        actors_max: u32,
    }

    /// What `Control::Configure` and `Control::BindTable` have said of a set.
    struct SetRules align(16) {
        /// How long an actor may be idle; 0: for ever.
        expire_after_ms: u64,
        /// Not 0: the set is recovering.
        is_recovering: u32,
        /// Which of [`Params::table_lists`] its handlers see. List 0 has only empty tables.
        table_list: u32,
    }

    /// What the host and the owner of a hashed shard tell each other about the size of its table (`device/growth.cuh`).
    struct Growth align(16) {
        /// Host: `base << 32 | capacity` of a table to move into. Worker: 0, whether it has moved or not.
        offer: u64,
        /// Host: not 0: a request will be answered. 0: there is no memory.
        may_grow: u32,
        /// Not 0: the worker has asked for a larger table, or an offer is open.
        pending: u32,
    }

    /// A shard, as its owner sees it.
    struct ShardEntry align(32) {
        /// Its records, in units of 32 bytes from the arena's begin. The owner changes it, `capacity` and `units` when it changes tables.
        base: u32,
        /// Records; of a hashed shard a power of two of at least 4, behind which lies what `device/keys.cuh` says.
        capacity: u32,
        /// The residence.
        epoch: u64,
        /// The owner; `u32::MAX`: not resident, or closed (`device/transfer.cuh`).
        worker: u32,
        /// Owner: lower half of the epoch for which it has emptied the records.
        emptied: u32,
        /// Bytes of a record in units of 32.
        record_units: u32,
        /// All that is emptied, in units of 32 bytes.
        units: u32,
    }

    /// A step of a capture or a restore, for one worker (`device/transfer.cuh`).
    struct Transfer align(32) {
        /// Host: [`TransferOp`] << 16 | worker. Worker: 0.
        order: u32,
        /// Worker: 1 if it was possible.
        done: u32,
        /// `route_base` + shard.
        shard: u32,
        /// Where the entry of its set is.
        set_place: u32,
        /// Host: actors that it has afterwards. Worker: those that it had before.
        actors: u32,
        /// Timers that lie behind this.
        timers: u32,
        /// Worker: device time at which it handed them out.
        now_ms: u64,
        /// Bytes of records that the worker copies to or from a staging slot; 0 if the host copies them.
        copy_bytes: u64,
        /// Their offset in the arena.
        records_at: u64,
        /// Their offset in the fabric.
        staged_at: u64,
        /// The token's offset in the fabric.
        token_at: u64,
        /// Written after the records.
        token: u64,
        /// The other device that gets a copy.
        peer: u64,
        /// Of a replacement: `base << 32 | capacity` of the new table.
        table: u64,
        /// 0.
        unused: u64,
    }

    /// What one worker copies into a shadow (`device/shadow.cuh`). Offsets are bytes from the arena's begin.
    struct ShadowTask align(128) {
        /// Its [`ShadowShard`]s.
        shards_at: u64,
        /// Room for a [`MovedTimer`] of each of its timers.
        timers_at: u64,
        /// Room for the slots that it has in flight.
        messages_at: u64,
        /// How many shards.
        shards: u32,
        /// How many timers have room.
        timers: u32,
        /// How many slots have room.
        messages: u32,
        /// Must be 0.
        spare: [u32; 23],
    }

    /// A shard of a [`ShadowTask`].
    struct ShadowShard align(16) {
        /// `base << 32 | capacity` of its copy.
        table: u64,
        /// `route_base` + shard.
        index: u32,
        /// Not 0: its active actors are packed.
        is_hashed: u32,
    }

    /// What a worker has made of the last order of a shadow.
    struct ShadowReport align(128) {
        /// Device time of its copy.
        now_ms: u64,
        /// That order.
        order: u32,
        /// Not 0: it has halted with everything published, or its copy is whole.
        is_done: u32,
        /// Its timers.
        timers: u32,
        /// Its slots in flight; at a halt, an upper bound.
        messages: u32,
        /// Must be 0.
        spare: [u32; 26],
    }

    /// A timer on its way out of a worker or into one.
    struct MovedTimer align(16) {
        /// Its message, as a worker keeps it (`device/timers.cuh`).
        envelope: [u64; 8],
        /// Out: device time. In: from then on.
        due_ms: u64,
        /// Out: orders timers of equal times.
        number: u64,
    }

    /// What the router relays to the workers.
    struct DevicePage align(128) {
        /// Not 0: end.
        stop: u32,
        /// Workers that have ended.
        ended: u32,
        /// C2: until when the device may act, in its own time (`%globaltimer`).
        lease_deadline_ns: u64,
        /// Wall clock less device time.
        wall_offset_ns: u64,
        /// Changes when sets, shards or routes have changed; its lowest bit says which route table holds.
        tables_version: u32,
        /// See [`HostPage::sorts_egress`].
        sorts_egress: u32,
        /// Workers: messages sent to each device less those taken from it, signed. True while no kernel runs, of devices that are there.
        given: [u64; DEVICES],
        /// Host: the position up to which `Params::copied_runs` is filled.
        runs_copied: u64,
        /// Must be 0.
        spare: [u64; 3],
    }

    /// Words between host and device in pinned memory. Each line has one writing side.
    struct HostPage align(128) {
        /// Host: end of what lies in the host's ring.
        ingress_tail: u32,
        /// Host: not 0: end.
        stop: u32,
        /// Host: C2, in device time.
        lease_deadline_ns: u64,
        /// Host: wall clock less device time.
        wall_offset_ns: u64,
        /// Host: see [`DevicePage::tables_version`].
        tables_version: u32,
        /// Host: not 0: workers may write bundles to their egress rings.
        sorts_egress: u32,
        /// Host: position of the envelope in `bell` (`device/bell.cuh`).
        bell_position: u32,
        /// Host: its worker and slot.
        bell_dest: u32,
        /// Host: [`crate::bell::check`] of these and the envelope.
        bell_check: u64,
        /// Host: the end of the columns of all runs in its ring, in bytes since the device started.
        runs_tail: u64,
        /// Must be 0.
        host_spare: u64,
        /// Host: the newest envelope, if it was published alone.
        bell: [u64; 8],
        /// Router: end of what it has taken.
        ingress_head: u32,
        /// Router: changes while it polls the host's ring (`device/progress.cuh`).
        router_progress: u32,
        /// Router: device time of its last look.
        device_ns: u64,
        /// Must be 0.
        router_spare_words: [u64; 14],
        /// Host: consumed heads of the egress rings.
        egress_head: [u32; WORKERS],
        /// Workers: published tails of the egress rings.
        egress_tail: [u32; WORKERS],
        /// Workers: ingress envelopes they are finished with.
        ingress_done: [u64; WORKERS],
        /// Workers: version of the tables that they have adopted.
        tables_seen: [u32; WORKERS],
        /// Workers: the last version of which they have had every worker's marker.
        routes_flushed: [u32; WORKERS],
        /// Workers: the newest envelope that one of them published alone (`device/bell_lanes.cuh`).
        egress_bell: [u64; 8],
        /// Workers: its position in the ring of its worker.
        egress_bell_position: u32,
        /// Workers: that worker.
        egress_bell_worker: u32,
        /// Workers: [`crate::bell::check`] of these and the envelope.
        egress_bell_check: u64,
        /// Workers: changes after each request for a larger table (`device/growth.cuh`).
        growth_bell: u32,
        /// Must be 0.
        egress_bell_spare: [u32; 11],
        /// Router: changes while that worker makes progress.
        worker_progress: [u32; WORKERS],
        /// Device process: changes in every round of its control thread.
        control_progress: u32,
        /// Device process: not 0: the agent is to keep it when it stalls.
        watchdog_only_reports: u32,
        /// Whoever starts the device: not 0: it expands runs of long messages. With 0 the host pushes their slots.
        long_runs: u32,
        /// Must be 0.
        control_spare: [u32; 29],
    }
}

/// In [`RunSlot::checks`]: the set is hashed.
pub const RUN_HASHED: u16 = 1;
/// In [`RunSlot::checks`]: the messages are a client's.
pub const RUN_CLIENT: u16 = 2;

/// The order in [`Params::shadow`] to halt; 0 lets workers run.
pub const SHADOW_HALT: u32 = 1;
/// The order to stay halted, and to carry out the [`ShadowTask`] once.
pub const SHADOW_COPY: u32 = 2;
/// The offset of the tasks behind that order.
pub const SHADOW_TASKS_AT: u32 = 128;

/// What a [`Transfer`] orders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferOp {
    /// Close a shard that is open, and hand its timers out.
    Take = 1,
    /// Close a shard that has no actors.
    Close = 2,
    /// Set the timers of a closed shard if they have room, and open it.
    Give = 3,
    /// If the shard is open, stop handling messages, so that the host can copy its records.
    Freeze = 4,
    /// Handle messages again.
    Thaw = 5,
    /// Give a hashed shard that is closed another, empty table.
    Replace = 6,
}

impl SetEntry {
    /// How keys fall into so many shards; the rest is empty.
    #[must_use]
    pub fn of_keys(keys: KeySpace, shards: u16) -> Self {
        let keys_per_shard = keys.keys_per_shard(shards);
        Self {
            key_count: if let KeySpace::Dense { count } = keys { count } else { 0 },
            // A divisor of 1 has no reciprocal of 64 bits.
            magic: if keys_per_shard > 1 { u64::MAX / keys_per_shard + 1 } else { 0 },
            keys_per_shard,
            shards,
            dense: u16::from(matches!(keys, KeySpace::Dense { .. })),
            ..Self::default()
        }
    }
}

const _: () = assert!(size_of::<SetEntry>() == 64 && size_of::<RunSlot>() == 64 && size_of::<ShardEntry>() == 32);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_names_every_field_with_its_offset() {
        let text = c_text();
        assert!(text.contains("struct alignas(64) SetEntry {"));
        assert!(text.contains("static_assert(offsetof(HostPage, egress_tail) == 2304"), "{text}");
        assert!(text.contains("    u32 egress_head[512];"));
    }
}
