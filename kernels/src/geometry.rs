//! Sizes that are fixed when device code is compiled for a device (C9).

use ringfleet_abi::limits::{
    GROUP_WORKERS_MAX, MAX_SENDS_LIMIT, MESSAGE_SLOTS_MAX, RING_SLOTS_MAX, RING_SLOTS_MIN, WORKERS_MAX,
};

use crate::wide::DISPLACED_MESSAGES;

/// How a device is cut into workers, and how large their queues are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Geometry {
    /// Devices of the node that send to each other, this one among them, all of the same geometry.
    pub devices: u32,
    /// Worker blocks. The kernel is launched with one more, the router; all of them have to be resident at once.
    pub workers: u32,
    /// Threads of a block, whole warps.
    pub threads: u32,
    /// Messages of one round, at most. Larger batches cost latency and shared memory (64 bytes each), smaller ones rate.
    pub batch: u32,
    /// Buckets of the table that groups a batch by actor, a power of two.
    pub buckets: u32,
    /// Slots of a ring between two workers. There are `devices` · `workers`² of them in a device at 64 bytes a slot. A full ring makes
    /// its sender spill.
    pub ring_slots: u32,
    /// Slots of a worker's ring from the router: what the host may have outstanding at one worker.
    pub ingress_slots: u32,
    /// Slots of a worker's ring to the host, in pinned memory.
    pub egress_slots: u32,
    /// Messages that one worker may hold because their ring is full. Inputs are taken only while all they may send has room here.
    pub spill_slots: u32,
    /// Fixed timer slots of one worker. Further timers are stored in the page pool.
    pub timer_slots: u32,
}

impl Geometry {
    /// Sizes for a device with this many multiprocessors, one block on each.
    #[must_use]
    pub const fn for_multiprocessors(count: u32) -> Self {
        Self {
            devices: 1,
            workers: if count > 1 { count - 1 } else { 1 },
            threads: 640,
            batch: 1920,
            buckets: 4096,
            ring_slots: 1024,
            ingress_slots: 4096,
            egress_slots: 4096,
            spill_slots: 131_072,
            timer_slots: 16_384,
        }
    }

    /// The same for a device that works together with others. Beyond four devices batches and rings are smaller: each ring takes shared
    /// memory, and each pair of workers has one.
    #[must_use]
    pub const fn with_devices(self, devices: u32) -> Self {
        let devices = if devices == 0 { 1 } else { devices };
        let most = GROUP_WORKERS_MAX as u32 / devices;
        let workers = if self.workers < most { self.workers } else { most };
        let batch = if devices > 4 { 1536 } else { self.batch };
        let ring_slots = if devices > 4 && self.ring_slots > 512 { 512 } else { self.ring_slots };
        Self { devices, workers, batch, ring_slots, ..self }
    }

    /// Sizes for `devices` GPUs that appear as one device, the smallest of which has this many multiprocessors: all of their workers are
    /// numbered as workers of one device.
    #[must_use]
    pub const fn for_group(multiprocessors: u32, devices: u32) -> Self {
        Self::for_multiprocessors(multiprocessors).with_devices(devices).with_peers_at_most(GROUP_WORKERS_MAX as u32)
    }

    /// Reduces the workers of a group until their rings leave enough of a block's shared memory on this compute capability.
    /// That leaves every multiprocessor of eight A100, H100, H200 or B200 in use.
    #[must_use]
    pub const fn for_capability(self, capability: (u32, u32)) -> Self {
        self.with_peers_at_most(peers_max(capability))
    }

    /// The bounds of a portable kernel: the largest group of this compute capability, with a batch that fits its shared memory.
    #[must_use]
    pub const fn portable(capability: (u32, u32)) -> Self {
        let workers = peers_max(capability).div_ceil(DEVICES_MAX);
        let largest = Self::for_multiprocessors(workers + 1).with_devices(DEVICES_MAX);
        largest.fit_shared_memory(shared_bytes_of(capability)).expect("`peers_max` leaves room for a batch")
    }

    /// Whether a portable kernel with these bounds can run on the memory of a device of that geometry.
    #[must_use]
    pub fn covers(&self, device: &Self) -> bool {
        // It reads the first three at run time. The last two size shared memory only.
        let Self { devices, workers, ring_slots, batch, buckets, .. } = *self;
        device.peers() <= self.peers() && Self { devices, workers, ring_slots, batch, buckets, ..*device } == *self
    }

    /// What a portable kernel reads at run time: `Sizes` in `device/config.cuh`.
    #[must_use]
    pub const fn sizes(&self) -> [u32; 5] {
        [self.workers, self.devices, self.ring_slots, self.spill_pages(), self.save_words()]
    }

    /// Reduces the workers until all devices together have at most `peers`, and each at most [`WORKERS_MAX`].
    #[must_use]
    pub const fn with_peers_at_most(self, peers: u32) -> Self {
        let most = if peers / self.devices < WORKERS_MAX as u32 { peers / self.devices } else { WORKERS_MAX as u32 };
        Self { workers: if self.workers < most { self.workers } else { most }, ..self }
    }

    /// An upper bound of the shared memory that a block needs, in bytes. The device code asserts it.
    #[must_use]
    pub const fn shared_bytes(&self) -> u32 {
        // Sets, shards, routes, counters and single words.
        const FIXED: u32 = 23 << 10;
        FIXED
            + 76 * self.batch
            + 4 * self.buckets
            + RING_SHARED_BYTES * self.spill_rings()
            + self.spill_rings() / 32 * 8
    }

    /// The same for the types that need the most. Wide types and combiners take their memory from the batch, but a small batch has too
    /// little to give: it keeps a place for each shard.
    const fn shared_bytes_of_any_types(&self) -> u32 {
        let least = SHARDS_PER_WORKER_MAX + DISPLACED_MESSAGES + self.batch / 6;
        Self { batch: if self.batch < least { least } else { self.batch }, ..*self }.shared_bytes()
    }

    /// Reduces the batch until a block fits into `limit` bytes of shared memory with any types, or at least with lane types.
    /// Returns `None` if the smallest batch does not fit.
    #[must_use]
    pub const fn fit_shared_memory(mut self, limit: u32) -> Option<Self> {
        const STEP: u32 = 128;
        // Between batches, a worker lists its shards in an array of the batch.
        while self.shared_bytes_of_any_types() > limit && self.batch >= SHARDS_PER_WORKER_MAX + STEP {
            self.batch -= STEP;
            if self.buckets >= 4 * self.batch {
                self.buckets /= 2;
            }
        }
        if self.shared_bytes() <= limit { Some(self) } else { None }
    }

    /// Workers of all devices together.
    #[must_use]
    pub const fn peers(&self) -> u32 {
        self.devices * self.workers
    }

    /// Checks the bounds and the relations between them.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn check(&self) -> Result<(), GeometryError> {
        let wrong = |field, value| Err(GeometryError { field, value });
        let ring = |slots: u32| slots.is_power_of_two() && (RING_SLOTS_MIN..=RING_SLOTS_MAX).contains(&slots);
        if self.workers == 0 || self.workers > u32::from(WORKERS_MAX) {
            return wrong("workers", self.workers);
        }
        if self.devices == 0 || self.devices > DEVICES_MAX || self.peers() > u32::from(GROUP_WORKERS_MAX) {
            return wrong("devices", self.devices);
        }
        if self.threads < 96 || self.threads > 1024 || !self.threads.is_multiple_of(32) {
            return wrong("threads", self.threads);
        }
        if self.batch == 0 || self.batch > 16384 {
            return wrong("batch", self.batch);
        }
        if !self.buckets.is_power_of_two() || self.buckets > 8192 {
            return wrong("buckets", self.buckets);
        }
        for (field, slots) in [
            ("ring_slots", self.ring_slots),
            ("ingress_slots", self.ingress_slots),
            ("egress_slots", self.egress_slots),
        ] {
            if !ring(slots) {
                return wrong(field, slots);
            }
        }
        if self.spill_slots < MAX_SENDS_LIMIT as u32 + 1 + self.peers() || self.spill_slots > RING_SLOTS_MAX {
            return wrong("spill_slots", self.spill_slots);
        }
        if self.timer_slots == 0 || self.timer_slots > RING_SLOTS_MAX {
            return wrong("timer_slots", self.timer_slots);
        }
        Ok(())
    }

    /// Checks that a type with long messages or broadcasts fits. One of its handlers sends up to `send_slots` slots, and half of the
    /// spill is for the fan-out of broadcasts.
    pub(crate) fn check_long(&self, send_slots: u32) -> Result<(), GeometryError> {
        let message = MESSAGE_SLOTS_MAX as u32;
        let least = [
            ("ring_slots", self.ring_slots, message),
            ("ingress_slots", self.ingress_slots, message),
            ("egress_slots", self.egress_slots, message),
            ("batch", self.batch, 2 * message),
            ("spill_slots", self.spill_slots, 2 * (send_slots.max(2) + 1 + self.peers())),
        ];
        least.into_iter().try_for_each(
            |(field, value, least)| if value < least { Err(GeometryError { field, value }) } else { Ok(()) },
        )
    }

    /// Checks that the rings from and to the host hold a bulk message of so many slots whole.
    pub(crate) fn check_bulk(&self, slots: u32) -> Result<(), GeometryError> {
        let rings = [("ingress_slots", self.ingress_slots), ("egress_slots", self.egress_slots)];
        let short = rings.into_iter().find(|(_, value)| *value < slots);
        short.map_or(Ok(()), |(field, value)| Err(GeometryError { field, value }))
    }

    /// Words of a row of positions: whole lines.
    #[must_use]
    pub const fn row_words(&self) -> u32 {
        (self.peers() + 1).div_ceil(32) * 32
    }

    /// Words of a row of tails and the bell behind it.
    #[must_use]
    pub const fn tails_row_words(&self) -> u32 {
        self.row_words() + 32
    }

    /// For what a worker's messages may wait in the spill: the rings to all workers and to the host, and a route.
    #[must_use]
    pub const fn spill_rings(&self) -> u32 {
        self.peers() + 2
    }

    /// Pages of spilled positions of a worker: all that may wait, and a begun and an ended page of each ring.
    #[must_use]
    pub const fn spill_pages(&self) -> u32 {
        self.spill_slots / SPILL_PAGE + 2 * self.spill_rings()
    }

    /// Pages that one ring may span.
    #[must_use]
    pub const fn spill_table(&self) -> u32 {
        let pages = (self.spill_slots / SPILL_PAGE + 2).next_power_of_two();
        if pages < 8 { 8 } else { pages }
    }

    /// Words that a worker keeps from one launch to the next.
    #[must_use]
    pub const fn save_words(&self) -> u32 {
        (23 + 3 * (self.peers() + 1) + SHARDS_PER_WORKER_MAX + self.devices).div_ceil(32) * 32
    }
}

/// Shared memory that a worker needs for the positions of its two rings with another.
const RING_SHARED_BYTES: u32 = 48;

/// The shared memory that a block may use on GPUs of this compute capability.
const fn shared_bytes_of(capability: (u32, u32)) -> u32 {
    match capability {
        (9 | 10, _) => 227 << 10,
        (8, 0) => 163 << 10,
        (7, _) => 64 << 10,
        _ => 99 << 10,
    }
}

/// The most workers of a group of such GPUs. Their rings take at most a quarter of the shared memory.
const fn peers_max(capability: (u32, u32)) -> u32 {
    match capability {
        // With more, the smallest batch would leave no room for wide types.
        (7, _) => 224,
        _ => shared_bytes_of(capability) / 4 / RING_SHARED_BYTES,
    }
}

/// Devices of one node that send to each other. A node with more refuses to start them.
pub const DEVICES_MAX: u32 = 8;
/// Spilled positions in a page.
pub const SPILL_PAGE: u32 = 64;
/// Bytes of a page of the pool for overflow queues and timers.
pub const POOL_PAGE_BYTES: u32 = 16 << 10;
/// Bytes between the counters of two workers.
pub const COUNTERS_STRIDE: u32 = 512;

/// Sets that one device can know. One more is not added.
pub const SETS_PER_DEVICE_MAX: u32 = ringfleet_abi::control::GPU_KNOWN_SETS_MAX;
const _: () = assert!(SETS_PER_DEVICE_MAX.is_power_of_two(), "probe lengths are computed with wrapping arithmetic");
/// Sets of which one worker can own shards. Assigning a shard of one more fails.
pub const SETS_PER_WORKER_MAX: u32 = ringfleet_abi::control::GPU_SETS_MAX;
/// Places for the tags of these sets, a power of two. Half of them are in use at most, so that a tag lies near its own place; only one that no
/// set has may be looked for in all of them, as removed sets leave their ids.
pub const TAG_SLOTS: usize = (SETS_PER_DEVICE_MAX as usize * 2).next_power_of_two();
/// Lists of shared tables: an empty one, and two for each set.
pub const TABLE_LISTS: u32 = 1 + 2 * SETS_PER_DEVICE_MAX;
/// Bytes of such a list: a `TableEntry` (`device/ctx.cuh`) for each slot.
pub const TABLE_LIST_BYTES: u32 = ringfleet_abi::control::TABLE_SLOTS as u32 * 32;
/// Shards that one worker can own. Assigning one more fails.
pub const SHARDS_PER_WORKER_MAX: u32 = ringfleet_abi::control::GPU_WORKER_SHARDS_MAX;

/// A size that is out of its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{field}` of the device geometry is {value}, which is out of its range")]
pub struct GeometryError {
    /// Which.
    pub field: &'static str,
    /// What was asked for.
    pub value: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_possible_and_each_bound_is_checked() {
        let good = Geometry::for_multiprocessors(132);
        assert_eq!((good.check(), good.workers, good.row_words()), (Ok(()), 131, 160));
        assert_eq!(
            Geometry { ring_slots: 100, ..good }.check(),
            Err(GeometryError { field: "ring_slots", value: 100 })
        );
        assert_eq!(Geometry { threads: 33, ..good }.check(), Err(GeometryError { field: "threads", value: 33 }));
        assert!(Geometry { workers: 0, ..good }.check().is_err());
        assert!(Geometry { devices: 9, ..good }.check().is_err());
        for devices in 1..=DEVICES_MAX {
            assert_eq!(good.with_devices(devices).check(), Ok(()), "{devices}");
        }
        assert_eq!(good.with_devices(2).peers(), 262);
        for devices in 1..=DEVICES_MAX {
            for (multiprocessors, capability) in [(108, (8, 0)), (132, (9, 0)), (148, (10, 0))] {
                let group = Geometry::for_group(multiprocessors, devices).for_capability(capability);
                assert_eq!((group.check(), group.workers + 1), (Ok(()), multiprocessors), "{devices}");
            }
        }
        assert_eq!(Geometry::for_group(188, 8).for_capability((12, 0)).workers, 66);
        assert!(Geometry { workers: 256, devices: 8, ..good }.check().is_err());
        assert_eq!((Geometry::for_group(132, 1), Geometry::for_group(132, 2)), (good, good.with_devices(2)));
        assert!(Geometry { spill_slots: 1, ..good }.check().is_err());
    }

    /// Wide types and combiners together need the most.
    #[test]
    fn every_group_of_every_gpu_has_the_shared_memory_for_any_types() {
        let combiner = ringfleet_abi::Combiner::NONE.with(ringfleet_abi::combine::Merge::Sum, 0, 8, false);
        let lane = crate::shipped().remove(0);
        let wide = crate::DeviceType { text: "constexpr u32 WIDTH = WIDTH_WARP;".into(), ..lane.clone() };
        assert!(wide.is_wide());
        let types = [lane.with_combiners(&[(1, combiner)]), wide];
        for (major, minor) in [(7, 5), (8, 0), (8, 6), (9, 0)] {
            let limit = shared_bytes_of((major, minor));
            let sizes = [14, 40, 72, 188].into_iter().flat_map(|count| (1..=DEVICES_MAX).map(move |n| (count, n)));
            let groups = sizes.map(|(count, n)| Geometry::for_group(count, n).for_capability((major, minor)));
            for group in groups.chain([Geometry::portable((major, minor))]) {
                let geometry = group.fit_shared_memory(limit).expect("it fits");
                let unit = crate::Unit::new(&geometry, crate::Arch { major, minor }, Default::default(), &types);
                let options = unit.expect("possible").options;
                let bytes = options.iter().find_map(|option| option.strip_prefix("-DRF_SHARED_BYTES=")?.parse().ok());
                assert!(bytes.is_some_and(|bytes: u32| bytes <= limit), "{bytes:?} for {geometry:?}");
            }
        }
    }

    #[test]
    fn five_t4_use_every_multiprocessor() {
        let of = |devices| Geometry::for_group(40, devices).for_capability((7, 5)).fit_shared_memory(64 << 10);
        let sizes = [1, 3, 4, 5, 6, 8].map(|devices| of(devices).map(|geometry| (geometry.workers, geometry.batch)));
        assert_eq!(sizes, [(39, 384), (39, 384), (39, 256), (39, 256), (37, 256), (28, 256)].map(Some));
    }

    #[test]
    fn the_portable_bounds_cover_every_gpu_and_group_of_their_capability() {
        for capability in [(7, 5), (8, 0), (8, 6), (9, 0), (10, 0), (12, 0)] {
            let bounds = Geometry::portable(capability);
            assert!(bounds.check().is_ok() && bounds.shared_bytes() <= shared_bytes_of(capability), "{bounds:?}");
            for (multiprocessors, devices) in (1..600).flat_map(|count| (1..=DEVICES_MAX).map(move |n| (count, n))) {
                let device = Geometry::for_group(multiprocessors, devices).for_capability(capability);
                assert!(bounds.covers(&device), "{bounds:?} {device:?}");
            }
            assert!(!bounds.covers(&Geometry { workers: bounds.workers + 1, ..bounds }));
            assert!(!bounds.covers(&Geometry { spill_slots: 8192, ..bounds }));
        }
    }
}
