//! Runs one path, lap by lap.

use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::hash::mix64;
use ringfleet_cpu::CpuDevice;
use ringfleet_device::{CpuDeviceConfig, Device};
use ringfleet_env::Clock;

use crate::outcome::{Abort, Evidence, Outcome, Step, Verdict};
use crate::paths::{Chain, Lap, Needs, Path};
use crate::record::Totals;
use crate::rig::{Rig, Side};
use crate::set::Set;

/// A path that shows no evidence in so many laps is not taken.
const LAPS_MAX: u32 = 40;
/// The factor from one lap's size to the next.
const GROWTH: u64 = 4;
/// Laps without evidence grow until one takes this long.
const SEARCH_LAP: Duration = Duration::from_secs(1);
/// Chains that are in flight for each worker while a rate is measured.
const CHAINS_PER_WORKER: u64 = 512;
/// The steps of the first chains, and of the longest.
const CHAIN_STEPS: std::ops::RangeInclusive<u32> = 4..=1 << 20;
/// The reference never waits for another thread, so only a bug reaches these.
const REFERENCE_LIMITS: Limits =
    Limits { stall: Duration::from_secs(30), deadline: Duration::from_secs(600), lap: Duration::ZERO };

/// The device under test. It has no sets and no lease yet.
pub struct Subject<'a> {
    /// The device.
    pub device: &'a mut dyn Device,
    /// The GPUs that it consists of; 0 for CPU workers.
    pub gpus: u16,
    /// Where [`ringfleet_probes::types`] begin among the device's types.
    pub first_type: u16,
    /// Whether it builds a kernel for the deployed types. The path then waits for the optimised one.
    pub compiles: bool,
}

/// The time that a path may take.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// A device that makes no progress for so long has hung.
    pub stall: Duration,
    /// A device that is still working after so long has timed out.
    pub deadline: Duration,
    /// Laps grow until the messages of one take this long, on both devices together. So do chains, on the subject.
    pub lap: Duration,
}

/// Runs a path on the subject and on CPU workers, and compares them. The subject cannot be used for another path afterwards.
pub fn run(path: &Path, subject: Subject<'_>, limits: Limits, clock: &Arc<dyn Clock>) -> Outcome {
    if path.needs == Needs::Stealing && subject.device.workers() < 2 {
        return Outcome::new(path.name, Verdict::Skipped, Some("the device has one worker".into()));
    }
    let (began_ns, mut outcome) = (clock.monotonic_ns(), Outcome::new(path.name, Verdict::Passed, None));
    if let Err(Abort { verdict, reason, difference }) = run_laps(path, subject, limits, clock, &mut outcome) {
        (outcome.verdict, outcome.reason, outcome.first_difference) = (verdict, Some(reason), difference);
    }
    outcome.seconds = clock.monotonic_ns().saturating_sub(began_ns) as f64 / 1e9;
    outcome
}

fn run_laps(path: &Path, subject: Subject<'_>, limits: Limits, clock: &Arc<dyn Clock>, outcome: &mut Outcome) -> Step {
    // The subject is not to blame for these.
    let of_reference = |abort: Abort| Abort::error(format!("on the CPU workers of the reference: {}", abort.reason));
    let sets = (path.sets)(subject.device.workers().max(2));
    let workers = CpuDevice::stepped(&CpuDeviceConfig::DEFAULT, &ringfleet_probes::types(), clock.clone());
    let workers = workers.map_err(Abort::error).map_err(of_reference)?;
    let mut reference = Rig::new(Side::Reference(Box::new(workers)), clock.clone(), REFERENCE_LIMITS);
    let mut subject = Rig::new(Side::Subject(subject), clock.clone(), limits);
    reference.start().and_then(|()| reference.deploy(&sets)).map_err(of_reference)?;
    subject.start()?;
    subject.deploy(&sets)?;
    subject.await_optimised()?;

    let mut scale = 1;
    loop {
        let lap = Lap { sets: &sets, number: outcome.laps, scale };
        outcome.laps += 1;
        (path.lap)(&mut reference, lap).and_then(|_| reference.finish_lap()).map_err(of_reference)?;
        subject.idle_points = std::mem::take(&mut reference.idle_points);
        let count = (path.lap)(&mut subject, lap)?;
        subject.finish_lap()?;
        std::mem::take(&mut reference.record).compare(&std::mem::take(&mut subject.record))?;

        let messages = Totals::of(&subject.counters).handled();
        (outcome.messages, outcome.evidence) = (messages, Some(Evidence { counted: path.evidence, count }));
        let took = std::mem::take(&mut subject.busy) + std::mem::take(&mut reference.busy);
        if scale < path.scale_max && took < if count == 0 { SEARCH_LAP } else { limits.lap } {
            scale *= GROWTH;
        } else if count != 0 {
            let rate = path.chain.map(|chain| rate(&mut subject, sets[0], chain, limits.lap));
            outcome.messages_per_second = rate.transpose()?;
            return Ok(());
        } else if path.scale_max == 1 || outcome.laps >= LAPS_MAX || subject.waited > limits.deadline / 2 {
            return Err(Abort::new(Verdict::NotTaken, format!("no {} in {} laps", path.evidence, outcome.laps)));
        }
    }
}

/// Messages per second in chains that last at least `enough`, which dwarfs their start and the age of a GPU's counters.
/// The reference would take too long for them, so only the counters are checked.
fn rate(subject: &mut Rig<'_>, set: Set, chain: Chain, enough: Duration) -> Step<f64> {
    let (chains, mut steps) = (CHAINS_PER_WORKER * u64::from(set.shards), *CHAIN_STEPS.start());
    loop {
        let mut slots = Vec::new();
        (0..chains).for_each(|at| chain(set, &mut slots, at % set.count(), mix64(at), steps));
        subject.idle_points.push_back(Totals::of(&subject.counters).after_chains(chains, steps.into()));
        subject.run(slots)?;
        let took = std::mem::take(&mut subject.busy);
        if took >= enough || steps >= *CHAIN_STEPS.end() {
            return Ok((chains * u64::from(steps)) as f64 / took.as_secs_f64().max(1e-6));
        }
        steps *= GROWTH as u32;
    }
}
