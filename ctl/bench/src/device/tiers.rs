//! The rows that depend on where actors are placed: the latency of each tier, and work stealing.

use ringfleet_abi::{Envelope, KeySpace};
use ringfleet_actor::Message;
use ringfleet_actors::roam::Trip;
use ringfleet_actors::wide::{Stir, Stirred, StirredAsked};
use ringfleet_gpu::cuda::sharing::wants_clusters;

use super::measure::{LIMIT_NS, check};
use super::rig::{BenchError, Rig};
use super::{Plan, Row, SKIPPED};

/// Swarms for each worker, so that an owner has others to run while it waits.
const SWARMS_EACH: u64 = 2;

/// Measures into `rows`; `note` is told what begins.
pub(crate) fn run(
    rig: &mut Rig,
    plan: &Plan,
    is_gpu: bool,
    rows: &mut Vec<Row>,
    mut note: impl FnMut(&str),
) -> Result<(), BenchError> {
    let has_clusters = wants_clusters() == Ok(true);
    for (tier, partner) in tiers(is_gpu, has_clusters, rig.device.workers(), plan.gpus) {
        let what = format!("hop, {tier} (mean)");
        note(&what);
        rows.push(match partner {
            Ok(worker) => hops(rig, &what, worker, plan.hops)?,
            Err(why) => skipped(&what, why),
        });
    }
    if is_gpu {
        note("wide actors");
        match stealing(rig, plan) {
            Err(BenchError::NoType(_)) => rows.push(skipped("wide actors", "the actor type `swarm` is not linked")),
            both => rows.extend(both?),
        }
    }
    Ok(())
}

fn skipped(what: &str, why: &str) -> Row {
    Row::times(what, None, Vec::new(), format!("{SKIPPED}: {why}"))
}

/// Each tier with the worker that the first reaches through it, or why there is none.
fn tiers(is_gpu: bool, has_clusters: bool, workers: u16, gpus: u16) -> Vec<(&'static str, Result<u16, &'static str>)> {
    let each = workers / gpus;
    let local = |worker| if worker < each { Ok(worker) } else { Err("needs more workers") };
    if !is_gpu {
        return vec![("same worker", Ok(0)), ("another worker", local(1))];
    }
    vec![
        ("same block", Ok(0)),
        ("cluster", if has_clusters { local(1) } else { Err("needs RINGFLEET_GPU_CLUSTERS=on") }),
        ("HBM", local(2)),
        ("peer GPU", if gpus > 1 { Ok(each) } else { Err("needs two GPUs, as in --devices gpu:0,1") }),
    ]
}

fn push(rig: &mut Rig, mut messages: &[Envelope]) -> Result<(), BenchError> {
    rig.until("room in the device", LIMIT_NS, |rig| {
        messages = &messages[rig.device.push_ingress(messages)..];
        messages.is_empty()
    })
}

/// Pushes messages that lead to `count` handlings. Returns the seconds until the last, and the check of the counters.
fn timed(rig: &mut Rig, messages: &[Envelope], count: u64) -> Result<(f64, String), BenchError> {
    let before = rig.settled()?;
    let began_ns = rig.now_ns();
    push(rig, messages)?;
    rig.until("the last message", LIMIT_NS, |rig| rig.device.total().handled >= before.handled + count)?;
    let seconds = (rig.now_ns() - began_ns) as f64 / 1e9;
    Ok((seconds, check(&before, &rig.settled_after(&before, count)?, count)))
}

/// One message goes back and forth between the first worker and `partner`.
fn hops(rig: &mut Rig, what: &str, partner: u16, count: u32) -> Result<Row, BenchError> {
    let keys = KeySpace::Dense { count: rig.shards.into() };
    let workers = rig.device.workers();
    rig.deploy_placed("roam", 2, keys, |shard| if shard == 1 { partner } else { shard % workers })?;
    let trip = Trip { seed: 7, ttl: count - 1, part_keys: 1, part: 0, parts: 2, remote_percent: 100 };
    let (seconds, check) = timed(rig, &[rig.message(0, 0, &trip)], count.into())?;
    rig.withdraw()?;
    let row = Row::times(what, Some(2), vec![seconds * 1e6 / f64::from(count)], check);
    Ok(Row { count: count.into(), p99_us: None, ..row })
}

/// The same load of wide actors on all workers of the first GPU, and on one of them.
fn stealing(rig: &mut Rig, plan: &Plan) -> Result<[Row; 2], BenchError> {
    let workers = rig.device.workers() / plan.gpus;
    let actors = SWARMS_EACH * u64::from(workers);
    // On a large GPU, each time takes about a millisecond.
    let stir = Stir { steps: (30 * u32::from(workers)).min(4000), ttl: (plan.millis / 4) as u32 };
    let count = actors * u64::from(stir.ttl + 1);
    let mut measure = |spread: u16| {
        let keys = KeySpace::Dense { count: SWARMS_EACH * u64::from(rig.shards) };
        // Only the first shards are used, one for each worker. The others only need a place.
        let all = rig.device.workers();
        let before = rig
            .deploy_placed("swarm", actors, keys, |shard| if shard < workers { shard % spread } else { shard % all })?;
        let stirs: Vec<Envelope> = (0..actors).map(|key| rig.message(key, 0, &stir)).collect();
        let (seconds, check) = timed(rig, &stirs, count)?;
        let after = rig.fresh();
        let stolen = after.stolen_in_grid + after.stolen_in_cluster - before.stolen_in_grid - before.stolen_in_cluster;
        let results = (0..actors).map(|key| stirred(rig, key)).collect::<Result<Vec<_>, _>>()?;
        rig.withdraw()?;
        Ok::<_, BenchError>((count as f64 / seconds, check, stolen, results))
    };
    let (even, even_check, _, expected) = measure(workers)?;
    let (skewed, check, stolen, results) = measure(1)?;
    let check = if results == expected && !results.contains(&None) { check } else { "the results differ".into() };
    let what = format!("wide actors on one worker: {:.2}x, {stolen} chunks stolen", skewed / even);
    Ok([
        Row::rate("wide actors, spread evenly", actors, count, even, even_check),
        Row::rate(&what, actors, count, skewed, check),
    ])
}

fn stirred(rig: &mut Rig, key: u64) -> Result<Option<Stirred>, BenchError> {
    push(rig, &[rig.message(key, 1, &StirredAsked {})])?;
    let mut out = [Envelope::default(); 2];
    rig.until("an answer", LIMIT_NS, |rig| rig.device.poll_egress(&mut out) != 0)?;
    Ok(Stirred::from_envelope(&out[0]))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ringfleet_actor::{TypeRegistry, types};
    use ringfleet_actors::roam::Roam;
    use ringfleet_actors::wide::Swarm;
    use ringfleet_env::SystemClock;
    use ringfleet_gpu::{CpuDevice, CpuDeviceConfig};

    use super::*;

    #[test]
    fn every_row_of_a_gpu_adds_up_or_says_why_it_is_skipped() {
        let (types, clock) = (TypeRegistry::new(types![Roam, Swarm]).expect("two names"), Arc::new(SystemClock));
        let config = CpuDeviceConfig { workers: 3, ..CpuDeviceConfig::DEFAULT };
        let device = CpuDevice::start(&config, &Vec::from_iter(types.iter()), clock.clone()).expect("a device");
        let (mut rig, mut rows) = (Rig::new(Box::new(device), types, clock), Vec::new());
        let plan = Plan { hops: 20, millis: 4, ..Plan::for_device(1, 4, 1) };
        run(&mut rig, &plan, true, &mut rows, |_| {}).expect("measured");
        assert!(rows.iter().all(Row::is_ok), "{rows:?}");
        assert_eq!(Vec::from_iter(rows.iter().map(|row| row.count)), [20, 0, 20, 0, 12, 12], "{rows:?}");
    }

    #[test]
    fn each_tier_has_a_partner_that_no_nearer_tier_reaches() {
        let partners =
            |clusters, workers, gpus| Vec::from_iter(tiers(true, clusters, workers, gpus).iter().map(|it| it.1.ok()));
        assert_eq!(partners(true, 262, 2), [Some(0), Some(1), Some(2), Some(131)]);
        assert_eq!(partners(false, 131, 1), [Some(0), None, Some(2), None]);
        assert_eq!(partners(true, 4, 2), [Some(0), Some(1), None, Some(2)]);
    }
}
