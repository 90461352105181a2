//! Every path on CPU threads, and each verdict with a device that earns it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::{Control, Envelope, SetId, Status, WorkerCounters, WorkerIndex};
use ringfleet_actor::Message;
use ringfleet_cpu::CpuDevice;
use ringfleet_device::image::Images;
use ringfleet_device::tables::SharedTable;
use ringfleet_device::{CpuDeviceConfig, Device, Full};
use ringfleet_env::{Clock, SystemClock};
use ringfleet_probes::relay::{Hop, Read};

use crate::paths::Lap;
use crate::rig::{Rig, Side};
use crate::{Limits, Needs, Outcome, PATHS, PLAIN, Path, Subject, Verdict, run};

/// One lap, unless it shows no evidence.
const PATIENT: Limits =
    Limits { stall: Duration::from_secs(60), deadline: Duration::from_secs(600), lap: Duration::ZERO };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    None,
    FlipsReplies,
    /// Flips a bit in the first slot of every message that comes in.
    FlipsInputs,
    /// Makes the first hop one step longer.
    AddsHop,
    /// Makes the first hop one step shorter.
    DropsHop,
    /// Shortens the first hop of the chains that give a rate.
    DropsChainStep,
    /// Pauses its workers at the first ask for a digest.
    Hangs,
    /// Stops its workers there.
    Dies,
    HidesMerges,
}

struct Defective {
    inner: CpuDevice,
    defect: Defect,
    has_struck: bool,
}

impl Device for Defective {
    fn push_ingress(&mut self, envelopes: &[Envelope]) -> usize {
        let mut taken = 0;
        for mut slot in envelopes.iter().copied() {
            match self.defect {
                Defect::FlipsInputs if !slot.is_continuation() && !slot.payload().is_empty() => slot.payload[0] ^= 1,
                Defect::AddsHop | Defect::DropsHop if slot.kind == Hop::KIND && !self.has_struck => {
                    let ttl = &mut slot.payload[12];
                    (*ttl, self.has_struck) = (if self.defect == Defect::AddsHop { *ttl + 1 } else { *ttl - 1 }, true);
                }
                Defect::DropsChainStep if slot.kind == Hop::KIND && slot.payload[12] == 3 && !self.has_struck => {
                    (slot.payload[12], self.has_struck) = (2, true);
                }
                Defect::Hangs | Defect::Dies if slot.kind == Read::KIND && !self.has_struck => {
                    let control = if self.defect == Defect::Hangs { Control::Pause } else { Control::Stop };
                    self.has_struck = self.inner.submit(control).is_ok();
                }
                _ => {}
            }
            if self.inner.push_ingress(&[slot]) == 0 {
                break;
            }
            taken += 1;
        }
        taken
    }

    fn poll_egress(&mut self, envelopes: &mut [Envelope]) -> usize {
        let taken = self.inner.poll_egress(envelopes);
        for slot in envelopes[..taken].iter_mut().filter(|slot| slot.as_verdict().is_none()) {
            slot.payload[8] ^= u8::from(self.defect == Defect::FlipsReplies);
        }
        taken
    }

    fn counters(&self, worker: WorkerIndex) -> WorkerCounters {
        let counters = self.inner.counters(worker);
        match self.defect {
            Defect::HidesMerges => {
                WorkerCounters { handled: counters.handled + counters.merged, merged: 0, ..counters }
            }
            _ => counters,
        }
    }

    fn ingress_worker(&self, envelope: &Envelope) -> WorkerIndex {
        self.inner.ingress_worker(envelope)
    }

    fn submit(&mut self, control: Control) -> Result<(), Full> {
        self.inner.submit(control)
    }

    fn poll_status(&mut self) -> Option<Status> {
        self.inner.poll_status()
    }

    fn workers(&self) -> u16 {
        self.inner.workers()
    }

    fn images(&self) -> Images {
        self.inner.images()
    }

    fn put_table(&mut self, table: u64, data: SharedTable) {
        self.inner.put_table(table, data);
    }

    fn handled_by_set(&self) -> BTreeMap<SetId, u64> {
        self.inner.handled_by_set()
    }
}

fn run_on(workers: u16, defect: Defect, path: &Path, limits: Limits) -> Outcome {
    let (clock, config): (Arc<dyn Clock>, _) =
        (Arc::new(SystemClock), CpuDeviceConfig { workers, ..CpuDeviceConfig::DEFAULT });
    let inner = CpuDevice::start(&config, &ringfleet_probes::types(), clock.clone()).expect("a device");
    let device = &mut Defective { inner, defect, has_struck: false };
    run(path, Subject { device, gpus: 0, first_type: 0, compiles: false }, limits, &clock)
}

fn path(name: &str) -> &'static Path {
    PATHS.iter().find(|path| path.name == name).expect("a path")
}

fn cpu_paths() -> impl Iterator<Item = &'static Path> {
    PATHS.iter().filter(|path| matches!(path.needs, Needs::Nothing | Needs::HotPath | Needs::Shadows))
}

#[test]
fn cpu_threads_pass_every_path_that_they_have() {
    for (path, workers) in cpu_paths().flat_map(|path| [(path, 1), (path, 3)]) {
        let outcome = run_on(workers, Defect::None, path, PATIENT);
        assert_eq!(outcome.verdict, Verdict::Passed, "{workers} workers: {outcome:?}");
        assert!(outcome.messages > 0 && outcome.evidence.is_some_and(|it| it.count > 0), "{outcome:?}");
        let has_rate = outcome.messages_per_second.is_some_and(|rate| rate > 0.0);
        assert_eq!(has_rate, ["plain", "python"].contains(&path.name), "{outcome:?}");
    }
}

#[test]
fn every_path_finds_one_flipped_bit_in_its_inputs() {
    for path in cpu_paths() {
        let outcome = run_on(2, Defect::FlipsInputs, path, PATIENT);
        assert_eq!(outcome.verdict, Verdict::WrongResult, "{outcome:?}");
    }
}

#[test]
fn laps_grow_while_they_are_quick() {
    let path = Path { scale_max: 16, ..PLAIN };
    let [one, three] =
        [Duration::ZERO, Duration::MAX].map(|lap| run_on(2, Defect::None, &path, Limits { lap, ..PATIENT }));
    assert_eq!([(one.verdict, one.laps), (three.verdict, three.laps)], [(Verdict::Passed, 1), (Verdict::Passed, 3)]);
    assert!(three.messages > 8 * one.messages, "{three:?}");
}

#[test]
fn the_largest_lap_of_timers_fits_a_worker_of_a_large_gpu() {
    // In the self-test's arena, with 132 workers. The worker's fixed slots hold the parked timers.
    const SHARE_OF_BUDGET: u64 = 42_201;
    let (path, clock): (_, Arc<dyn Clock>) = (path("timers"), Arc::new(SystemClock));
    let workers = CpuDevice::stepped(&CpuDeviceConfig::DEFAULT, &ringfleet_probes::types(), clock.clone());
    let mut rig = Rig::new(Side::Reference(Box::new(workers.expect("a device"))), clock, PATIENT);
    let sets = (path.sets)(132);
    rig.start().and_then(|()| rig.deploy(&sets)).expect("the sets");
    (path.lap)(&mut rig, Lap { sets: &sets, number: 0, scale: path.scale_max }).expect("a lap");

    // Between two idle points each short timer leads to three calls, and two workers share them.
    let handled = Vec::from_iter([0].into_iter().chain(rig.idle_points.iter().map(|point| point.handled())));
    let pending = handled.windows(2).map(|pair| (pair[1] - pair[0]) / 6).max();
    assert!(pending.is_some_and(|most| (1..SHARE_OF_BUDGET).contains(&most)), "{handled:?}");
}

#[test]
fn a_wrong_reply_is_reported_with_its_actor_offset_and_bits() {
    let difference = run_on(2, Defect::FlipsReplies, &PLAIN, PATIENT).first_difference.expect("a difference");
    assert_eq!(
        (difference.to_string().as_str(), difference.count),
        ("reply slot 0 of selftest.relay 0, byte 8: expected 0x0000000000000000, found 0x0000000000000001", 128)
    );
}

#[test]
fn a_message_too_many_or_too_few_is_a_wrong_result_and_no_hang() {
    for defect in [Defect::AddsHop, Defect::DropsHop] {
        let outcome = run_on(2, defect, &PLAIN, Limits { stall: Duration::from_secs(3), ..PATIENT });
        assert_eq!(outcome.verdict, Verdict::WrongResult, "{outcome:?}");
        assert!(outcome.first_difference.is_some_and(|it| it.place.starts_with("counter of")), "{defect:?}");
    }
}

#[test]
fn chains_that_lose_a_message_give_no_rate() {
    let outcome = run_on(2, Defect::DropsChainStep, path("plain"), Limits { stall: Duration::from_secs(3), ..PATIENT });
    assert_eq!((outcome.verdict, outcome.messages_per_second), (Verdict::WrongResult, None), "{outcome:?}");
    assert!(outcome.evidence.is_some(), "the lap before the chains was right: {outcome:?}");
}

#[test]
fn a_wrong_reply_of_the_python_actor_names_its_type() {
    let difference = run_on(2, Defect::FlipsReplies, path("python"), PATIENT).first_difference.expect("a difference");
    assert!(difference.place.starts_with("reply slot 0 of selftest.card 0"), "{difference}");
}

#[test]
fn a_hang_a_loss_and_a_slow_device_have_different_verdicts() {
    let verdict = |defect, limits| run_on(2, defect, &PLAIN, limits).verdict;
    assert_eq!(verdict(Defect::Hangs, Limits { stall: Duration::from_secs(1), ..PATIENT }), Verdict::Hung);
    assert_eq!(verdict(Defect::Dies, PATIENT), Verdict::DeviceLost);
    assert_eq!(verdict(Defect::None, Limits { deadline: Duration::ZERO, ..PATIENT }), Verdict::TimedOut);
}

#[test]
fn right_results_without_evidence_do_not_pass() {
    let outcome = run_on(2, Defect::HidesMerges, &Path { scale_max: 1, ..*path("combiners") }, PATIENT);
    assert_eq!((outcome.verdict, outcome.first_difference), (Verdict::NotTaken, None));
}
