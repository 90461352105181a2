//! All scenarios, on all processors: in the full tier. For longer campaigns, see `docs/internals/testing.md`.

use std::sync::Mutex;

use ringfleet_sim::faults::FAULTS_MIN;
use ringfleet_sim::run::{quiet_panics, run_twice};
use ringfleet_sim::scenario::{SCENARIOS, Scenario};
use ringfleet_sim::{Depth, Plan, Report, run};

use crate::cores;

/// A busy scenario runs one of so many seeds, and so takes about as much time as another.
const BUSY_EVERY: u64 = 4;

/// Those with constant migration or checkpoints cost much more, and have their own tests.
fn scenarios() -> impl Iterator<Item = &'static Scenario> {
    SCENARIOS.iter().filter(|scenario| !scenario.migrates && !scenario.is_durable())
}

/// The scenarios in turn, each as long as it says, then the next seed. Seeds 1, 5, 9, ... have all of them.
fn plans(depth: Depth, from_seed: u64) -> impl Iterator<Item = Plan> {
    (from_seed..).flat_map(move |seed| {
        scenarios().filter(move |scenario| !scenario.is_busy() || seed % BUSY_EVERY == 1).map(move |scenario| Plan {
            seed,
            scenario,
            depth,
            seconds: scenario.seconds,
            mutant: None,
            trace: None,
            every_step: false,
        })
    })
}

/// Runs all of them, and says everything that was found.
fn find_nothing(plans: impl Iterator<Item = Plan>, run: impl Fn(&Plan) -> std::io::Result<Report> + Sync) {
    quiet_panics();
    let plans: Vec<Plan> = plans.collect();
    let found = Mutex::new(Vec::new());
    cores::for_each(plans.iter(), |plan| {
        let report = run(plan).expect("no trace is written");
        let faults: u64 = report.faults.values().sum();
        let too_few =
            (faults < FAULTS_MIN && !plan.scenario.faults.is_empty()).then(|| format!("only {faults} faults"));
        if let Some(violation) = report.violation.clone().or(too_few) {
            let finding = format!("{violation}\nagain: {}", report.command());
            found.lock().expect("nobody panics while holding it").push(finding);
        }
    });
    let found = found.into_inner().expect("nobody panics while holding it");
    assert!(found.is_empty(), "{} of {} runs found something\n{}", found.len(), plans.len(), found.join("\n"));
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_one_seed_of_every_scenario_keeps_the_contract() {
    find_nothing(plans(Depth::T1, 1).take(scenarios().count()), run);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_clusters_over_lanes_keep_the_contract() {
    find_nothing(plans(Depth::T1, 1).take(300).map(|plan| Plan { seconds: 120, ..plan }), run);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_clusters_over_quic_keep_the_contract() {
    find_nothing(plans(Depth::T2, 13).take(scenarios().count()), run);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_every_seed_repeats() {
    find_nothing(plans(Depth::T2, 31).take(10).chain(plans(Depth::T1, 21).take(40)), run_twice);
}
