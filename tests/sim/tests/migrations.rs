//! Live migration under faults that are aimed at each of its phases.

use std::collections::BTreeMap;

use ringfleet_sim::migrations::{AIMS, COMMITTED};
use ringfleet_sim::scenario::by_name;
use ringfleet_sim::{Depth, Plan, run};

#[test]
fn short_runs_migrate_shards_and_keep_the_contract() {
    for (name, seconds) in [("migrations", 2), ("migration-faults", 4), ("migration-chaos", 3)] {
        let scenario = by_name(name).expect("the scenario exists");
        let plan = Plan { seed: 1, scenario, depth: Depth::T1, seconds, mutant: None, trace: None, every_step: false };
        let report = run(&plan).expect("no trace is written");
        assert_eq!(report.violation, None, "again: {}", report.command());
        assert!(report.ops.get(COMMITTED) >= Some(&20), "{name}: {:?}", report.ops);
    }
}

#[test]
#[ignore = "full tier: migration"]
fn full_migration_100_000_moves_with_faults_in_every_phase_keep_the_contract() {
    let mut total: BTreeMap<&str, u64> = BTreeMap::from([(COMMITTED, 0)]);
    let scenarios = ["migrations", "migration-faults", "migration-chaos"].into_iter().cycle();
    for (seed, name) in (1..=1_000).zip(scenarios) {
        let scenario = by_name(name).expect("the scenario exists");
        let depth = if seed % 10 == 0 { Depth::T2 } else { Depth::T1 };
        let plan =
            Plan { seed, scenario, depth, seconds: scenario.seconds, mutant: None, trace: None, every_step: false };
        let report = run(&plan).expect("no trace is written");
        assert_eq!(report.violation, None, "again: {}", report.command());
        report.ops.into_iter().for_each(|(name, count)| *total.entry(name).or_default() += count);
        if total[COMMITTED] >= 100_000 && AIMS.iter().all(|aim| total.contains_key(aim.name.as_str())) {
            return println!("{seed} runs: {total:#?}");
        }
    }
    panic!("too few moves, or a phase was not hit: {total:#?}");
}
