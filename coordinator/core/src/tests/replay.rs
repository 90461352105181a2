//! A log means the same in every release (C1): long random histories lead to the recorded snapshots and replies.
//! They include what the leader proposes. Those that reach rules 4 or 5 have digests of their own.
//!
//! The seeds are fixed, because the digests were recorded for them. Rules 1 to 5 are released: `docs/internals/formats.md` says which
//! changes may give other digests, and [`released`] holds the logs that none may give another meaning.

mod history;
mod kinds;
mod released;

use crate::query::Liveness;
use crate::{ClusterState, Command, LeaseTable, Outcome, Rules};
use history::History;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_abi::{SessionId, SetId};
use ringfleet_control::audit::AuditLog;
use ringfleet_control::durability::GroupEvent;
use ringfleet_control::encoding::to_cbor;
use ringfleet_control::tenants::Scope;
use serde::Serialize;
use std::collections::BTreeSet;

/// A line for each history: its seed, and the digests of its snapshots and of its replies.
const RECORDED: &str = include_str!("replay/digests.txt");
const RECORDED_RULES_4: &str = include_str!("replay/digests-4.txt");
const RECORDED_RULES_5: &str = include_str!("replay/digests-5.txt");
const RECORDS: u64 = 1500;
/// Histories of the fast tier.
const FAST: usize = 3;
const RECORDS_PER_SNAPSHOT: u64 = 25;
/// How many kinds of command the releases 3a53b0fc and 0e6b4bd0 can decode.
const RELEASED_KINDS: [(Rules, usize); 2] = [(Rules::V4, 77), (Rules::V5, 82)];

#[derive(Default)]
struct Digest(u64);

impl Digest {
    fn add_bytes(&mut self, bytes: &[u8]) {
        self.0 = fnv1a64(&[self.0.to_le_bytes(), fnv1a64(bytes).to_le_bytes()].concat());
    }

    fn add(&mut self, value: impl Serialize) {
        self.add_bytes(&to_cbor(&value).unwrap());
    }
}

/// A coordinator's state, with digests of all that it has stored and answered.
#[derive(Default)]
struct Replica {
    state: ClusterState,
    snapshots: Digest,
    replies: Digest,
    /// The kinds of command that were accepted, and the situations that arose.
    seen: BTreeSet<&'static str>,
    /// The kinds of command that a leader would write into a log under each version in [`RELEASED_KINDS`].
    released_kinds: BTreeSet<(Rules, &'static str)>,
    /// A record that is lost on its way to the state.
    skipped: Option<u64>,
    index: u64,
}

impl Replica {
    fn apply(&mut self, command: &Command) -> Outcome {
        self.index += 1;
        if self.skipped == Some(self.index) {
            return Outcome::Done;
        }
        let view_index = self.state.view_index();
        let outcome = self.state.apply(self.index, command);
        self.state.check().unwrap();
        self.replies.add((&outcome, self.state.view_change(view_index, 0)));
        if !matches!(outcome, Outcome::Refused(_)) {
            self.seen.insert(kinds::of_command(&command.body));
        }
        for (rules, _) in RELEASED_KINDS.into_iter().filter(|(rules, _)| command.body.exists_under(*rules)) {
            self.released_kinds.insert((rules, kinds::of_command(&command.body)));
        }
        if self.index.is_multiple_of(RECORDS_PER_SNAPSHOT) {
            let snapshot = self.state.to_snapshot().unwrap();
            self.snapshots.add_bytes(&snapshot);
            if self.index.is_multiple_of(4 * RECORDS_PER_SNAPSHOT) {
                let restarted = ClusterState::from_snapshot(&snapshot).unwrap();
                assert!(restarted == self.state, "a snapshot lacks state: {}", difference(&self.state, &restarted));
                self.state = restarted;
            }
            self.query();
            self.seen.extend(kinds::of_state(&self.state));
        }
        outcome
    }

    /// Asks all that the services ask.
    fn query(&mut self) {
        let (state, digest) = (&self.state, &mut self.replies);
        let leases = LeaseTable::elected(3000, 0, state.alive().map(|member| member.incarnation));
        let live = Liveness { leases: &leases, now_ns: 0 };
        digest.add((state.node_view(), state.status(&live), state.node_infos(&live), state.set_infos(&live)));
        digest.add((state.type_infos(), state.migration_infos(None), state.rebalance_plan(None), state.shards_lost()));
        digest.add((state.group_infos(), format!("{:?}", state.shutdown()), state.gathering()));
        digest.add((state.table_infos(None), state.table_infos_for("shop", None), state.table_view()));
        digest.add((state.topic_infos(), state.topic_views(0), state.topic_log("alerts")));
        digest.add((state.tenant_infos(), state.border_views(0), state.credential_view(), state.revocations()));
        digest.add((state.expiring_sets(), state.provenance_sets(), state.key_types()));
        digest.add((state.session(SessionId(state.last_session())), state.sessions().len()));
        for log in AuditLog::ALL {
            digest.add(state.audit_page(log, state.audit_range(log).1.seq.saturating_sub(2)));
        }
        for scope in ["default", "shop"].map(Scope::of) {
            let from_index = state.view_index().saturating_sub(RECORDS_PER_SNAPSHOT);
            digest.add((state.directory_in(&scope), state.directory_change_in(&scope, from_index, 0)));
        }
        for set in state.sets() {
            let counts = format!("{:?}", state.shard_counts(Some(SetId(set.set)), &live));
            digest.add((state.set_detail(set.name(), &live), counts));
        }
        for member in state.alive() {
            digest.add((state.node_detail(&member.name, &live), state.drain_status(&member.name, None)));
            for group in state.group_views() {
                digest.add(state.group_progress(member.incarnation, &group.name, &GroupEvent::Poll));
            }
        }
    }

    fn line(&self, seed: u64) -> String {
        format!("{seed} {:016x} {:016x}", self.snapshots.0, self.replies.0)
    }
}

/// The lines of `before` around the first that differs.
fn difference(before: &ClusterState, after: &ClusterState) -> String {
    let (before, after) = (format!("{before:#?}"), format!("{after:#?}"));
    let same = before.lines().zip(after.lines()).take_while(|(one, other)| one == other).count();
    Vec::from_iter(before.lines().skip(same.saturating_sub(6)).take(20)).join("\n")
}

fn replay(seed: u64, records: u64, skipped: Option<u64>) -> Replica {
    let mut history = History::new(seed, Replica { skipped, ..Replica::default() });
    while history.replica.index < records {
        history.step();
    }
    history.replica
}

/// Replays the histories of these lines.
fn assert_as_recorded(recorded: &[&str]) -> Vec<Replica> {
    let (mut lines, mut replicas) = (Vec::new(), Vec::new());
    for line in recorded {
        let seed = line.split(' ').next().unwrap().parse().unwrap();
        let replica = replay(seed, RECORDS, None);
        lines.push(replica.line(seed));
        replicas.push(replica);
    }
    assert!(
        lines == recorded,
        "C1: the digests differ from the recorded ones. Rules 1 to 5 are released, so a record that has another effect needs new rules \
         (docs/internals/formats.md). They are now:\n{}",
        lines.join("\n")
    );
    replicas
}

#[test]
fn histories_of_every_command_lead_to_the_recorded_snapshots_and_replies() {
    let mut replicas = assert_as_recorded(&Vec::from_iter(RECORDED.lines().take(FAST)));
    replicas.extend(assert_as_recorded(&Vec::from_iter(RECORDED_RULES_4.lines().take(FAST))));
    replicas.extend(assert_as_recorded(&Vec::from_iter(RECORDED_RULES_5.lines().take(FAST))));
    let seen = BTreeSet::from_iter(replicas.iter().flat_map(|replica| &replica.seen));
    let missing = Vec::from_iter(kinds::all().filter(|kind| !seen.contains(kind)));
    assert!(missing.is_empty(), "no history has {missing:?}");
    let released = BTreeSet::from_iter(replicas.iter().flat_map(|replica| &replica.released_kinds));
    let counts = RELEASED_KINDS.map(|(rules, _)| (rules, released.iter().filter(|it| it.0 == rules).count()));
    assert_eq!(counts, RELEASED_KINDS, "C1: a new command needs new rules, in `CommandBody::exists_under`");
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_more_histories_lead_to_the_recorded_snapshots_and_replies() {
    let recorded = Vec::from_iter(RECORDED.lines().skip(FAST));
    assert!(!assert_as_recorded(&recorded).is_empty());
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_more_histories_under_rules_4_and_5_lead_to_the_recorded_snapshots_and_replies() {
    let recorded = Vec::from_iter(RECORDED_RULES_4.lines().skip(FAST).chain(RECORDED_RULES_5.lines().skip(FAST)));
    assert!(!assert_as_recorded(&recorded).is_empty());
}

#[test]
#[ignore = "full tier: seeds"]
fn full_seeds_a_set_that_is_being_recreated_keeps_its_name_until_it_is_back() {
    let mut recreated = 0;
    for seed in (history::RULES_5_SEED_MIN..).take(12) {
        let mut history = History::new(seed, Replica::default());
        while history.replica.index < RECORDS {
            let replaced = history.replica.state.sets().filter(|set| set.is_replaced());
            let replaced = Vec::from_iter(replaced.map(|set| (set.name().to_owned(), set.set)));
            history.step();
            for (name, id) in replaced {
                let set = history.replica.state.sets().find(|set| set.name() == name);
                recreated += usize::from(set.unwrap_or_else(|| panic!("seed {seed}: {name} is gone")).set != id);
            }
        }
    }
    assert!(recreated > 0);
}

#[test]
fn one_lost_record_changes_both_digests() {
    let [whole, again, damaged] = [None, None, Some(3)].map(|skipped| replay(1, 100, skipped));
    assert_eq!(whole.line(1), again.line(1));
    assert!(whole.snapshots.0 != damaged.snapshots.0 && whole.replies.0 != damaged.replies.0);
}
