//! Capture and restore (C3, C6, C7, C8): the same on threads, on threads of a device process, and on the GPUs that there are, two at most.
//! Device processes are this test's executable, started again with a variable set.
#![cfg(target_os = "linux")]
#![allow(missing_docs)]

use crate::{emulated, every_device};

use std::sync::Arc;

use crate::common::processes::Deadline;
use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::{
    Control, DeadReason, Envelope, Epoch, Hlc, KeySpace, RestartMode, RouteTarget, SetId, ShardId, ShardIndex, Status,
    TransferError, Verdict, WorkerCounters, WorkerIndex,
};
use ringfleet_actor::prelude::*;
use ringfleet_actor::{Handles, TypeDescriptor};
use ringfleet_env::{Clock, SystemClock};
use ringfleet_gpu::image::{Actor, Builder, Image, PendingTimer, Piece, Schema};
use ringfleet_gpu::process::GroupFabric;
use ringfleet_gpu::process::device::TRANSFERS_MAX;
use ringfleet_gpu::{CpuDevice, CpuDeviceConfig, Device, Transfers};

/// Appends a decimal digit to the sum.
#[message]
pub struct Digit {
    pub digit: u64,
}
#[message]
pub struct Later {
    pub digit: u32,
    pub delay_ms: u32,
}
#[message]
pub struct Draw {}
#[message]
pub struct Quit {}
#[message]
pub struct Break {}
/// Sends `to` the next number, every millisecond until `Rest`.
#[message]
pub struct Tick {
    pub to: u64,
}
#[message]
pub struct Rest {}
#[message]
pub struct Number {
    pub number: u64,
}
#[message]
pub struct Get {}
#[message]
#[derive(Debug, PartialEq, Eq)]
pub struct Seen {
    pub sum: u64,
    pub sent: u64,
    pub came: u64,
}

/// Fails by a number that is not the next.
#[actor(name = "test.nomad", width = lane, max_sends = 2)]
#[derive(Default)]
pub struct Nomad {
    sum: u64,
    sent: u64,
    came: u64,
    rests: u64,
    last_drawn: u64,
}

#[handlers]
impl Nomad {
    fn on_digit(&mut self, m: &Digit, _ctx: &mut Ctx) {
        self.sum = self.sum.wrapping_mul(10).wrapping_add(m.digit);
    }
    fn on_later(&mut self, m: &Later, ctx: &mut Ctx) {
        ctx.after(m.delay_ms, &Digit { digit: m.digit as u64 });
    }
    fn on_draw(&mut self, _m: &Draw, ctx: &mut Ctx) {
        self.sum = self.sum.wrapping_add(self.last_drawn);
        self.last_drawn = ctx.random();
    }
    fn on_quit(&mut self, _m: &Quit, ctx: &mut Ctx) {
        ctx.stop();
    }
    fn on_break(&mut self, _m: &Break, ctx: &mut Ctx) {
        ctx.fail(1);
    }
    fn on_tick(&mut self, m: &Tick, ctx: &mut Ctx) {
        if self.rests == 0 {
            ctx.tell(Nomad::at(m.to), &Number { number: self.sent });
            self.sent += 1;
            ctx.after(1, &Tick { to: m.to });
        }
    }
    fn on_rest(&mut self, _m: &Rest, _ctx: &mut Ctx) {
        self.rests = 1;
    }
    fn on_number(&mut self, m: &Number, ctx: &mut Ctx) {
        if m.number != self.came {
            ctx.fail(2);
        }
        self.came += 1;
    }
    fn on_get(&mut self, _m: &Get, ctx: &mut Ctx) {
        ctx.reply(&Seen { sum: self.sum, sent: self.sent, came: self.came });
    }
}

const TAG: u32 = fnv1a32(b"test.nomad");
const HOUR_MS: u32 = 3_600_000;
/// As many timers as a GPU's worker has.
const THREADS: CpuDeviceConfig = CpuDeviceConfig { workers: 2, timers_max: 16_384, ..CpuDeviceConfig::DEFAULT };
/// Two shards of it have the keys from 0 and from 4.
const FEW: KeySpace = KeySpace::Dense { count: 8 };

fn types() -> Vec<&'static TypeDescriptor> {
    ringfleet_actor::types![Nomad]
}

/// The main of the device processes.
#[test]
#[ignore = "entry point of child processes"]
fn as_a_started_process() {
    every_device::serve_if_started(&types());
}

fn threads() -> Box<dyn Device> {
    Box::new(CpuDevice::start(&THREADS, &types(), Arc::new(SystemClock)).expect("a device"))
}

/// One of each kind that this machine has.
fn devices() -> Vec<Box<dyn Device>> {
    every_device::start(module_path!(), &types(), THREADS)
}

/// A device with one set, all on worker 0 at first. Its last shard is the one that moves.
struct Rig {
    device: Box<dyn Device>,
    shard: ShardId,
    epoch: Epoch,
    schema: Schema,
    version: u64,
    pushed: u64,
    out: Vec<Envelope>,
    statuses: Vec<Status>,
}

/// The set has another id on each device.
fn rigs(keys: KeySpace, shards: u16) -> Vec<Rig> {
    devices().into_iter().zip(1..).map(|(device, set)| Rig::new(device, SetId(set), keys, shards)).collect()
}

impl Rig {
    fn new(device: Box<dyn Device>, set: SetId, keys: KeySpace, shards: u16) -> Self {
        let (shard, epoch, ty) = (ShardId::new(set, ShardIndex(shards - 1)), Epoch(1), types()[0]);
        let schema = Schema::new(TAG, keys, shards, shard.index, ty.layout_hash, ty.state_bytes);
        let mut rig = Self { device, shard, epoch, schema, version: 0, pushed: 0, out: vec![], statuses: vec![] };
        let (restart, worker) = (RestartMode::Limited { restarts: 1, window_ms: HOUR_MS, parent: 0 }, WorkerIndex(0));
        rig.submit(Control::Lease { deadline_ns: SystemClock.monotonic_ns() + u64::from(HOUR_MS) * 1_000_000 });
        rig.submit(Control::AddSet {
            set,
            tag: TAG,
            type_index: Some(0),
            keys,
            shards,
            actors_per_shard: 8192,
            restart,
        });
        for shard in (0..shards).map(|index| ShardId::new(set, ShardIndex(index))) {
            rig.order(Control::Assign { shard, epoch, worker }, Status::Assigned { shard, epoch, worker });
            rig.submit(Control::Route { shard, target: RouteTarget::Worker(worker) });
        }
        rig.flush();
        rig
    }

    fn until(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let (deadline, mut out) = (Deadline::new(), [Envelope::default(); 256]);
        while !done(self) {
            deadline.look_again(what);
            self.statuses.extend(std::iter::from_fn(|| self.device.poll_status()));
            while let taken @ 1.. = self.device.poll_egress(&mut out) {
                self.out.extend(&out[..taken]);
            }
        }
    }

    fn counts(&mut self, what: &str, holds: impl Fn(&WorkerCounters) -> bool) {
        self.until(what, |rig| Some(rig.device.total()).is_some_and(|it| holds(&it) && it.in_flight() == it.resting()));
    }

    fn submit(&mut self, control: Control) {
        self.until("room for a control", |rig| rig.device.submit(control).is_ok());
    }

    fn order(&mut self, control: Control, answer: Status) {
        self.submit(control);
        self.until(&format!("{answer:?}"), |rig| rig.statuses.contains(&answer));
    }

    fn flush(&mut self) {
        self.version += 1;
        self.order(Control::RouteCommit { version: self.version }, Status::RouteFlushed { version: self.version });
    }

    /// The digest that a capture was answered with; 0 of a restore.
    fn transfer(&mut self, controls: &[Control]) -> Result<u64, TransferError> {
        let outcome = |status: &Status| match *status {
            Status::Captured { digest, .. } => Some(Ok(digest)),
            Status::Restored { .. } => Some(Ok(0)),
            Status::TransferFailed { why, .. } => Some(Err(why)),
            _ => None,
        };
        self.statuses.clear();
        controls.iter().for_each(|control| self.submit(*control));
        self.until(&format!("{controls:?}"), |rig| rig.statuses.iter().any(|status| outcome(status).is_some()));
        self.statuses.iter().find_map(outcome).expect("it has come")
    }

    fn capture(&mut self) -> Result<Image, TransferError> {
        let digest = self.transfer(&[Control::Capture { shard: self.shard, epoch: self.epoch }])?;
        Ok(self.device.images().take(self.shard).filter(|image| image.digest() == digest).expect("its image"))
    }

    fn capture_piece(&mut self) -> Image {
        let control = Control::CapturePiece { shard: self.shard, epoch: self.epoch, bytes: 16 << 10 };
        self.transfer(&[control]).expect("a piece");
        self.device.images().take(self.shard).expect("its image")
    }

    fn restore(&mut self, image: &Image) -> Result<(), TransferError> {
        self.device.images().put(self.shard, image.clone());
        let outcome =
            self.transfer(&[Control::Restore { shard: self.shard, epoch: self.epoch, digest: image.digest() }]);
        assert_eq!(self.device.images().take(self.shard).as_ref(), Some(image), "it is still there");
        outcome.map(drop)
    }

    /// Until all are handled.
    fn push(&mut self, mut left: &[Envelope]) {
        self.pushed += left.len() as u64;
        self.until("what was pushed", |rig| {
            left = &left[rig.device.push_ingress(left)..];
            rig.device.total().ingress_done == rig.pushed
        });
    }

    fn tell<M: Message>(&mut self, keys: &[u64], message: &M)
    where
        Nomad: Handles<M>,
    {
        self.push(
            &keys.iter().map(|key| crate::common::tell::<Nomad, M>(self.shard.set, *key, message)).collect::<Vec<_>>(),
        );
    }

    fn ask(&mut self, keys: &[u64]) -> Vec<Envelope> {
        let ask = |(key, number): (&u64, u32)| crate::common::ask::<Nomad, Get>(self.shard.set, *key, number, &Get {});
        self.push(&keys.iter().zip(1..).map(ask).collect::<Vec<_>>());
        self.until("answers", |rig| {
            // Ask number 0: the verdict on a tell that failed its actor.
            rig.out.retain(|answer| answer.as_verdict().is_none() || answer.to_key as u32 != 0);
            rig.out.len() == keys.len()
        });
        self.out.sort_by_key(|answer| answer.to_key);
        std::mem::take(&mut self.out)
    }

    fn seen(&mut self, keys: &[u64]) -> Vec<Result<Seen, Verdict>> {
        let read = |answer: &Envelope| match answer.as_verdict() {
            Some((verdict, _)) => Err(verdict),
            None => Ok(Seen::from_envelope(answer).expect("a reply")),
        };
        self.ask(keys).iter().map(read).collect()
    }

    fn sum(&mut self, key: u64) -> Result<u64, Verdict> {
        self.seen(&[key]).remove(0).map(|seen| seen.sum)
    }
}

/// In every round actors draw, stop, fail for the first time and fail for good.
fn live(rig: &mut Rig, keys: &[u64], round: usize) -> Vec<Result<Seen, Verdict>> {
    rig.tell(keys, &Draw {});
    rig.tell(&keys[10 * round..][..20], &Break {});
    let seen = rig.seen(keys);
    rig.tell(&keys[100 + 10 * round..][..10], &Quit {});
    seen
}

/// Shards are larger than what is copied at once.
#[test]
fn actors_that_go_from_device_to_device_do_what_those_do_that_stay() {
    let dense = (KeySpace::Dense { count: 50_000 }, 2, (25_000..50_000).rev().step_by(13).collect::<Vec<u64>>());
    let hashed = (KeySpace::Hashed, 1, (0..2_000).chain([u64::MAX - 1, u64::MAX]).collect());
    for (space, shards, keys) in [dense, hashed] {
        let (mut home, mut rigs) = (Rig::new(threads(), SetId(9), space, shards), rigs(space, shards));
        let mut image = rigs[0].capture().expect("an empty one");
        for (round, at) in (0..rigs.len()).cycle().take(7).enumerate() {
            let rig = &mut rigs[at];
            rig.restore(&image).expect("restored");
            assert_eq!(rig.capture().as_ref(), Ok(&image), "C8: {space:?}, device {at}");
            rig.restore(&image).expect("restored where it was captured");
            assert!(live(rig, &keys, round) == live(&mut home, &keys, round), "C8: {space:?}, round {round}");
            let actors = keys.len() as u64 - 10;
            rig.counts("its actors", |total| total.actors_now == actors);
            rig.until("those of the set", |rig| rig.device.actors_by_set().get(&rig.shard.set) == Some(&actors));
            image = rig.capture().expect("captured");
            rig.counts("no actors", |total| total.actors_now == 0);
            assert_eq!(rig.sum(keys[0]), Err(Verdict::NotResident), "C2: nobody is activated in a closed shard");
        }
    }
}

/// The target takes each piece before the source has given the next, and the source's other shard answers in between.
#[test]
fn a_shard_that_moves_in_pieces_arrives_as_its_whole_image_would() {
    let dense = (KeySpace::Dense { count: 60_000 }, (30_000..60_000).step_by(13).collect::<Vec<u64>>());
    let of_second_shard = |key: &u64| KeySpace::Hashed.shard_of(2, *key) == Some(ShardIndex(1));
    let hashed = (KeySpace::Hashed, (0..4_000).chain([u64::MAX - 1, u64::MAX]).filter(of_second_shard).collect());
    for (space, keys) in [dense, hashed] {
        let neighbour = (0..).find(|key| space.shard_of(2, *key) == Some(ShardIndex(0))).expect("a key");
        let mut rigs = rigs(space, 2);
        let mut source = Rig::new(threads(), SetId(9), space, 2);
        rigs.push(Rig::new(threads(), SetId(8), space, 2));
        for (round, mut target) in rigs.into_iter().enumerate() {
            live(&mut source, &keys, round);
            source.tell(&keys[500..503], &Later { digit: 1, delay_ms: HOUR_MS });
            let whole = source.capture().expect("captured");
            source.restore(&whole).expect("restored");
            let mut pieces = 0;
            loop {
                let piece = source.capture_piece();
                assert_eq!((piece.piece().number, source.sum(neighbour)), (pieces, Ok(0)));
                assert_eq!(source.sum(keys[0]), Err(Verdict::NotResident), "C2: the source is closed");
                target.restore(&piece).expect("a piece is taken");
                pieces += 1;
                if piece.piece().is_last {
                    break;
                }
            }
            assert!(pieces > 1, "{space:?}, round {round}");
            let arrived = target.capture().expect("captured");
            let timeless = |image: &Image| image.clone().with_timer_delays(|_| 0);
            assert_eq!(timeless(&arrived), timeless(&whole), "C8: {space:?}, round {round}");
            target.restore(&arrived).expect("restored");
            source = target;
        }
    }
}

#[test]
fn pieces_out_of_order_or_with_one_key_twice_are_refused_and_the_shard_starts_over() {
    for (space, shards) in [(FEW, 2), (KeySpace::Hashed, 1)] {
        for mut rig in rigs(space, shards) {
            let schema = rig.schema;
            let piece = |number, is_last, key: u64| {
                let mut builder = Builder::new(schema);
                builder.push(Actor { key, stamp: 5, drawn: 0, window: 0 }, &key.to_le_bytes());
                builder.take_piece(Piece { number, is_last, is_ascending: space == FEW }, &[])
            };
            for wrong in [piece(2, true, 6), piece(1, true, 4)] {
                assert_eq!(
                    [&piece(0, false, 4), &wrong].map(|it| rig.restore(it)),
                    [Ok(()), Err(TransferError::Damaged)]
                );
                assert_eq!(
                    rig.restore(&piece(1, true, 6)),
                    Err(TransferError::Damaged),
                    "the first piece is forgotten"
                );
            }
            for piece in [piece(0, false, 4), piece(0, false, 5), piece(1, true, 6)] {
                rig.restore(&piece).expect("restored");
            }
            assert_eq!([4, 5, 6].map(|key| rig.sum(key)), [Ok(0), Ok(5), Ok(6)], "{space:?}");
        }
    }
}

/// It shows nothing where the move takes longer than the stamp is ahead, as on emulated GPUs; there the test above compares floors.
#[test]
fn an_actor_that_stopped_before_a_move_comes_back_above_its_last_stamp() {
    for (space, shards) in [(FEW, 2), (KeySpace::Hashed, 1)] {
        for mut rig in rigs(space, shards) {
            let hlc = Hlc::from_wall_ms(SystemClock.wall_ms() + 150).0;
            rig.push(&[Envelope { hlc, ..crate::common::tell::<Nomad, Quit>(rig.shard.set, 5, &Quit {}) }]);
            let image = rig.capture().expect("captured");
            rig.restore(&image).expect("restored");
            assert!(rig.ask(&[5])[0].hlc > hlc, "C6: {space:?}");
        }
    }
}

/// The image with an hour less of all delays, and each timer so many times.
fn an_hour_later(image: Image, schema: Schema, times: usize) -> Image {
    let (contents, mut later) = (image.open(&schema, SystemClock.wall_ms()).expect("whole"), Builder::new(schema));
    contents.actors().for_each(|(actor, state)| later.push(actor, state));
    let mut timers: Vec<PendingTimer> = contents.timers().collect();
    for timer in &mut timers {
        assert!(timer.delay_ms > HOUR_MS / 2, "{timer:?}");
        timer.delay_ms = timer.delay_ms.saturating_sub(HOUR_MS);
    }
    later.finish(&timers.repeat(times))
}

#[test]
fn timers_move_in_their_order_and_fire_once_for_the_life_that_set_them() {
    let mut rigs = rigs(FEW, 2);
    let mut images = Vec::new();
    for rig in &mut rigs {
        rig.tell(&[0, 4], &Later { digit: 9, delay_ms: 2 * HOUR_MS });
        let later = |digit, delay_ms| crate::common::tell::<Nomad, Later>(rig.shard.set, 4, &Later { digit, delay_ms });
        rig.push(&[later(2, HOUR_MS), later(3, HOUR_MS), later(1, HOUR_MS - 600_000), later(4, HOUR_MS)]);
        rig.tell(&[5, 6], &Later { digit: 7, delay_ms: HOUR_MS });
        rig.tell(&[5], &Quit {});
        rig.tell(&[6], &Break {});
        rig.tell(&[5, 6], &Digit { digit: 8 });
        images.push(rig.capture().expect("captured"));
        rig.counts("the other shard's timer stays", |total| (total.timers_captured, total.timers_now) == (7, 1));
    }
    images.rotate_left(1);
    for (rig, image) in rigs.iter_mut().zip(images) {
        rig.restore(&an_hour_later(image, rig.schema, 1)).expect("restored");
        let gone = DeadReason::ActorGone as usize;
        rig.counts("timers", |total| (total.timers_restored, total.dead[gone], total.in_flight()) == (7, 2, 2));
        assert_eq!([4, 5, 6].map(|key| rig.sum(key)), [Ok(1234), Ok(8), Ok(8)]);
    }
}

#[test]
#[ignore = "needs two GPUs"]
fn a_peer_copy_keeps_actors_and_timers_and_restores_on_either_gpu() {
    peer_copies_keep_everything(GroupFabric::Vmm);
}

#[test]
#[ignore = "needs two GPUs and NVSHMEM"]
fn a_move_over_nvshmem_keeps_actors_and_timers_and_restores_on_either_gpu() {
    peer_copies_keep_everything(GroupFabric::Nvshmem);
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_shards_move_over_nvshmem_by_put_and_fence() {
    let log = std::env::temp_dir().join(format!("ringfleet-nvshmem-log-{}", std::process::id()));
    let test = ["a_move_over_nvshmem_keeps_actors_and_timers_and_restores_on_either_gpu"];
    for (way, moves) in [("put", 6), ("stores", 0)] {
        let variables = [("RINGFLEET_EMULATED_LOG", log.to_str().expect("text")), ("RINGFLEET_NVSHMEM_MOVES", way)];
        emulated::run_with(2, 4, &variables, module_path!(), &test);
        let text = std::fs::read_to_string(&log).expect("a log");
        std::fs::remove_file(&log).expect("removed");
        let calls: Vec<&str> = text.lines().filter(|line| !line.starts_with("compile")).collect();
        let is_move = |calls: &&[&str]| calls[0].starts_with("put ") && calls[0] != "put 8";
        let found: Vec<_> = calls.windows(3).filter(is_move).collect();
        assert!(found.len() == moves && found.iter().all(|calls| calls[1..] == ["fence", "put 8"]), "{text}");
    }
}

fn peer_copies_keep_everything(fabric: GroupFabric) {
    let keys: Vec<u64> = (1_000..1_200).collect();
    for (space, shards) in [(KeySpace::Dense { count: 2_000 }, 2), (KeySpace::Hashed, 1)] {
        let mut home = Rig::new(threads(), SetId(9), space, shards);
        let group = every_device::start_over(fabric, module_path!(), &types(), THREADS).pop().expect("the group");
        let mut rig = Rig::new(group, SetId(1), space, shards);
        let (shard, far, near) = (rig.shard, WorkerIndex(rig.device.workers() - 1), WorkerIndex(0));
        let mut first = None;
        // The second move is aborted, and the last reuses the first one's slot.
        for (round, (peer, worker, slot)) in [(far, far, 0), (near, far, 3), (near, near, 0)].into_iter().enumerate() {
            // The first of these stops in this round, which orphans its timer.
            rig.tell(&[1_100 + 10 * round as u64, 1_199], &Later { digit: 7, delay_ms: HOUR_MS });
            assert_eq!(live(&mut rig, &keys, round), live(&mut home, &keys, round));
            let (epoch, token) = (rig.epoch, round as u64 + 1);
            rig.transfer(&[Control::Stage { shard, epoch, peer, slot, token }]).expect("staged");
            let image = rig.device.images().take(shard).expect("its image");
            assert_eq!(image.counts(), (190, 2));
            assert!(image.bytes().len() < 300, "the records went through the host: {image:?}");

            rig.submit(Control::Route { shard, target: RouteTarget::Egress });
            rig.flush();
            rig.order(Control::Release { shard, epoch }, Status::Released { shard, epoch });
            let epoch = epoch.next();
            rig.epoch = epoch;
            rig.order(Control::Assign { shard, epoch, worker }, Status::Assigned { shard, epoch, worker });
            if let Some(overwritten) = first.as_ref().filter(|_| slot == 0) {
                assert_eq!(rig.restore(overwritten), Err(TransferError::NoImage));
            }
            first.get_or_insert(image.clone());
            rig.restore(&image.with_timer_delays(|_| 0)).expect("restored");
            let gone = DeadReason::ActorGone as usize;
            rig.counts("timers", |total| {
                (total.timers_restored, total.dead[gone], total.in_flight()) == (2 * token, token, 0)
            });
            home.tell(&[1_199], &Digit { digit: 7 });
        }
        assert_eq!(rig.seen(&keys), home.seen(&keys), "C8: {space:?}");
    }
}

#[test]
fn what_is_refused_says_why_and_loses_nothing() {
    for mut rig in rigs(FEW, 2) {
        let (shard, epoch) = (rig.shard, rig.epoch);
        rig.tell(&[4], &Digit { digit: 7 });
        rig.tell(&[0, 4], &Later { digit: 1, delay_ms: 2 * HOUR_MS });
        for (shard, epoch) in [(shard, Epoch(2)), (ShardId::new(SetId(77), shard.index), epoch)] {
            assert_eq!(rig.transfer(&[Control::Capture { shard, epoch }]), Err(TransferError::NotResident));
        }
        assert_eq!(rig.restore(&Builder::new(rig.schema).finish(&[])), Err(TransferError::NotEmpty));
        let image = rig.capture().expect("captured");
        assert_eq!(rig.capture(), Err(TransferError::NotResident), "no empty image takes its place");
        rig.device.images().put(shard, image.clone());
        assert_eq!(rig.transfer(&[Control::Restore { shard, epoch, digest: 1 }]), Err(TransferError::NoImage));
        let mut ahead = Builder::new(rig.schema);
        ahead.raise_floor(Hlc::from_wall_ms(SystemClock.wall_ms() + u64::from(HOUR_MS)).0);
        let of_another_layout = Schema::new(TAG, FEW, 2, shard.index, 1, size_of::<Nomad>());
        let with_timers = |count| an_hour_later(image.clone(), rig.schema, count);
        for (wrong, why) in [
            (image.bytes()[1..].to_vec().into(), TransferError::Damaged),
            (Builder::new(of_another_layout).finish(&[]), TransferError::Mismatch),
            (ahead.finish(&[]), TransferError::StampAhead),
            (with_timers(THREADS.timers_max as usize + 2), TransferError::NoRoom),
            (with_timers(THREADS.timers_max as usize + 3), TransferError::NoRoom),
        ] {
            assert_eq!((rig.restore(&wrong), rig.sum(4)), (Err(why), Err(Verdict::NotResident)));
        }
        assert_eq!((rig.restore(&image), rig.sum(4)), (Ok(()), Ok(7)));
        rig.counts("both timers", |total| total.timers_now == 2);
    }
}

#[test]
fn a_device_process_takes_a_bounded_number_of_transfers() {
    let mut device = devices().swap_remove(1);
    let capture = |set| Control::Capture { shard: ShardId::new(SetId(set), ShardIndex(0)), epoch: Epoch(1) };
    assert_eq!((1..1000).take_while(|set| device.submit(capture(*set)).is_ok()).count(), TRANSFERS_MAX, "C9");
}

/// By the steps of [`ringfleet_gpu::image`], between the first worker and the last: those of two GPUs, where there are two.
#[test]
fn a_shard_that_moves_while_it_works_keeps_the_order_of_every_pair() {
    for mut rig in rigs(FEW, 2) {
        let (keys, shard) = ([0, 1, 2, 3, 4, 5, 6, 7], rig.shard);
        let push_kept = |rig: &mut Rig| {
            let kept = std::mem::take(&mut rig.out);
            rig.push(&kept);
        };
        keys.into_iter().for_each(|key| rig.tell(&[key], &Tick { to: (key + 2) % 8 }));
        rig.submit(Control::Route { shard, target: RouteTarget::Egress });
        rig.flush();
        for worker in [rig.device.workers() - 1, 0].repeat(5).into_iter().map(WorkerIndex) {
            let epoch = rig.epoch;
            // The release waits for the capture.
            rig.transfer(&[Control::Capture { shard, epoch }, Control::Release { shard, epoch }]).expect("captured");
            rig.until("the release", |rig| rig.statuses.contains(&Status::Released { shard, epoch }));
            rig.flush();
            let (epoch, image) = (Epoch(epoch.0 + 1), rig.device.images().take(shard).expect("its image"));
            rig.epoch = epoch;
            rig.order(Control::Assign { shard, epoch, worker }, Status::Assigned { shard, epoch, worker });
            rig.restore(&image).expect("restored");
            push_kept(&mut rig);
            rig.until("its timers go on", |rig| rig.out.iter().any(|sent| sent.from_key == 4));
        }
        rig.tell(&keys, &Rest {});
        rig.flush();
        push_kept(&mut rig);
        rig.counts("rest", |total| (total.in_flight(), total.timers_captured, total.timers_restored) == (0, 40, 40));
        let seen: Vec<Seen> = rig.seen(&keys).into_iter().map(|seen| seen.expect("C3")).collect();
        assert!((0..8).all(|key| seen[key].sent > 0 && seen[key].sent == seen[(key + 2) % 8].came), "C7: {seen:?}");
        assert_eq!(rig.device.total().dead_total(), 0, "C3");
    }
}

/// A GPU's workers went on counting them, and `ringfleet_worker_actors` never fell.
#[test]
fn actors_of_a_released_shard_are_not_counted_any_more() {
    for mut rig in rigs(FEW, 2) {
        rig.tell(&[0, 4, 5], &Draw {});
        rig.counts("all", |total| total.actors_now == 3);
        rig.submit(Control::Release { shard: rig.shard, epoch: rig.epoch });
        rig.counts("the other shard's", |total| total.actors_now == 1);
    }
}

#[test]
fn a_timer_that_has_fired_and_is_not_handled_yet_moves_too() {
    use crate::common::{COUNTERS, Counter, DigitLater};
    let mut rig = crate::common::Rig::new(&crate::common::tiny(1), &[crate::common::counters(FEW)]);
    let later = |digit| crate::common::tell::<Counter, _>(COUNTERS, 0, &DigitLater { digit, delay_ms: 10 * digit });
    rig.run(&[later(2), later(1)]);
    rig.advance_ms(10);
    rig.device.step_all();
    assert_eq!((rig.device.total().timers_now, rig.device.total().handled), (1, 2), "it lies in the own lane");
    let (shard, epoch) = (ShardId::new(COUNTERS, ShardIndex(0)), Epoch(1));
    rig.device.submit(Control::Capture { shard, epoch }).expect("room");
    rig.settle();
    let Some(&Status::Captured { digest, .. }) = rig.statuses.last() else { panic!("{:?}", rig.statuses) };
    rig.check_conservation();
    rig.advance_ms(1_000);
    rig.device.submit(Control::Restore { shard, epoch, digest }).expect("room");
    for (ms, sum) in [(0, 1), (9, 1), (1, 12)] {
        rig.advance_ms(ms);
        rig.settle();
        assert_eq!(rig.total(0).0, sum, "time in an image does not count");
    }
    assert_eq!((rig.device.total().in_flight(), rig.device.total().dead_total()), (0, 0), "C7");
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_transfers_hold_on_two_emulated_gpus() {
    emulated::run(
        2,
        module_path!(),
        &[
            "a_shard_that_moves_while_it_works_keeps_the_order_of_every_pair",
            "a_shard_that_moves_in_pieces_arrives_as_its_whole_image_would",
            "pieces_out_of_order_or_with_one_key_twice_are_refused_and_the_shard_starts_over",
            "a_peer_copy_keeps_actors_and_timers_and_restores_on_either_gpu",
            "actors_of_a_released_shard_are_not_counted_any_more",
            "actors_that_go_from_device_to_device_do_what_those_do_that_stay",
            "timers_move_in_their_order_and_fire_once_for_the_life_that_set_them",
            "what_is_refused_says_why_and_loses_nothing",
        ],
    );
}

#[test]
fn a_device_process_reports_the_parts_of_a_large_image_as_progress() {
    // The image is more than twice what the agent's side moves at a time.
    const ACTORS: u64 = 8192;
    let mut rig = Rig::new(devices().swap_remove(1), SetId(1), KeySpace::Dense { count: ACTORS }, 1);
    rig.tell(&(0..ACTORS).collect::<Vec<_>>(), &Digit { digit: 7 });
    let (shard, epoch) = (rig.shard, rig.epoch);
    let run = |rig: &mut Rig, control| {
        assert_eq!(rig.device.take_transfers(), Transfers::Idle);
        rig.device.submit(control).expect("room");
        assert_eq!(rig.device.take_transfers(), Transfers::Waiting);
        let (deadline, mut parts) = (Deadline::new(), 0);
        while !matches!(rig.device.poll_status(), Some(Status::Captured { .. } | Status::Restored { .. })) {
            parts += u32::from(rig.device.take_transfers() == Transfers::Moving);
            deadline.look_again("the transfer");
        }
        rig.device.take_transfers();
        assert!(parts >= 2, "{control:?} moved {parts} parts before its answer");
    };
    run(&mut rig, Control::Capture { shard, epoch });
    let image = rig.device.images().take(shard).expect("its image");
    rig.device.images().put(shard, image.clone());
    run(&mut rig, Control::Restore { shard, epoch, digest: image.digest() });
}
