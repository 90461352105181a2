//! Coordinators that come, go, and lose their data.

use super::cluster::{code, with_cluster};
use crate::memory::{Cluster, PATIENCE, renew};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership};
use ringfleet_control::{
    AdminAnswer, AdminRequest, AdminVerb, CoordinatorInfo, Failure, NodeAnswer, RefusalCode, Role,
};
use ringfleet_coordinator::raft::inside::{Entry, LogId, Vote};
use ringfleet_coordinator::raft::{Letter, RaftReply, RaftRequest, decode, encode};
use std::collections::BTreeMap;
use std::time::Duration;

fn add(name: &str) -> AdminVerb {
    AdminVerb::AddCoordinator { name: name.into(), addr: format!("{name}.test:7000") }
}

fn remove(name: &str) -> AdminVerb {
    AdminVerb::RemoveCoordinator { name: name.into() }
}

fn voters(coordinators: &[CoordinatorInfo]) -> Vec<&str> {
    coordinators.iter().filter(|info| info.voter).map(|info| info.name.as_str()).collect()
}

fn refused(result: Result<AdminAnswer, Failure>) -> String {
    match result {
        Err(Failure::Refused(refusal)) if refusal.code == RefusalCode::BadMembership => refusal.message,
        other => panic!("not refused: {other:?}"),
    }
}

/// Starts and adds a coordinator that the others were not started with, and has it lead.
async fn make_leader_of_new(cluster: &mut Cluster, name: &str) {
    cluster.boot_new(name).await;
    cluster.operate(1, add(name)).await.unwrap();
    let give_up = cluster.env.now() + PATIENCE;
    loop {
        let leader = cluster.leader().await;
        if leader == name {
            return;
        }
        assert!(cluster.env.now() < give_up, "`{leader}` leads");
        cluster.nodes[&leader].group().hand_over().await;
    }
}

#[test]
fn all_coordinators_are_replaced_one_by_one() {
    with_cluster(3, |env, mut cluster| async move {
        let joined = cluster.join("n1", 1).await.unwrap();
        cluster.create(1, "a").await.unwrap();
        let before = cluster.directory().await;
        assert_eq!(before.coordinators.iter().map(|c| c.name.as_str()).collect::<Vec<_>>(), ["c1", "c2", "c3"]);
        for (at, (old, new)) in [("c1", "c4"), ("c2", "c5"), ("c3", "c6")].into_iter().enumerate() {
            cluster.boot_new(new).await;
            let operation = 100 * at as u128;
            let added = cluster.operate(operation + 10, add(new)).await.unwrap();
            let AdminAnswer::CoordinatorsChanged { coordinators, .. } = added else { panic!("{added:?}") };
            assert_eq!(voters(&coordinators).len(), 4, "{coordinators:?}");
            let again = cluster.operate(operation + 11, add(new)).await.unwrap();
            assert!(matches!(again, AdminAnswer::CoordinatorsChanged { changed: false, .. }), "{again:?}");
            let removed = cluster.operate(operation + 12, remove(old)).await.unwrap();
            let AdminAnswer::CoordinatorsChanged { coordinators, .. } = removed else { panic!("{removed:?}") };
            assert_eq!(coordinators.len(), 3, "{coordinators:?}");
            assert!(!voters(&coordinators).contains(&old) && voters(&coordinators).contains(&new));
            let renewing = async {
                loop {
                    let granted = cluster.node_operate("n1", renew(joined.incarnation)).await;
                    assert!(matches!(granted, Ok(NodeAnswer::Granted(_))), "the node is known throughout: {granted:?}");
                    env.sleep(Duration::from_millis(100)).await;
                }
            };
            let why = tokio::select! {
                why = cluster.nodes[old].stopped(&env) => why,
                () = renewing => unreachable!("it renews for ever"),
            };
            let removed = format!("coordinator `{old}` has been removed");
            assert!(why.contains(&removed) && why.lines().count() == 1, "{why}");
            cluster.kill(old).await;
        }
        let after = cluster.directory().await;
        assert_eq!(after.coordinators.iter().map(|c| c.name.as_str()).collect::<Vec<_>>(), ["c4", "c5", "c6"]);
        assert_eq!(after.coordinators[0].addr, "c4.test:7000");
        assert_eq!((after.sets, after.shards), (before.sets, before.shards), "C1: nothing else has changed");
        // They are a group like any other: one may go.
        let leader = cluster.leader().await;
        cluster.kill(&leader).await;
        cluster.create(2, "b").await.unwrap();
    });
}

#[test]
fn a_coordinator_that_lost_its_data_takes_part_in_nothing_until_it_is_added_anew() {
    with_cluster(3, |env, mut cluster| async move {
        cluster.join("n1", 1).await.unwrap();
        let leader = cluster.leader().await;
        let name = cluster.nodes.keys().find(|name| **name != leader).unwrap().clone();
        let old_id = cluster.nodes[&name].group().id();
        cluster.kill(&name).await;
        cluster.wipe(&name);
        cluster.boot(&name).await;
        let new_id = cluster.nodes[&name].group().id();
        assert_ne!(new_id, old_id, "lost data, lost number");
        // Whatever the group asks of the one that it knew is not answered by the one that is there.
        let pre_vote = RaftRequest::PreVote(VoteRequest::new(Vote::new(1 << 40, old_id), None).into());
        for (to, request) in [(old_id, RaftRequest::Ping), (1, RaftRequest::Ping), (0, pre_vote)] {
            let letter = encode(&Letter { to, request }).unwrap();
            let reply = cluster.nodes[&name].group().handle(&letter).await;
            let Ok(RaftReply::NotMe { id }) = decode(&reply) else { panic!("C1: it votes twice") };
            assert_eq!(id, new_id);
        }
        let why = cluster.nodes[&name].stopped(&env).await;
        assert!(why.contains(&format!("ringfleet coordinators remove {name}")) && why.lines().count() == 1, "{why}");
        let message = refused(cluster.operate(1, add(&name)).await);
        assert!(message.contains("remove it first"), "{message}");
        let removed = cluster.operate(2, remove(&name)).await.unwrap();
        assert!(matches!(removed, AdminAnswer::CoordinatorsChanged { changed: true, .. }), "{removed:?}");
        cluster.kill(&name).await;
        cluster.boot(&name).await;
        cluster.operate(3, add(&name)).await.unwrap();
        let AdminAnswer::Coordinators(coordinators) = cluster.operate(0, AdminVerb::Coordinators).await.unwrap() else {
            panic!()
        };
        assert_eq!(voters(&coordinators), ["c1", "c2", "c3"]);
        assert_eq!(coordinators.iter().find(|info| info.name == name).unwrap().id, new_id);
        // It counts again: with it and without another the group decides.
        let other = cluster.nodes.keys().find(|other| **other != name).unwrap().clone();
        cluster.kill(&other).await;
        cluster.create(4, "a").await.unwrap();
    });
}

#[test]
fn a_coordinator_that_was_away_counts_again_under_a_leader_that_it_does_not_know() {
    with_cluster(3, |_, mut cluster| async move {
        cluster.join("n1", 1).await.unwrap();
        cluster.kill("c3").await;
        make_leader_of_new(&mut cluster, "c4").await;
        cluster.operate(2, remove("c1")).await.unwrap();
        cluster.kill("c1").await;
        cluster.boot("c3").await;
        cluster.kill("c2").await;
        // C1, C10: two of three are there.
        cluster.create(3, "a").await.unwrap();
    });
}

#[test]
fn a_coordinator_that_was_removed_learns_it_of_a_leader_that_it_does_not_know() {
    with_cluster(3, |env, mut cluster| async move {
        cluster.leader().await;
        cluster.kill("c3").await;
        make_leader_of_new(&mut cluster, "c4").await;
        cluster.operate(2, remove("c3")).await.unwrap();
        cluster.boot("c3").await;
        let why = cluster.nodes["c3"].stopped(&env).await;
        assert!(why.contains("coordinator `c3` has been removed"), "{why}");
    });
}

#[test]
fn a_coordinator_that_lost_its_data_is_taken_back_by_a_leader_that_it_does_not_know() {
    with_cluster(3, |env, mut cluster| async move {
        make_leader_of_new(&mut cluster, "c4").await;
        cluster.kill("c2").await;
        cluster.wipe("c2");
        cluster.operate(2, remove("c2")).await.unwrap();
        cluster.boot("c2").await;
        let give_up = env.now() + PATIENCE;
        let says = |cluster: &Cluster| cluster.nodes["c2"].group().waiting().unwrap_or_default();
        while !says(&cluster).contains("ringfleet coordinators add c2 c2.test:7000") {
            assert!(env.now() < give_up, "it says: {:?}", says(&cluster));
            env.sleep(Duration::from_millis(10)).await;
        }
        let added = cluster.operate(3, add("c2")).await.unwrap();
        let AdminAnswer::CoordinatorsChanged { coordinators, .. } = added else { panic!("{added:?}") };
        assert_eq!(voters(&coordinators), ["c1", "c2", "c3", "c4"]);
        assert!(coordinators.iter().find(|info| info.name == "c2").unwrap().matched_index > 0, "{coordinators:?}");
    });
}

#[test]
fn a_new_coordinator_that_hears_nothing_of_the_leader_does_not_vote() {
    with_cluster(3, |_, mut cluster| async move {
        let leader = cluster.leader().await;
        cluster.boot_new("c4").await;
        cluster.net.deaf.lock().unwrap().insert("c4".into());
        for operation in [1, 2] {
            let request = AdminRequest {
                move_to: None,
                force: false,
                key_types: false,
                key_columns: false,
                tables: None,
                packages: None,
                topics: None,
                security: None,
                connectors: None,
                tenant: None,
                by_name: false,
                operation,
                deadline_ms: 1000,
                verb: add("c4"),
            };
            let added = cluster.ask(&leader, (Role::Operator, "op"), request).await;
            assert!(
                matches!(&added, Err(Failure::Unavailable { message }) if message.contains("`c4` has not caught up")),
                "{added:?}"
            );
            assert_eq!(voters(&cluster.nodes[&leader].group().coordinators()), ["c1", "c2", "c3"]);
        }
        cluster.net.deaf.lock().unwrap().clear();
        let added = cluster.operate(3, add("c4")).await.unwrap();
        let AdminAnswer::CoordinatorsChanged { coordinators, .. } = added else { panic!("{added:?}") };
        assert_eq!(voters(&coordinators), ["c1", "c2", "c3", "c4"]);
    });
}

#[test]
fn changes_that_would_lose_the_quorum_or_make_no_sense_are_refused() {
    with_cluster(3, |_, mut cluster| async move {
        let leader = cluster.leader().await;
        for (operation, name) in [(10, "c1"), (11, "c2"), (12, "c3")] {
            let again = cluster.operate(operation, add(name)).await.unwrap();
            assert!(matches!(again, AdminAnswer::CoordinatorsChanged { changed: false, .. }), "{name}: {again:?}");
        }
        let elsewhere = AdminVerb::AddCoordinator { name: leader, addr: "elsewhere.test:1".into() };
        assert!(refused(cluster.operate(13, elsewhere).await).contains("leads the cluster at"));
        assert!(refused(cluster.operate(1, add("c4")).await).contains("does not answer at c4.test:7000"));
        let unknown = cluster.operate(2, remove("c9")).await.unwrap();
        assert!(matches!(unknown, AdminAnswer::CoordinatorsChanged { changed: false, .. }));
        let bad = AdminVerb::AddCoordinator { name: "c4".into(), addr: "nowhere".into() };
        assert_eq!(code(cluster.operate(3, bad).await), RefusalCode::BadName);
        cluster.kill("c3").await;
        let message = refused(cluster.operate(4, remove("c2")).await);
        assert!(message.contains("would leave 2 coordinators of which 1 answer, and 2 are needed"), "{message}");
        cluster.operate(5, remove("c3")).await.unwrap();
        // A used folder is of its first group.
        cluster.boot("c3").await;
        assert!(refused(cluster.operate(6, add("c3")).await).contains("is not empty"));
        // An even group works, and the last one stays.
        let removed = cluster.operate(7, remove("c2")).await.unwrap();
        let AdminAnswer::CoordinatorsChanged { coordinators, .. } = removed else { panic!("{removed:?}") };
        assert_eq!(voters(&coordinators), ["c1"]);
        assert!(refused(cluster.operate(8, remove("c1")).await).contains("last coordinator"));
    });
}

#[test]
fn a_group_is_founded_only_when_all_of_its_first_members_are_there() {
    with_cluster(0, |env, mut cluster| async move {
        cluster.boot_all_but(3, "c2").await;
        let give_up = env.now() + PATIENCE;
        let waits = |cluster: &Cluster, name: &str| cluster.nodes[name].group().waiting().unwrap_or_default();
        while !waits(&cluster, "c1").contains("waiting for c2") {
            assert!(env.now() < give_up, "it says: {:?}", waits(&cluster, "c1"));
            env.sleep(Duration::from_millis(10)).await;
        }
        assert!(cluster.nodes.values().all(|node| !node.group().introduction().initialized));
        cluster.boot("c2").await;
        cluster.leader().await;
        assert_eq!(cluster.directory().await.coordinators.len(), 3);
    });
}

/// Found by `sim --seed 2026122598 --scenario coordinators` at d847c48: the repeated `add` was refused for ever, as the folder was not empty.
#[test]
fn an_add_that_a_deposed_leader_began_can_be_repeated_but_data_of_another_group_is_refused() {
    with_cluster(3, |_, mut cluster| async move {
        let leader = cluster.nodes[&cluster.leader().await].group().clone();
        for (name, id_offset) in [("c4", 1), ("c5", 0)] {
            cluster.boot_new(name).await;
            let learner = cluster.nodes[name].group();
            let mut peers: BTreeMap<_, _> =
                leader.members().into_iter().map(|member| (member.id + id_offset, member.peer)).collect();
            let voters = vec![peers.keys().copied().collect()];
            let entry = |index, peers| Entry {
                log_id: LogId::new(Vote::new(0, 0).leader_id.to_committed(), index),
                payload: EntryPayload::Membership(Membership::new(voters.clone(), peers).unwrap()),
            };
            let founded = entry(0, peers.clone());
            peers.insert(learner.id(), cluster.peers.last().unwrap().clone());
            // Only the learner has the record that adds it.
            let entries = vec![founded, entry(1, peers)];
            let vote = Vote::new_committed(leader.status().term, leader.id());
            let request =
                RaftRequest::Append(AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit: None });
            learner.handle(&encode(&Letter { to: learner.id(), request }).unwrap()).await;
            cluster.wait_until("it has data", || learner.introduction().members_index == 1).await;
        }
        assert!(refused(cluster.operate(1, add("c4")).await).contains("is not empty"));
        let Ok(AdminAnswer::CoordinatorsChanged { coordinators, .. }) = cluster.operate(2, add("c5")).await else {
            panic!("c5 is refused")
        };
        assert_eq!(voters(&coordinators), ["c1", "c2", "c3", "c5"]);
    });
}
