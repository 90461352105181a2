//! The power of the simulator over bugs in the code: a quick part of the list, as CI runs it. The whole list is `sim --power`, by hand;
//! its last report is `tests/sim/results/mutants.md`.

use ringfleet_sim::mutants::Mutant;
use ringfleet_sim::scenario::by_name;
use ringfleet_sim::{Depth, Plan, run};

/// Every one of these is found within its bound.
fn are_found(names: &[&str]) {
    for name in names {
        let mutant = Mutant::by_name(name).expect("it is in the list");
        let entry = mutant.entry();
        let found = (1..=entry.seeds).any(|seed| {
            let plan = Plan {
                seed,
                scenario: by_name(entry.scenario).expect("a test looks that it exists"),
                depth: entry.depth,
                seconds: entry.seconds,
                mutant: Some(mutant),
                trace: None,
                every_step: false,
            };
            run(&plan).expect("no trace is written").violation.is_some()
        });
        assert!(found, "{name} was not found by {} seeds of {}", entry.seeds, entry.scenario);
    }
}

#[test]
fn bugs_of_the_log_are_found() {
    are_found(&["skip-sync", "vote-in-memory", "read-without-index", "session-reused", "snapshot-incomplete"]);
}

#[test]
fn bugs_of_leases_and_residences_are_found() {
    are_found(&[
        "epoch-not-raised",
        "incarnation-reused",
        "release-of-another-epoch",
        "orphan-left-behind",
        "change-untold",
        "lease-by-wall-clock",
    ]);
}

#[test]
fn bugs_of_fences_are_found() {
    are_found(&["no-fence", "no-fence-in-device", "lease-from-answer"]);
}

#[test]
fn bugs_of_order_and_losses_are_found() {
    are_found(&["batch-reordered", "gap-accepted", "loss-untold", "ask-late", "flushed-early", "release-early"]);
}

#[test]
fn bugs_of_versions_and_of_membership_are_found() {
    are_found(&["version-ignored", "learner-for-ever"]);
}

#[test]
fn bugs_of_time_are_found() {
    are_found(&["hlc-not-raised", "hlc-forgotten", "handover-early"]);
}

#[test]
fn without_a_mutant_the_same_runs_find_nothing() {
    for scenario in ["peace", "moves"] {
        let scenario = by_name(scenario).expect("the scenario exists");
        let plan =
            Plan { seed: 1, scenario, depth: Depth::T2, seconds: 3, mutant: None, trace: None, every_step: false };
        assert_eq!(run(&plan).expect("no trace is written").violation, None);
    }
}

/// It is found within its bound, and first by the check that says this. A run in which the coordinators themselves notice a lost
/// record does not count: it ends before a check has seen anything.
fn is_found_as(name: &str, said: &str) {
    let mutant = Mutant::by_name(name).expect("it is in the list");
    let entry = mutant.entry();
    let scenario = by_name(entry.scenario).expect("a test looks that it exists");
    let (depth, seconds, mutant) = (entry.depth, entry.seconds, Some(mutant));
    let plan = |seed| Plan { seed, scenario, depth, seconds, mutant, trace: None, every_step: false };
    let mut findings = (1..=entry.seeds).filter_map(|seed| run(&plan(seed)).expect("no trace is written").violation);
    let found = findings.find(|found| !found.contains("after acknowledging it"));
    assert!(found.as_ref().is_some_and(|found| found.starts_with(said)), "{name}: {found:?}");
}

#[test]
fn bugs_of_records_are_found_before_they_do_harm() {
    is_found_as("append-early", "C1: durable quorum");
    is_found_as("record-changed", "C1: log matching");
}

#[test]
fn a_cause_that_goes_through_a_client_is_followed() {
    is_found_as("reply-not-merged", "C6: happens-before");
}

#[test]
fn what_must_be_refused_and_what_must_not_is_found() {
    is_found_as("late-frame-taken", "C2: a frame");
    is_found_as("unknown-as-refused", "C4: ask");
    is_found_as("quarantine-ignored", "C6: no quarantine");
    is_found_as("stamp-ahead-merged", "C6: ");
}

#[test]
fn bugs_of_migration_are_found() {
    are_found(&[
        "migration-forgets-filters",
        "migration-leaves-messages",
        "migration-reorders-messages",
        "migration-resumes-early",
    ]);
}

#[test]
fn bugs_of_durability_are_found() {
    for name in ["journal-ack-early", "checkpoint-omits-channels", "zombie-writer"] {
        is_found_as(name, "C5: ");
    }
}

#[test]
fn bugs_of_trunks_are_found() {
    are_found(&["trunk-detached-untold", "trunk-rows-uncounted", "trunk-acked-early", "trunk-rows-unsent"]);
}
