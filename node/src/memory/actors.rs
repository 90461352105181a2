//! How much of the node's memory the actors on its CPU devices may take (C9). `docs/operate/overload.md` explains the shares.

use std::collections::BTreeMap;

use ringfleet_node_core::ActorMemory;
use ringfleet_node_core::jobs::{Declined, RoomHistory};

use super::fitting::{Need, Room, actor_bytes_on};

/// The limits follow the process's size in so many steps, so that devices are seldom told of a change.
const LIMIT_STEPS: u64 = 64;
/// Likewise the budget of the queues, in steps of this fraction of the memory.
const QUEUE_STEPS: u64 = 256;
/// With their buffers and spare capacity, queues take up to so many times their budget.
const QUEUE_GROWTH: u64 = 3;

/// The prefix of a group, and a recovery.
type ClaimKey = (String, u64);

/// The limits of a node's CPU devices, and what counts against them.
#[derive(Clone, Debug, Default)]
pub struct ActorBudget {
    /// Of each device while the process is small. Its `restore_bytes` is what a recovery claims at first. `None` if nothing limits actors.
    base: Option<ActorMemory>,
    /// The memory of the machine or cgroup, unless a setting has fixed the limit.
    pub(crate) own_bytes: Option<u64>,
    /// The positions of the CPU devices in the configuration.
    places: Vec<usize>,
    /// Whether the budget of the queues makes way for actors. It does not if a setting has fixed it.
    pub(crate) shrinks_queues: bool,
    /// What the process holds.
    pub(crate) resident_bytes: u64,
    /// What the texts of keys take.
    text_bytes: u64,
    /// What shards take, by the index under which coordinators know the device. `None` until that is measured.
    used: Option<BTreeMap<u16, u64>>,
    /// What the shards that a recovery is loading will take on each device.
    pub(crate) claims: BTreeMap<ClaimKey, BTreeMap<u16, u64>>,
    /// The limit of a device for restores, as the claim of each recovery in progress has found it.
    recovery_limits: BTreeMap<ClaimKey, u64>,
}

impl ActorBudget {
    /// `fixed_bytes` is the operator's limit, which applies as it is. Otherwise the limits follow from `own_bytes`.
    pub(crate) fn new(fixed_bytes: Option<u64>, own_bytes: Option<u64>, places: Vec<usize>) -> Self {
        let devices = places.len() as u64;
        let own_bytes = own_bytes.filter(|_| fixed_bytes.is_none() && devices > 0);
        let limits = fixed_bytes.map(|bytes| (bytes, bytes)).or(own_bytes.map(|bytes| (bytes / 2, bytes / 3 * 2)));
        let base = limits.filter(|_| devices > 0).map(|(bytes, restore_bytes)| ActorMemory {
            bytes: bytes / devices,
            restore_bytes: restore_bytes / devices,
            counts_copies: fixed_bytes.is_none(),
        });
        Self { base, own_bytes, places, ..Self::default() }
    }

    /// Takes each device's index for coordinators, its position in the configuration, and the memory of its shards.
    pub(crate) fn update(&mut self, devices: impl Iterator<Item = (u16, usize, u64)>) {
        let of_cpus = devices.filter(|(_, place, _)| self.places.contains(place));
        self.used = Some(of_cpus.map(|(device, _, bytes)| (device, bytes)).collect());
    }

    /// The memory of the shards on the fullest device.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used.iter().flat_map(BTreeMap::values).copied().max().unwrap_or(0)
    }

    /// The limits of each device now. Queues, tables and key texts take memory too, so new actors get at most what keeps the whole
    /// process below three quarters of its memory. Actors that exist already may bring it to seven eighths.
    pub(crate) fn limits(&self) -> Option<ActorMemory> {
        let base = self.base?;
        let Some(own_bytes) = self.own_bytes else { return Some(base) };
        let spare_bytes = (own_bytes / 4 * 3).saturating_sub(self.resident_bytes) / self.places.len() as u64;
        let (bytes, step) = (self.used_bytes() + spare_bytes, (base.bytes / LIMIT_STEPS).max(1));
        let bytes = if bytes < base.bytes { bytes / step * step } else { base.bytes };
        // The process's size lacks the copies that no checkpoint has made yet, so it can hide the texts.
        let other_bytes = self.resident_bytes.saturating_sub(self.all_used_bytes()).max(self.text_bytes);
        let fitting = (own_bytes / 8 * 7).saturating_sub(other_bytes) / self.places.len() as u64 / step * step;
        // A recovery's shards have no copies at all, so only its claim knows what else the process holds.
        let restore_bytes = self.recovery_limits.values().copied().max().unwrap_or(fitting).max(base.restore_bytes);
        Some(ActorMemory { bytes, restore_bytes, ..base })
    }

    fn all_used_bytes(&self) -> u64 {
        self.used.iter().flat_map(BTreeMap::values).sum()
    }

    /// The budget of the queues now. It is a quarter of the memory, or less if full queues would not fit beside the actors.
    fn queue_budget(&self) -> Option<u64> {
        let own_bytes = self.own_bytes.filter(|_| self.shrinks_queues)?;
        let left = (own_bytes / 16 * 13).saturating_sub(self.all_used_bytes());
        let step = (own_bytes / QUEUE_STEPS).max(1);
        Some((left / QUEUE_GROWTH / step * step).clamp(own_bytes / 32, own_bytes / 4))
    }

    /// Gives the protocol the limits.
    pub(crate) fn apply(&mut self, proto: &mut ringfleet_node_core::NodeProto) {
        if let Some(bytes) = self.queue_budget() {
            proto.shrink_queue_memory(bytes);
        }
        self.text_bytes = proto.key_text_stats().bytes;
        if let Some(limits) = self.limits() {
            let free = |(device, used): (&u16, &u64)| (*device, limits.restore_bytes.saturating_sub(*used));
            proto.set_actor_memory(limits, self.used.iter().flatten().map(free).collect());
        }
    }

    /// What a recovery can load now, if it may bring the process to so many sixteenths of its memory.
    fn room(&self, sixteenths: u64) -> Option<Room> {
        let (base, used) = (self.base?, self.used.as_ref()?);
        let left = |device: &u16| (*device, base.restore_bytes.saturating_sub(self.taken_bytes(*device)));
        let taken = self.resident_bytes + self.claims.values().flat_map(BTreeMap::values).sum::<u64>();
        let process_bytes = self.own_bytes.map_or(u64::MAX, |bytes| (bytes / 16 * sixteenths).saturating_sub(taken));
        Some(Room { devices: used.keys().map(left).collect(), process_bytes })
    }

    /// What shards and claims take of a device.
    fn taken_bytes(&self, device: u16) -> u64 {
        self.used.iter().chain(self.claims.values()).filter_map(|bytes| bytes.get(&device)).sum()
    }

    /// Claims room for all of a recovery's shards, or for none.
    ///
    /// At first a node takes only its share, so that the recovery spreads to emptier nodes. As the last resort, it takes what the
    /// process can hold. Version 0.2.0 has stored that much, because it did not count copies.
    pub(crate) fn claim(&mut self, key: ClaimKey, mut needs: Vec<Need>, history: &RoomHistory) -> Result<(), Declined> {
        self.release(&key);
        let stretches = history.is_last_resort && self.own_bytes.is_some();
        // The agent measures its devices with each snapshot, and so before it shows that shards have stopped.
        let mut room = self.room(if stretches { 15 } else { 14 }).ok_or_else(Declined::default)?;
        if stretches {
            room.stretch(&needs);
        }
        let least_bytes = room.add_growth(&mut needs, history);
        let claim = room.devices.keys().map(|&device| (device, actor_bytes_on(device, &needs))).collect();
        let limit = room.devices.iter().map(|(&device, bytes)| self.taken_bytes(device) + bytes).max();
        let shards = room.surplus(needs);
        if !shards.is_empty() {
            return Err(Declined { shards, least_bytes });
        }
        self.recovery_limits.extend(limit.map(|bytes| (key.clone(), bytes)));
        self.claims.insert(key, claim);
        Ok(())
    }

    pub(crate) fn release(&mut self, key: &ClaimKey) {
        self.claims.remove(key);
        self.recovery_limits.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::{SetId, ShardId, ShardIndex};

    use super::super::fitting::text_bytes;
    use super::*;

    const MIB: u64 = 1 << 20;

    fn holding(mut budget: ActorBudget, actor_mib: u64, resident_mib: u64) -> ActorBudget {
        budget.update([(0, 0, 9000 * MIB), (1, 1, actor_mib * MIB)].into_iter());
        ActorBudget { resident_bytes: resident_mib * MIB, ..budget }
    }

    #[test]
    fn new_actors_get_half_of_the_memory_and_less_in_a_process_that_is_large_for_other_reasons() {
        let budget = ActorBudget::new(None, Some(1024 * MIB), vec![1]);
        let limit_mib = |actors, resident| holding(budget.clone(), actors, resident).limits().map(|it| it.bytes / MIB);
        assert_eq!([limit_mib(400, 500), limit_mib(400, 700), limit_mib(400, 900)], [512, 464, 400].map(Some));
    }

    #[test]
    fn the_queues_get_less_as_the_actors_grow_unless_a_setting_has_fixed_their_budget() {
        let fixed = ActorBudget::new(None, Some(1024 * MIB), vec![1]);
        let budget = ActorBudget { shrinks_queues: true, ..fixed.clone() };
        let budget_mib = |actors| holding(budget.clone(), actors, 0).queue_budget().map(|bytes| bytes / MIB);
        assert_eq!([0, 64, 512, 1000].map(budget_mib), [256, 256, 104, 32].map(Some));
        assert_eq!(holding(fixed, 512, 0).queue_budget(), None);
    }

    #[test]
    fn a_fixed_limit_counts_no_copies_and_has_no_reserve() {
        let budget = holding(ActorBudget::new(Some(800 * MIB), Some(1024 * MIB), vec![1]), 700, 1000);
        assert_eq!(
            budget.limits(),
            Some(ActorMemory { bytes: 800 * MIB, restore_bytes: 800 * MIB, counts_copies: false })
        );
        assert_eq!(ActorBudget::new(Some(MIB), Some(MIB), Vec::new()).limits(), None);
    }

    #[test]
    fn a_recovery_gets_the_room_that_shards_and_other_recoveries_leave() {
        let mut budget = holding(ActorBudget::new(None, Some(1200 * MIB), vec![1]), 100, 150);
        budget.claims.insert(("other".into(), 7), [(1, 200 * MIB)].into());
        let room = budget.room(14).expect("it is measured");
        assert_eq!((room.devices, room.process_bytes), ([(1, 500 * MIB)].into(), 700 * MIB));
    }

    /// Eight shards of hashed actors.
    fn needs(actors: u32, state_bytes: usize, key_bytes: u64) -> Vec<Need> {
        let (each, device) = (actors / 8, 1);
        let bytes = ringfleet_gpu::shard_bytes(state_bytes, None, each.into());
        let overcounted_bytes = bytes - u64::from(each) * (32 + state_bytes as u64);
        let text_bytes = text_bytes(each, u64::from(each) * key_bytes);
        let shard = |index| ShardId::new(SetId(1), ShardIndex(index));
        let need = |index| Need { shard: shard(index), device, actor_bytes: 2 * bytes, overcounted_bytes, text_bytes };
        (0..8).map(need).collect()
    }

    fn empty_node() -> ActorBudget {
        holding(ActorBudget::new(None, Some(1024 * MIB), vec![1]), 0, 30)
    }

    #[test]
    fn the_last_resort_takes_what_fits_into_the_process_and_refuses_new_actors_as_before() {
        let (mut budget, key) = (empty_node(), ClaimKey::default());
        let last_resort = RoomHistory { is_last_resort: true, ..RoomHistory::default() };
        // Version 0.2.0 accepted 512 MiB of hashed actors.
        let stored = needs(6_100_000, 16, 0);
        let bytes = actor_bytes_on(1, &stored);
        assert!(bytes >= 2 * 511 * MIB);
        assert!(budget.claim(key.clone(), stored.clone(), &RoomHistory::default()).is_err());
        assert!(budget.claim(key.clone(), stored, &last_resort).is_ok());
        assert!(budget.limits().is_some_and(|it| it.restore_bytes > bytes && it.bytes == 512 * MIB));
        budget.release(&key);
        assert_eq!(budget.limits(), empty_node().limits());
        assert!(budget.claim(key, needs(128_000, 4096, 0), &last_resort).is_err(), "the copies do not fit");
    }

    #[test]
    fn a_replay_may_fill_only_the_room_that_its_claim_has_found() {
        let limit_mib = |is_last_resort| {
            let mut budget = holding(empty_node(), 0, 230);
            let history = RoomHistory { is_last_resort, ..RoomHistory::default() };
            assert!(budget.claim(ClaimKey::default(), Vec::new(), &history).is_ok());
            // The replay has started 300 MiB of actors. They count twice, but no checkpoint has copied them yet.
            holding(budget, 600, 230 + 300).limits().map(|it| it.restore_bytes / MIB)
        };
        assert_eq!([limit_mib(false), limit_mib(true)], [682, 960 - 230].map(Some));
    }

    #[test]
    fn a_migration_may_fill_the_process_to_seven_eighths() {
        let limit_mib = |text_mib: u64, resident_mib| {
            let budget = ActorBudget { text_bytes: text_mib * MIB, ..holding(empty_node(), 600, resident_mib) };
            budget.limits().map(|it| it.restore_bytes / MIB)
        };
        assert_eq!(
            [limit_mib(0, 400), limit_mib(96, 400), limit_mib(0, 760), limit_mib(256, 900)],
            [896, 800, 736, 682].map(Some)
        );
    }

    #[test]
    fn long_keys_that_a_node_has_accepted_fit_after_a_restart() {
        let (mut budget, history) = (empty_node(), RoomHistory::default());
        assert!(budget.claim(ClaimKey::default(), needs(1_500_000, 64, 121), &history).is_ok());
        assert!(budget.claim(ClaimKey::default(), needs(2_400_000, 64, 121), &history).is_err());
    }
}
