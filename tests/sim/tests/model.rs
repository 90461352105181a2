//! Seeds of the model-based test of administration. For fresh ones, see `docs/internals/simulator.md`.

use ringfleet_sim::model::{Plan, Report, run};
use ringfleet_sim::run::quiet_panics;

/// What the product does not pass yet.
const SKIPPED: &str = "overfill,backlog,move-store,deleted,lineage,backup,retention,unread,commands";

fn passes(seed: u64, steps: u32) -> Report {
    quiet_panics();
    let plan = Plan { steps, skipped: SKIPPED.parse().expect("known names"), ..Plan::new(seed) };
    let report = run(&plan).expect("a temporary folder");
    if let Some(failure) = report.failure() {
        panic!("{failure}");
    }
    report
}

#[test]
fn two_runs_of_a_seed_are_the_same() {
    assert_eq!(passes(1, 3).hash, passes(1, 3).hash);
}
