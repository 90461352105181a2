//! Founding a group, joining it, having been removed.

use ringfleet_coordinator::Peer;
use ringfleet_coordinator::raft::Introduction;
use ringfleet_coordinator::standing::{Stand, stand};

fn who(id: u64, name: &str) -> Introduction {
    Introduction {
        id,
        name: name.into(),
        addr: format!("{name}.test:1"),
        started_with: vec!["c1".into(), "c2".into()],
        ..Introduction::default()
    }
}

fn member(id: u64, name: &str, members: &[(u64, &str)]) -> Introduction {
    let members = members.iter().map(|(id, name)| (*id, (*name).to_owned())).collect();
    Introduction { initialized: true, members_index: 7, members, ..who(id, name) }
}

fn leader(id: u64, name: &str, members: &[(u64, &str)]) -> Introduction {
    Introduction { leads: true, ..member(id, name, members) }
}

fn said(answer: Introduction) -> (Peer, Option<Introduction>) {
    (Peer { name: answer.name.clone(), addr: answer.addr.clone() }, Some(answer))
}

fn silent(name: &str) -> (Peer, Option<Introduction>) {
    (Peer { name: name.into(), addr: String::new() }, None)
}

fn waits(stand: &Stand, text: &str) -> bool {
    matches!(stand, Stand::Wait(why) if why.contains(text))
}

fn stops(stand: &Stand, text: &str) -> bool {
    matches!(stand, Stand::Stop(why) if why.contains(text) && why.lines().count() == 1)
}

#[test]
fn a_group_is_founded_by_the_first_name_when_all_have_answered_and_none_has_data() {
    let found = stand(&who(1, "c1"), &[said(who(2, "c2"))]);
    let Stand::Found(members) = found else { panic!("{found:?}") };
    assert_eq!(members.iter().map(|(id, peer)| (*id, peer.name.as_str())).collect::<Vec<_>>(), [(1, "c1"), (2, "c2")]);
    assert!(waits(&stand(&who(2, "c2"), &[said(who(1, "c1"))]), "`c1` is bootstrapping"));
    assert!(waits(&stand(&who(1, "c1"), &[silent("c2")]), "waiting for c2"));
    let stranger = Introduction { started_with: vec!["c2".into()], ..who(2, "c2") };
    assert!(waits(&stand(&who(1, "c1"), &[said(stranger)]), "give all the same list"));
    let others = |members: &[(u64, &str)]| [said(member(2, "c2", members))];
    assert!(waits(&stand(&who(1, "c1"), &others(&[(1, "c1"), (2, "c2")])), "waiting for a leader"));
    assert!(waits(&stand(&who(1, "c1"), &others(&[(9, "c1"), (2, "c2")])), "ringfleet coordinators remove c1"));
    assert!(waits(&stand(&who(1, "c1"), &others(&[(2, "c2")])), "ringfleet coordinators add c1 c1.test:1"));
    assert!(matches!(stand(&who(1, "c1"), &[]), Stand::Found(members) if members.len() == 1));
}

#[test]
fn who_has_lost_its_data_or_was_removed_is_told_what_to_do() {
    let group = |members: &[(u64, &str)]| [said(leader(2, "c2", members))];
    assert!(stops(&stand(&who(1, "c1"), &group(&[(9, "c1"), (2, "c2")])), "ringfleet coordinators remove c1"));
    assert!(waits(&stand(&who(1, "c1"), &group(&[(2, "c2")])), "ringfleet coordinators add c1 c1.test:1"));
    assert_eq!(stand(&who(1, "c1"), &group(&[(1, "c1"), (2, "c2")])), Stand::Go);
    let old = Introduction { members_index: 3, ..member(1, "c1", &[(1, "c1"), (2, "c2")]) };
    assert!(stops(&stand(&old, &group(&[(2, "c2")])), "has been removed"));
    let young = Introduction { members_index: 8, ..old.clone() };
    assert_eq!(stand(&young, &[said(member(2, "c2", &[(2, "c2")]))]), Stand::Go, "only a leader convicts");
    assert_eq!(stand(&young, &group(&[(2, "c2")])), Stand::Go, "and only with a younger list");
    let anew = Introduction { members_index: 8, ..member(5, "c1", &[(5, "c1"), (2, "c2")]) };
    assert_eq!(
        stand(&anew, &group(&[(1, "c1"), (2, "c2")])),
        Stand::Go,
        "added anew, before a leader that was cut off knew"
    );
}
