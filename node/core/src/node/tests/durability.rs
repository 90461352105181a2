//! Checkpoints, the journal and recovery in the test network: a minimal coordinator and store, and the scenarios.
//!
//! An image holds the last sequence number that each actor handled of each sender, so the network's own checker finds an orphan as
//! a duplicate and a lost message as a gap or a short total.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_abi::{DeviceIndex, Envelope, Hlc, SetId, ShardId, Verdict, VerdictBody};
use ringfleet_control::Durability;
use ringfleet_control::durability::{CheckpointRef, GroupEvent, GroupView, Recovery, RecoveryPlan, StreamRef};
use ringfleet_control::migration::MigrationPhase;
use ringfleet_control::view::ShardState;
use ringfleet_proto::durable::{JournalRecord, ShardImage};
use ringfleet_proto::now::NS_PER_MS;

use super::net::{Faults, Net, STEP_NS, Shape};
use super::scenarios::seeds;
use crate::jobs::{Job, PartUpload, StoredShard};
use crate::residence::HANDOVER_NS;

const PREFIX: &str = "group";
const SETS: [u16; 2] = [1, 2];
/// Each client message causes this many more.
pub const HOPS: u32 = 12;

#[derive(Debug, Default)]
struct Stream {
    segments: Vec<Vec<JournalRecord>>,
    is_sealed: bool,
}

/// The coordinator's memory of the group, and the store.
#[derive(Debug, Default)]
pub struct Groups {
    /// The sender keys of the asks that were answered.
    pub answered: BTreeSet<u64>,
    /// Each shard's epoch and owner in the last view.
    placed: Vec<(u64, u64)>,
    uploaded: Vec<PartUpload>,
    committed: Vec<PartUpload>,
    /// Streams that the committed checkpoint does not cover.
    uncovered: Vec<StreamRef>,
    streams: BTreeMap<(u64, u64), Stream>,
    /// The pending jobs, each with the time at which the store gets to it, and its node.
    jobs: Vec<(u64, usize, Job)>,
    is_store_down: bool,
    recovered_shards: usize,
    pub checkpoints: u64,
    in_flight_recorded: usize,
    /// Parts that came from shadows and from drains, and the messages in those shadows.
    shadowed: u64,
    drained: u64,
    in_shadows: usize,
    pub failures: Vec<String>,
    recoveries: u64,
    replayed: u64,
    sealed: u64,
    /// Requests for a rollback.
    messages_lost: u64,
    /// The devices and sets that loads were told had run out of memory.
    outgrown: BTreeSet<(u16, SetId)>,
}

impl Net {
    /// A network whose sets form one group, with its first checkpoint taken.
    fn durable(seed: u64, durability: Durability, faults: Faults) -> Self {
        let mut net = Self::new(seed, Shape { devices: 2, ..Shape::SMALL }, faults);
        net.nodes.iter_mut().for_each(|node| node.proto.set_shadows(true));
        net.deny_shadows(20);
        net.with_group(&SETS, durability)
    }

    pub fn deny_shadows(&mut self, percent: u64) {
        let devices = self.nodes.iter_mut().flat_map(|node| &mut node.devices);
        devices.for_each(|device| device.no_room_for_shadow_percent = percent);
    }

    fn shadows(&self) -> usize {
        self.nodes.iter().flat_map(|node| &node.devices).map(|device| device.shadows.len()).sum()
    }

    /// Completes a part from its shadow. `None` if that is gone.
    fn read_out(&mut self, at: usize, mut upload: PartUpload) -> Option<PartUpload> {
        upload.unpack();
        let Some(shadow) = upload.shadow.take() else {
            self.groups.drained += 1;
            return Some(upload);
        };
        let node = &mut self.nodes[at];
        for device in BTreeSet::from_iter(shadow.homes.values().copied()) {
            let copy = node.devices[usize::from(device.0)].shadows.get(&shadow.ticket);
            let (images, messages) = copy.filter(|_| node.proto.read_shadow(shadow.ticket, device, None))?;
            for cut in upload.part.shards.iter_mut().filter(|cut| shadow.homes[&cut.shard] == device) {
                cut.image = images[&cut.shard].bytes.clone();
            }
            upload.part.channels.extend(shadow.channels_of(bytemuck::cast_slice(messages)).expect("well-formed"));
            self.groups.in_shadows += messages.len();
        }
        node.proto.drop_shadow(shadow.ticket);
        self.groups.shadowed += 1;
        Some(upload)
    }

    pub fn with_group(mut self, sets: &[u16], durability: Durability) -> Self {
        self.migrations.enabled = true;
        self.nodes.iter_mut().for_each(|node| node.views.clear());
        self.clients.iter_mut().for_each(|client| client.views.clear());
        self.view.sets.iter_mut().filter(|set| sets.contains(&set.set)).for_each(|set| set.durability = durability);
        self.view.groups.push(GroupView { prefix: PREFIX.into(), sets: sets.into(), ..GroupView::default() });
        self.groups.placed = self.placement();
        self.open_streams();
        self.checkpoint();
        self
    }

    fn snapshots(&self) -> u64 {
        self.nodes.iter().flat_map(|node| &node.devices).map(|device| device.snapshots).sum()
    }

    fn group(&mut self) -> &mut GroupView {
        &mut self.view.groups[0]
    }

    fn placement(&self) -> Vec<(u64, u64)> {
        self.view.shards.iter().map(|shard| (shard.epoch, shard.incarnation)).collect()
    }

    fn open_streams(&mut self) {
        let id = self.view.index;
        let stream = |incarnation| StreamRef { prefix: PREFIX.into(), id, incarnation, from: 0 };
        let writers: Vec<_> = self.view.members.iter().map(|member| stream(member.incarnation)).collect();
        self.groups.uncovered.extend(writers.clone());
        self.group().writers = writers;
    }

    /// Rolls the group back if the view that is about to be spread has lost a shard.
    pub fn tidy_groups(&mut self) {
        if self.view.groups.is_empty() {
            return;
        }
        let shards = || self.view.shards.iter().zip(&self.groups.placed);
        if shards().any(|(shard, before)| (shard.epoch, shard.incarnation) != *before && shard.moves == 0)
            || shards().any(|(shard, before)| shard.state == ShardState::Pending && before.1 != 0)
        {
            self.roll_back();
        }
        self.groups.placed = self.placement();
    }

    fn roll_back(&mut self) {
        for shard in self.view.shards.iter_mut().filter(|shard| shard.state == ShardState::Resident) {
            (shard.epoch, shard.moves) = (shard.epoch + 1, 0);
        }
        for migration in self.view.migrations.iter_mut().filter(|migration| !migration.phase.is_decided()) {
            migration.phase = MigrationPhase::Aborted;
        }
        let (id, streams) = (self.view.index, self.groups.uncovered.clone());
        let group = self.group();
        let checkpoint = Some(CheckpointRef { prefix: PREFIX.into(), id: group.committed, digest: 0, time_ms: 0 });
        group.recovery = Some(Recovery { id, cause: String::new(), checkpoint: None, finished_ms: None, replayed: 0 });
        group.plan = Some(RecoveryPlan { checkpoint, sets: SETS.map(|set| (set, set)).into(), streams });
        (group.cutting, group.open, group.writers) = (false, Vec::new(), Vec::new());
        self.groups.recovered_shards = 0;
    }

    pub fn order_rollback(&mut self) {
        self.view.index += 1;
        self.roll_back();
        self.groups.placed = self.placement();
        self.spread_view();
    }

    fn is_idle(&mut self) -> bool {
        !self.group().cutting && self.group().plan.is_none()
    }

    pub fn begin_cut(&mut self) {
        if self.is_idle() && self.view.migrations.is_empty() {
            self.view.index += 1;
            (self.view.groups[0].cut, self.view.groups[0].cutting) = (self.view.index, true);
            self.groups.uploaded.clear();
            self.spread_view();
        }
    }

    fn checkpoint(&mut self) {
        let before = self.groups.checkpoints;
        self.run_until(|net| {
            let is_done = net.groups.checkpoints > before;
            if !is_done {
                net.begin_cut();
            }
            is_done
        });
    }

    fn uploaded(&mut self, upload: PartUpload) {
        if !self.group().cutting || self.group().cut != upload.checkpoint {
            return;
        }
        self.groups.uploaded.push(upload);
        let shards = self.view.shards.iter().filter(|shard| self.view.groups[0].sets.contains(&shard.set)).count();
        if self.groups.uploaded.iter().map(|it| it.part.shards.len()).sum::<usize>() < shards {
            return;
        }
        let (groups, group) = (&mut self.groups, &mut self.view.groups[0]);
        groups.committed = std::mem::take(&mut groups.uploaded);
        for writer in &mut group.writers {
            let part = groups.committed.iter().find(|it| it.part.incarnation == writer.incarnation);
            writer.from = part.map_or(writer.from, |part| part.segment);
        }
        groups.uncovered.clone_from(&group.writers);
        groups.checkpoints += 1;
        groups.in_flight_recorded += groups.committed.iter().flat_map(|it| &it.part.channels).count();
        (group.committed, group.cutting, group.open) = (group.cut, false, SETS.into());
        self.view.index += 1;
        self.spread_view();
    }

    fn reported(&mut self, event: GroupEvent) {
        let current = self.view.groups[0].plan.as_ref().and(self.view.groups[0].recovery.as_ref()).map(|it| it.id);
        if let GroupEvent::Failed { reason, .. } = &event {
            self.groups.failures.push(reason.clone());
        }
        match event {
            GroupEvent::Failed { checkpoint, .. } if checkpoint == self.group().cut => self.group().cutting = false,
            GroupEvent::Recovered { recovery, shards, replayed, .. } if Some(recovery) == current => {
                self.groups.recovered_shards += shards as usize;
                self.groups.replayed += replayed;
                if self.groups.recovered_shards < self.view.shards.len() {
                    return;
                }
                self.groups.recoveries += 1;
                self.view.index += 1;
                (self.view.groups[0].plan, self.view.groups[0].open) = (None, SETS.into());
                self.open_streams();
            }
            GroupEvent::Sealed { .. } => return self.groups.sealed += 1,
            GroupEvent::MessagesLost { .. } => return self.groups.messages_lost += 1,
            _ => return,
        }
        self.view.index += 1;
        self.spread_view();
    }

    fn stored(&mut self, plan: &RecoveryPlan, shard: ShardId) -> StoredShard {
        let mut stored = StoredShard { shard, ..StoredShard::default() };
        for PartUpload { part, .. } in &self.groups.committed {
            for cut in part.shards.iter().filter(|cut| cut.shard == shard) {
                let timers = u32::from(shard.index.0 % 2);
                stored.image = Some(ShardImage { bytes: cut.image.clone(), actors: cut.actors, timers });
                stored.filters.clone_from(&cut.filters);
            }
            let channels = part.channels.iter().filter(|channel| channel.shard == shard);
            stored.channels.extend(channels.map(|channel| (part.incarnation, channel.clone())));
        }
        for tail in &plan.streams {
            let stream = self.groups.streams.entry((tail.id, tail.incarnation)).or_default();
            stream.is_sealed = true;
            let records = stream.segments[tail.from as usize..].iter().flatten();
            stored.records.extend(records.filter(|record| record.shard == shard).cloned());
        }
        stored
    }

    /// Does the nodes' jobs after a delay. A write of a dead node may still arrive.
    pub fn run_store(&mut self) {
        for at in 0..self.nodes.len() {
            while let Some(job) = self.nodes[at].proto.poll_job() {
                self.groups.jobs.push((self.now_ns + self.rng.below(6 * NS_PER_MS), at, job));
            }
        }
        let (now_ns, is_down) = (self.now_ns, self.groups.is_store_down);
        let due: Vec<_> = self.groups.jobs.extract_if(.., |(due_ns, ..)| *due_ns <= now_ns && !is_down).collect();
        for (_, at, job) in due {
            match job {
                Job::Append { stream: name, records } => {
                    let stream = self.groups.streams.entry((name.id, name.incarnation)).or_default();
                    stream.segments.extend((!stream.is_sealed).then_some(records));
                    self.nodes[at].proto.handle_appended(&name, (!stream.is_sealed).then_some(1000));
                }
                Job::Upload(upload) => self.read_out(at, *upload).into_iter().for_each(|it| self.uploaded(it)),
                Job::Load { prefix, recovery, plan, shards, history } => {
                    self.groups.outgrown.extend(history.outgrown.into_iter().flat_map(|it| it.sets));
                    let shards = shards.into_iter().map(|shard| self.stored(&plan, shard)).collect();
                    self.nodes[at].proto.handle_loaded(&prefix, recovery, shards);
                }
                Job::Publish { .. } => panic!("these tests declare no durable topic"),
                Job::Report { event, .. } => self.reported(event),
            }
        }
    }

    pub fn run_until(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) {
        let deadline_ns = self.now_ns + 20_000 * NS_PER_MS;
        while !is_done(self) {
            assert!(self.now_ns < deadline_ns, "stuck with {:?}", self.view.groups);
            self.step();
        }
    }

    /// Clients tell and ask while cuts and migrations alternate.
    pub fn work(&mut self, steps: u64) {
        for _ in 0..steps {
            let (client, is_ask) = (self.rng.below(2) as usize, self.rng.percent(30));
            if self.rng.percent(40) {
                self.tell(client, HOPS, is_ask);
            }
            if self.rng.once_in(100) {
                self.begin_cut();
            } else if self.rng.once_in(200) && self.is_idle() {
                let (shard, node) = (self.rng.below(self.view.shards.len() as u64), self.rng.below(3));
                self.migrate(shard as usize, node as usize);
            }
            self.step();
        }
    }

    /// [`Net::work`] that begins with a cut amid traffic. Once its migrations overlap, it may never come to one by itself.
    fn cut_and_work(&mut self, steps: u64) {
        self.run_until(|net| net.is_idle() && net.view.migrations.is_empty());
        (0..20).for_each(|_| _ = self.tell(0, HOPS, false));
        self.begin_cut();
        self.work(steps);
    }

    fn sum_of_clients(&self, of: impl Fn(&super::net::Client) -> u64) -> u64 {
        self.clients.iter().map(of).sum()
    }

    pub fn assert_exactly_once(&mut self, seed: u64) {
        self.faults = Faults::NONE;
        self.run_until(|net| net.is_idle() && net.is_quiet());
        let sent = self.sum_of_clients(|client| client.enqueued);
        assert_eq!(self.sum_of_clients(|client| client.lost), 0, "seed {seed}: a client saw an error");
        assert_eq!((self.checker.gaps, self.checker.effects()), (0, sent * u64::from(HOPS + 1)), "seed {seed}");
    }
}

#[test]
fn checkpoints_between_migrations_lose_no_message_and_keep_the_ledger_balanced() {
    for seed in seeds(3) {
        let faults = Faults { cut_once_in: 300, refuse_percent: 1, ..Faults::NONE };
        let mut net = Net::durable(seed, Durability::Journal, faults);
        net.nodes.iter_mut().flat_map(|node| &mut node.devices).for_each(|device| device.no_room_percent = 2);
        (0..3).for_each(|_| net.cut_and_work(2_000));
        net.assert_exactly_once(seed);
        net.assert_conserved();
        let Groups { checkpoints, in_flight_recorded, failures, .. } = &net.groups;
        assert!(*checkpoints > 2 && *in_flight_recorded > 0, "seed {seed}: {checkpoints} checkpoints, {failures:?}");
        assert_eq!(net.lost(), 0, "seed {seed}");
    }
}

/// Device 0 of a node drops an actor's message in a recovery. Of that node's devices, only `limited` has a limit for actors.
fn drop_in_recovery(limited: u16) -> Net {
    let mut net = Net::durable(3, Durability::Journal, Faults::NONE);
    let memory = crate::ActorMemory { bytes: 1 << 30, restore_bytes: 1 << 30, counts_copies: false };
    net.nodes[0].proto.set_actor_memory(memory, vec![(limited, 1 << 30)]);
    (0..100).for_each(|_| assert!(net.tell(0, HOPS, false)));
    net.run_until(|net| net.clients[0].handled == 100);
    net.kill(1);
    net.run_until(|net| net.group().plan.is_some());
    let dropped = Envelope { to_set: 1, from_set: SetId::CLIENT.0, ..Envelope::default() };
    let notice = Envelope::verdict(&dropped, Verdict::ShardFull, VerdictBody::default(), Hlc(1));
    net.run_until(|net| {
        let now = net.now();
        if net.group().plan.is_some() && net.nodes[0].proto.indices().0 == net.view.index {
            net.nodes[0].proto.handle_egress(now, DeviceIndex(0), &[notice]);
        }
        net.groups.messages_lost > 0 || net.groups.recoveries > 0
    });
    assert_eq!((net.groups.messages_lost, net.groups.recoveries), (1, 0));
    net.order_rollback();
    net.assert_exactly_once(3);
    net
}

#[test]
fn a_recovery_that_has_dropped_an_actors_message_starts_over_and_blames_only_the_device_that_dropped_it() {
    assert_eq!(Vec::from_iter(drop_in_recovery(0).groups.outgrown), [(0, SetId(1))]);
    assert!(drop_in_recovery(1).groups.outgrown.is_empty(), "a full GPU says nothing about a CPU device");
}

#[test]
fn a_journal_interval_makes_fewer_segments_and_loses_nothing_in_a_crash() {
    let [eager, paced] = [0, 100].map(|interval_ms| {
        let mut net = Net::durable(5, Durability::Journal, Faults::NONE);
        let interval = std::time::Duration::from_millis(interval_ms);
        net.nodes.iter_mut().for_each(|node| node.proto.set_journal_interval(interval));
        for step in 0..3_000 {
            net.tell(step % 2, HOPS, step % 5 == 0);
            net.step();
        }
        let segments: usize = net.groups.streams.values().map(|stream| stream.segments.len()).sum();
        net.kill(1);
        net.assert_exactly_once(5);
        segments
    });
    assert!(paced > 0 && paced < eager / 4, "{paced} segments, and {eager} without an interval");
}

#[test]
fn shards_of_a_type_without_timers_stay_on_their_device_unless_a_migration_brought_timers() {
    for seed in seeds(3) {
        let mut net = Net::durable(seed, Durability::Journal, Faults { refuse_percent: 1, ..Faults::NONE });
        net.deny_shadows(100);
        // The images of odd shards have a timer, and a device checks that it does not get a snapshot in their place.
        net.nodes.iter_mut().for_each(|node| node.proto.set_timerless_types(vec![Some(16)]));
        net.cut_and_work(3_000);
        net.kill(1);
        net.work(3_000);
        net.assert_exactly_once(seed);
        assert!(net.snapshots() > 0 && net.groups.recoveries > 0, "seed {seed}");
    }
}

#[test]
fn a_shard_that_may_be_large_is_copied_only_while_no_other_shard_runs() {
    for (state_bytes, has_volatile_set, is_copied) in [(16, true, true), (4096, false, true), (4096, true, false)] {
        let mut net = Net::new(1, Shape::SMALL, Faults::NONE);
        net.nodes.iter_mut().for_each(|node| node.proto.set_timerless_types(vec![Some(state_bytes)]));
        let net = net.with_group(&SETS[usize::from(has_volatile_set)..], Durability::Snapshot);
        assert_eq!(net.snapshots() > 0, is_copied, "{state_bytes} bytes, volatile set: {has_volatile_set}");
    }
}

#[test]
fn a_snapshot_taken_amid_cyclic_traffic_finishes_every_chain_once() {
    for seed in seeds(6) {
        let mut net = Net::durable(seed, Durability::Snapshot, Faults::NONE);
        (0..100).for_each(|_| assert!(net.tell(0, 100, false)));
        net.run_until(|net| net.clients[0].handled == 100);
        net.checkpoint();
        assert!(net.groups.in_flight_recorded > 0, "seed {seed}");
        (0..net.rng.below(200)).for_each(|_| net.step());
        net.kill(1);
        net.run_until(|net| net.groups.recoveries == 1 && net.is_quiet());
        assert_eq!((net.checker.gaps, net.checker.effects()), (0, 100 * 101), "seed {seed}");
    }
}

#[test]
fn a_shadow_has_the_messages_between_workers_and_no_route_changes_for_it() {
    for seed in seeds(4) {
        // With one device, every message between actors stays in its rings.
        let mut net = Net::new(seed, Shape { nodes: 1, ..Shape::SMALL }, Faults::NONE);
        net.nodes[0].proto.set_shadows(true);
        let mut net = net.with_group(&SETS, Durability::Snapshot);
        // A single node can finish the first checkpoint before the client has a view.
        net.run_until(|net| net.clients[0].views.is_empty());
        (0..100).for_each(|_| assert!(net.tell(0, 100, false)));
        net.run_until(|net| net.clients[0].handled == 100);
        net.begin_cut();
        net.run_until(|net| {
            assert_eq!(net.nodes[0].proto.shards_detoured(), 0, "seed {seed}");
            net.groups.checkpoints == 2 && net.shadows() == 0
        });
        assert_eq!(net.groups.drained, 0, "seed {seed}");
        assert!(net.groups.in_shadows > 0, "seed {seed}");
        net.order_rollback();
        net.run_until(|net| net.groups.recoveries == 1 && net.is_quiet());
        assert_eq!((net.checker.gaps, net.checker.effects()), (0, 100 * 101), "seed {seed}");
    }
}

#[test]
fn a_cut_drains_a_device_that_has_no_room_or_does_not_halt() {
    for (no_room_percent, hang_ms) in [(100, 0), (0, 400)] {
        let mut net = Net::durable(2, Durability::Journal, Faults::NONE);
        net.deny_shadows(no_room_percent);
        (0..50).for_each(|_| assert!(net.tell(0, HOPS, false)));
        net.run_until(|net| net.is_quiet());
        let (wakes_ns, before) = (net.now_ns + hang_ms * NS_PER_MS, (net.groups.shadowed, net.groups.failures.len()));
        net.nodes.iter_mut().flat_map(|node| &mut node.devices).for_each(|device| device.hangs_until_ns = wakes_ns);
        net.checkpoint();
        assert_eq!((net.groups.shadowed, net.groups.failures.len(), net.shadows()), (before.0, before.1, 0));
        net.kill(1);
        net.assert_exactly_once(2);
    }
}

#[test]
fn a_device_that_is_lost_before_its_shadow_is_read_fails_the_checkpoint() {
    let mut net = Net::durable(4, Durability::Journal, Faults::NONE);
    net.deny_shadows(0);
    (0..50).for_each(|_| assert!(net.tell(0, HOPS, false)));
    net.run_until(|net| net.is_quiet());
    let committed = net.group().committed;
    net.groups.is_store_down = true;
    net.begin_cut();
    net.run_until(|net| net.groups.jobs.iter().any(|(_, at, job)| *at == 0 && matches!(job, Job::Upload(_))));
    net.lose_device(0, 0);
    net.groups.is_store_down = false;
    net.run_until(|net| net.groups.recoveries == 1);
    assert!(net.groups.failures.iter().any(|reason| reason == "a device was lost before its copy was read"));
    assert_eq!((net.group().committed, net.shadows()), (committed, 0));
    net.assert_exactly_once(4);
}

#[test]
fn clients_of_a_journaled_set_continue_through_node_crashes() {
    let mut replayed = 0;
    for seed in seeds(6) {
        let mut net = Net::durable(seed, Durability::Journal, Faults { refuse_percent: 1, ..Faults::NONE });
        net.work(1_500);
        net.kill(1);
        // Sometimes the second one dies during the recovery.
        let steps = net.rng.below(5_000);
        net.work(steps);
        net.kill(2);
        net.work(3_000);
        net.assert_exactly_once(seed);
        replayed += net.groups.replayed;
    }
    assert!(replayed > 0);
}

#[test]
fn an_ask_that_was_durable_and_unanswered_gets_the_reply_of_its_replay() {
    for seed in seeds(3) {
        let mut net = Net::durable(seed, Durability::Journal, Faults::NONE);
        (0..100).for_each(|_| net.step());
        net.groups.is_store_down = true;
        (0..200).for_each(|_| assert!(net.tell(0, HOPS, true)));
        (0..500).for_each(|_| net.step());
        assert_eq!((net.clients[0].handled, net.clients[0].replies), (0, 0), "seed {seed}: nothing is durable");
        net.kill(1);
        net.groups.is_store_down = false;
        net.assert_exactly_once(seed);
        assert!(net.groups.replayed > 0, "seed {seed}");
        assert_eq!(net.groups.answered.len(), 200, "seed {seed}");
    }
}

#[test]
fn lost_devices_and_broken_links_lose_no_acknowledged_message() {
    for seed in seeds(3) {
        let mut net = Net::durable(seed, Durability::Journal, Faults::NONE);
        net.faults = Faults { cut_once_in: 300, lose_once_in: 6_000, ..Faults::NONE };
        net.work(1_000);
        net.lose_device(0, 0);
        net.work(12_000);
        net.assert_exactly_once(seed);
        net.assert_conserved();
    }
}

#[test]
fn a_restored_shard_waits_for_the_clocks_from_when_its_old_copy_last_ran() {
    let mut net = Net::durable(1, Durability::Journal, Faults::NONE);
    (0..200).for_each(|_| assert!(net.tell(0, HOPS, false)));
    net.run_until(|net| net.nodes[0].devices.iter().any(|device| device.in_rings() > 0));
    let wakes_ns = net.now_ns + 2 * HANDOVER_NS;
    net.nodes[0].devices.iter_mut().for_each(|device| device.hangs_until_ns = wakes_ns);
    net.kill(1);
    // The steps in which the node's devices handle a message.
    let count = |net: &Net| net.nodes[0].devices.iter().map(|device| device.handled).sum::<u64>();
    let (mut handled, mut times_ns) = (count(&net), Vec::new());
    net.run_until(|net| {
        let before = std::mem::replace(&mut handled, count(net));
        times_ns.extend((handled > before).then_some(net.now_ns));
        net.groups.recoveries == 1 && net.is_quiet()
    });
    assert!(times_ns[0] < wakes_ns + HANDOVER_NS / 2, "the old shards run when the device wakes");
    let pause_ns = times_ns.windows(2).map(|pair| pair[1] - pair[0]).max();
    assert!(pause_ns >= Some(HANDOVER_NS), "C6: the restored shards ran {pause_ns:?} ns after the old ones");
    net.assert_exactly_once(1);
}

#[test]
fn a_writer_that_has_not_seen_the_rollback_acknowledges_nothing_more() {
    let mut net = Net::durable(1, Durability::Journal, Faults::NONE);
    net.work(500);
    net.run_until(|net| net.is_idle() && net.is_quiet());
    net.kill(1);
    // Node 0 and the clients go on with the old view, while node 2 seals their stream.
    let delay_ns = 1_000 * STEP_NS;
    let views = net.clients.iter_mut().map(|client| &mut client.views).chain([&mut net.nodes[0].views]);
    views.flatten().for_each(|(due_ns, _)| *due_ns += delay_ns);
    net.run_until(|net| net.groups.streams.values().any(|stream| stream.is_sealed));
    let handled = net.sum_of_clients(|client| client.handled);
    net.work(500);
    assert_eq!((net.groups.sealed, net.sum_of_clients(|client| client.handled)), (1, handled));
    net.assert_exactly_once(1);
}
