//! Runs of the simulator that are part of every test run: a few seeds of each scenario, and what the simulator itself promises.

use ringfleet_sim::run::quiet_panics;
use ringfleet_sim::scenario::by_name;
use ringfleet_sim::{Depth, Plan, Report, run};

fn plan(scenario: &str, seed: u64, seconds: u64) -> Plan {
    let scenario = by_name(scenario).expect("the scenario exists");
    Plan { seed, scenario, depth: Depth::T2, seconds, mutant: None, trace: None, every_step: false }
}

fn at_t1(scenario: &str, seed: u64, seconds: u64) -> Plan {
    Plan { depth: Depth::T1, ..plan(scenario, seed, seconds) }
}

fn passes(plan: &Plan) -> Report {
    quiet_panics();
    let report = run(plan).expect("no trace is written");
    if let Some(violation) = &report.violation {
        panic!("{violation}\nagain: {}\n{}", report.command(), report.tail.join("\n"));
    }
    report
}

#[test]
fn two_runs_of_a_seed_are_the_same_and_two_seeds_are_not() {
    let reports = [1, 1, 2].map(|seed| passes(&plan("calm", seed, 5)));
    assert_eq!(reports[0].hash, reports[1].hash);
    assert_ne!(reports[0].hash, reports[2].hash);
    assert!(reports.iter().all(|report| report.steps > 10_000 && report.ops.values().sum::<u64>() > 50));
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_nodes_without_queue_memory_shed_in_order_and_recover() {
    let shed = (1..=3).filter(|seed| passes(&at_t1("overload", *seed, 5)).ops.contains_key("node shed"));
    assert!(shed.count() > 0, "no budget was exhausted");
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_coordinators_keep_the_contract_whatever_goes_wrong() {
    for seed in 1..=3 {
        let report = passes(&plan("coordinators", seed, 40));
        assert!(report.faults.values().sum::<u64>() >= 20, "{:?}", report.faults);
        assert!(report.recovered_ms.is_some());
    }
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_coordinators_that_lose_power_lose_nothing_that_they_have_said() {
    for seed in 1..=2 {
        passes(&plan("crashes", seed, 30));
    }
}

#[test]
fn a_cluster_in_peace_adds_up() {
    let one = passes(&plan("peace", 1, 4));
    assert!(one.ops["told"] > 1_000 && one.ops["asks answered"] > 1, "{:?}", one.ops);
    assert!(one.ops.contains_key("looks at striped links"), "{:?}", one.ops);
}

#[test]
fn a_cluster_keeps_the_contract_whatever_goes_wrong() {
    let report = passes(&plan("cluster", 1, 30));
    assert!(report.faults.values().sum::<u64>() >= 15, "{:?}", report.faults);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_a_cluster_keeps_the_contract_while_leases_end() {
    passes(&plan("leases", 2, 20));
}

/// Found by `--scenario moves --seed 1`: a shard that was scaled away began again on a node whose clock was a few milliseconds
/// behind, and its actors' stamps went back (C6). The release of a shard is reported late since.
#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_seed_1_stamps_went_back_when_a_shard_was_moved() {
    let report = run(&plan("moves", 1, 15)).expect("no trace is written");
    assert_eq!(report.violation, None);
}

#[test]
fn connections_that_die_and_devices_that_fail_break_nothing() {
    for (scenario, seconds) in [("links", 25), ("zombies", 15)] {
        let report = passes(&plan(scenario, 1, seconds));
        assert!(report.faults.values().sum::<u64>() >= 8, "{:?}", report.faults);
        assert!(
            ["looks at striped links", "looks at trunks", "batches of asks"]
                .iter()
                .all(|op| report.ops.contains_key(op))
        );
    }
}

#[test]
fn coordinators_that_lose_their_disk_are_replaced_under_traffic() {
    let report = passes(&plan("members", 1, 20));
    let count = |name| report.ops.get(name).copied().unwrap_or_default();
    assert!(count("coordinators removed") >= 1 && count("coordinators added") >= 1, "{:?}", report.ops);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_a_fourth_and_a_fifth_coordinator_are_taken_in_and_any_of_them_out_under_traffic() {
    let report = passes(&at_t1("members", 2, 30));
    let count = |name| report.ops.get(name).copied().unwrap_or_default();
    assert!(report.faults["resize"] >= 4 && report.faults["kill"] >= 1, "{:?}", report.faults);
    // More are added than were replaced, and some leave for good.
    assert!(count("coordinators added") > count("coordinators removed"), "{:?}", report.ops);
    assert!(count("coordinators retired") >= 2, "{:?}", report.ops);
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_nodes_and_clients_of_two_versions_work_together_while_nodes_are_upgraded() {
    for (plan, upgrades) in [(plan("upgrades", 1, 15), 1), (at_t1("upgrades", 1, 60), 8)] {
        let report = passes(&plan);
        assert!(report.faults["upgrade"] >= upgrades, "{:?}", report.faults);
        let old = report.ops.get("looks at links of an old version").copied().unwrap_or_default();
        assert!(old > 50 && report.ops["told"] > 10_000, "{:?}", report.ops);
    }
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_over_lanes_two_runs_of_a_seed_are_the_same_and_two_seeds_are_not() {
    for scenario in ["peace", "cluster"] {
        let [one, other, third] = [1, 1, 2].map(|seed| passes(&at_t1(scenario, seed, 5)));
        assert_eq!(one.hash, other.hash);
        assert_ne!(one.hash, third.hash);
        assert!(one.ops["told"] > 1_000, "{:?}", one.ops);
    }
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_over_lanes_a_cluster_keeps_the_contract_whatever_goes_wrong() {
    let report = passes(&at_t1("cluster", 1, 60));
    assert!(report.faults.values().sum::<u64>() >= 20, "{:?}", report.faults);
    for (scenario, seconds) in [("leases", 30), ("links", 60), ("zombies", 30), ("splits", 30), ("restless", 20)] {
        passes(&at_t1(scenario, 1, seconds));
    }
}

/// Found by `--scenario moves --depth t1`: while a shard moved for the 501 ms of C6, 512 messages to it waited at a node, and for longer
/// than 100 ms, so that the agent (seeds 2 and 7) and a worker that waited for that agent (seed 6) shed, as C9 says. Where nodes have
/// room for what waits, nothing is shed.
#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_seeds_2_6_and_7_with_room_for_what_waits_for_a_moving_shard_nothing_is_shed() {
    for (seed, seconds) in [(2, 120), (6, 120), (7, 15)] {
        passes(&at_t1("moves", seed, seconds));
    }
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_over_lanes_coordinators_keep_the_contract_whatever_goes_wrong() {
    for scenario in ["coordinators", "crashes", "elections", "members", "retries"] {
        passes(&at_t1(scenario, 1, 30));
    }
}

fn passes_with_faults_of_a_kind(scenario: &str, kind: &str) {
    let report = passes(&at_t1(scenario, 1, 15));
    assert!(report.faults[kind] >= 3 && report.ops["told"] > 1_000, "{:?} {:?}", report.faults, report.ops);
}

#[test]
fn nodes_that_sleep_keep_the_contract() {
    passes_with_faults_of_a_kind("suspends", "suspend");
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_nodes_that_are_unheard_or_hear_late_keep_the_contract() {
    passes_with_faults_of_a_kind("mutes", "mute");
    passes_with_faults_of_a_kind("returns", "cut-way");
}

/// Found by `--full`: the whole state of a coordinator was compared before and after record 0, which names the coordinators, and the check
/// saw two pasts of one index.
#[test]
fn seed_74_a_coordinator_that_has_just_begun_has_no_other_past() {
    passes(&at_t1("leases", 74, 5));
}

/// Found by `--scenario wrong-clock --depth t1`: a node whose clock was behind threw tells away for their stamps. By that clock its lease
/// seemed over, so the client dropped what said so, and took the acknowledgements (C3).
#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_seeds_1_and_6_tells_that_a_node_with_a_slow_clock_refused_were_lost_without_a_word() {
    for seed in [1, 6] {
        passes(&at_t1("wrong-clock", seed, 60));
    }
}

/// Found by `--full`: stamps in the 250th millisecond ahead passed the agent and not the worker, which told the client nothing (C3, C6).
#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_seed_47_agent_and_worker_differed_on_how_far_a_stamp_may_be_ahead() {
    passes(&at_t1("wrong-clock", 47, 60));
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_a_run_goes_on_until_it_has_had_twenty_faults_unless_it_is_asked_to_be_short() {
    let faults = |seconds| passes(&at_t1("splits", 1, seconds)).faults.values().sum::<u64>();
    assert_eq!(faults(60), 20);
    assert!(faults(59) < 20);
}

/// A deposed leader's uncommitted `add` left data in the new coordinator that blocked every retry (C10).
#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_seed_2026122598_an_interrupted_add_of_a_coordinator_can_be_repeated() {
    passes(&plan("coordinators", 2_026_122_598, 60));
}

/// A client's tell reached a relay between the view with the sinks' set and its workers' routes to it.
#[test]
fn seed_17_a_message_to_a_set_that_the_client_had_seen_was_a_dead_letter() {
    passes(&at_t1("peace", 17, 1));
}
