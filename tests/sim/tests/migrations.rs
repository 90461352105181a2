//! Live migration under faults that are aimed at each of its phases.

use std::collections::BTreeMap;

use ringfleet_sim::migrations::{AIMS, COMMITTED};
use ringfleet_sim::scenario::by_name;
use ringfleet_sim::{Depth, Plan, run};

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_short_runs_migrate_shards_and_keep_the_contract() {
    for (name, seconds) in [("migrations", 2), ("migration-faults", 4), ("migration-chaos", 3)] {
        let scenario = by_name(name).expect("the scenario exists");
        let plan = Plan { seed: 1, scenario, depth: Depth::T1, seconds, mutant: None, trace: None, every_step: false };
        let report = run(&plan).expect("no trace is written");
        assert_eq!(report.violation, None, "again: {}", report.command());
        assert!(report.ops.get(COMMITTED) >= Some(&20), "{name}: {:?}", report.ops);
    }
}

/// Runs until both goals are met, and then reports every violation. `--nocapture` shows the progress.
#[test]
#[ignore = "full tier: migration"]
fn full_migration_100_000_moves_with_faults_in_every_phase_keep_the_contract() {
    let mut total: BTreeMap<&str, u64> = BTreeMap::from([(COMMITTED, 0)]);
    let mut violations = Vec::new();
    let scenarios = ["migrations", "migration-faults", "migration-chaos"].into_iter().cycle();
    for (seed, name) in (1..=1_000).zip(scenarios) {
        let scenario = by_name(name).expect("the scenario exists");
        let depth = if seed % 10 == 0 { Depth::T2 } else { Depth::T1 };
        let plan =
            Plan { seed, scenario, depth, seconds: scenario.seconds, mutant: None, trace: None, every_step: false };
        let report = run(&plan).expect("no trace is written");
        report.ops.iter().chain(&report.faults).for_each(|(name, count)| *total.entry(name).or_default() += count);
        let cases = AIMS.iter().filter(|aim| total.contains_key(aim.name.as_str())).count();
        println!("seed {seed} {name}: {} moves and {cases} fault cases so far", total[COMMITTED]);
        if let Some(violation) = &report.violation {
            println!("  FOUND: {violation}");
            violations.push(format!("{violation}\n  again: {}", report.command()));
        }
        if total[COMMITTED] >= 100_000 && cases == AIMS.len() {
            println!("{total:#?}");
            return assert!(violations.is_empty(), "{}", violations.join("\n"));
        }
    }
    panic!("too few moves, or a phase was not hit: {total:#?}\n{}", violations.join("\n"));
}
