//! Live migration under faults that are aimed at each of its phases.

use std::collections::BTreeMap;
use std::sync::Mutex;

use ringfleet_sim::migrations::{AIMS, COMMITTED};
use ringfleet_sim::scenario::by_name;
use ringfleet_sim::{Depth, Plan, run};

use crate::cores;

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

/// What the runs of a campaign have done and found so far.
#[derive(Default)]
struct Campaign {
    counts: BTreeMap<&'static str, u64>,
    violations: Vec<String>,
}

impl Campaign {
    fn moves(&self) -> u64 {
        self.counts.get(COMMITTED).copied().unwrap_or_default()
    }

    fn fault_cases(&self) -> usize {
        AIMS.iter().filter(|aim| self.counts.contains_key(aim.name.as_str())).count()
    }

    fn is_complete(&self) -> bool {
        self.moves() >= 100_000 && self.fault_cases() == AIMS.len()
    }
}

/// Runs until both goals are met, and then reports every violation. `--nocapture` shows the progress.
#[test]
#[ignore = "full tier: migration"]
fn full_migration_100_000_moves_with_faults_in_every_phase_keep_the_contract() {
    let campaign = Mutex::new(Campaign::default());
    let lock = || campaign.lock().expect("nobody panics while holding it");
    let scenarios = ["migrations", "migration-faults", "migration-chaos"].into_iter().cycle();
    cores::for_each((1..=1_000).zip(scenarios).take_while(|_| !lock().is_complete()), |(seed, name)| {
        let scenario = by_name(name).expect("the scenario exists");
        let depth = if seed % 10 == 0 { Depth::T2 } else { Depth::T1 };
        let plan =
            Plan { seed, scenario, depth, seconds: scenario.seconds, mutant: None, trace: None, every_step: false };
        let report = run(&plan).expect("no trace is written");
        let mut campaign = lock();
        for (name, count) in report.ops.iter().chain(&report.faults) {
            *campaign.counts.entry(name).or_default() += count;
        }
        println!("seed {seed} {name}: {} moves and {} fault cases so far", campaign.moves(), campaign.fault_cases());
        if let Some(violation) = &report.violation {
            println!("  FOUND: {violation}");
            campaign.violations.push(format!("{violation}\n  again: {}", report.command()));
        }
    });
    let campaign = lock();
    println!("{:#?}", campaign.counts);
    assert!(campaign.violations.is_empty(), "{}", campaign.violations.join("\n"));
    assert!(campaign.is_complete(), "too few moves, or a phase was not hit");
}
