//! Checkpoints, the journal and recovery under faults (C5).

use ringfleet_sim::run::{quiet_panics, run_twice};
use ringfleet_sim::scenario::{SCENARIOS, by_name};
use ringfleet_sim::{Depth, Plan, Report, run};

use crate::cores;

fn plan(name: &str, seed: u64, seconds: u64) -> Plan {
    quiet_panics();
    let scenario = by_name(name).expect("the scenario exists");
    Plan { seed, scenario, depth: Depth::T1, seconds, mutant: None, trace: None, every_step: false }
}

/// The run found nothing, and its group did take checkpoints and recover.
fn assert_recovers(report: &Report) {
    assert_eq!(report.violation, None, "again: {}", report.command());
    for event in ["checkpoints committed", "recoveries finished"] {
        assert!(report.ops.contains_key(event), "no {event} in {}: {:?}", report.command(), report.ops);
    }
}

#[test]
fn a_journaled_group_recovers_every_acknowledged_message() {
    assert_recovers(&run(&plan("journal", 2, 8)).expect("no trace is written"));
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_an_uploaded_type_changes_through_moves_and_recoveries() {
    let report = run(&plan("journal-packages", 2, 8)).expect("no trace is written");
    assert_recovers(&report);
    assert!(["types put", "uploaded actors counted"].iter().all(|it| report.ops.contains_key(it)), "{:?}", report.ops);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_checkpoints_that_successive_changes_of_a_type_retain_expire_afterwards() {
    let report = run(&plan("calm-packages", 254_123_165, 10)).expect("no trace is written");
    assert_eq!(report.violation, None, "again: {}", report.command());
    assert!(report.ops.contains_key("types put"), "{:?}", report.ops);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_no_replay_contains_an_ask_that_had_no_room() {
    let reports = [4, 5, 6].map(|seed| run(&plan("journal-full", seed, 30)).expect("no trace is written"));
    reports.iter().for_each(assert_recovers);
    assert!(reports.iter().any(|report| report.ops.contains_key("asks without room")), "{:?}", reports[0].ops);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_a_recovery_that_waits_for_memory_goes_on_with_the_nodes_that_return() {
    let reports = [4, 8, 13].map(|seed| run(&plan("journal-room", seed, 30)).expect("no trace is written"));
    reports.iter().for_each(assert_recovers);
    assert!(reports.iter().any(|report| report.ops.contains_key("waits for memory")), "{:?}", reports[0].ops);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_actors_keep_the_texts_of_their_keys_through_moves_and_recoveries() {
    let report = run(&plan("journal-keys", 2, 8)).expect("no trace is written");
    assert_recovers(&report);
    assert!(report.ops.contains_key("texts found"), "{:?}", report.ops);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_messages_meet_the_right_version_of_a_table_through_moves_and_recoveries() {
    let report = run(&plan("journal-tables", 2, 8)).expect("no trace is written");
    assert_recovers(&report);
    assert!(report.ops.contains_key("tables put") && report.ops.contains_key("probes recalled"), "{:?}", report.ops);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_a_durable_topic_has_each_message_once_through_moves_and_recoveries() {
    for scenario in ["journal-topics", "snapshot-topics"] {
        let report = run(&plan(scenario, 2, 12)).expect("no trace is written");
        assert_recovers(&report);
        for event in ["heralds read", "subscribers resumed"] {
            assert!(report.ops.contains_key(event), "no {event} in {}: {:?}", report.command(), report.ops);
        }
    }
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_bulk_messages_take_effect_once_through_moves_and_recoveries() {
    let report = run(&plan("journal-wide", 2, 8)).expect("no trace is written");
    assert_recovers(&report);
    assert!(report.ops.contains_key("depots counted"), "{:?}", report.ops);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_long_messages_arrive_once_and_whole_through_moves_and_recoveries() {
    assert_recovers(&run(&plan("journal-long", 2, 8)).expect("no trace is written"));
    let report = run(&plan("migrations-long", 2, 8)).expect("no trace is written");
    assert_eq!(report.violation, None, "again: {}", report.command());
    assert!(report.ops.contains_key("told"), "{:?}", report.ops);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_records_of_producers_take_effect_once_through_takeovers_moves_and_recoveries() {
    for (scenario, event) in [("journal-producers", "producers fenced"), ("snapshot-producers", "producers rewound")] {
        let reports = [2, 3, 4].map(|seed| run(&plan(scenario, seed, 30)).expect("no trace is written"));
        reports.iter().for_each(assert_recovers);
        assert!(reports.iter().all(|report| report.ops.contains_key("producers audited")));
        assert!(reports.iter().any(|report| report.ops.contains_key("producers refused")));
        // A rollback that meets a takeover needs no rewind.
        assert!(reports.iter().any(|report| report.ops.contains_key(event)), "{:?}", reports[0].ops);
    }
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_records_of_producers_take_effect_once_while_nodes_change_their_protocol() {
    let report = run(&plan("upgrades-producers", 2, 12)).expect("no trace is written");
    assert_recovers(&report);
    for event in ["producers audited", "looks at links of an old version"] {
        assert!(report.ops.contains_key(event), "no {event} in {}: {:?}", report.command(), report.ops);
    }
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_durable_sets_keep_the_contract() {
    cores::for_each(SCENARIOS.iter().filter(|scenario| scenario.is_durable()), |scenario| {
        let plan = |seed| plan(scenario.name, seed, scenario.seconds);
        let reports = [run_twice(&plan(1)), run(&plan(2)), run(&Plan { depth: Depth::T2, ..plan(3) })];
        for report in reports.map(|report| report.expect("no trace is written")) {
            if scenario.is_harmless() {
                assert_eq!(report.violation, None, "again: {}", report.command());
            } else {
                assert_recovers(&report);
            }
        }
    });
}
