//! The dictionaries of a node.

use ringfleet_abi::hash::fnv1a64;
use ringfleet_proto::limits::KEY_TEXT_LEASE_MS;
use ringfleet_proto::wire::key_texts::{Lookup, Refusal, Request, Response};
use ringfleet_proto::wire::streams::StateRow;

use super::*;
use crate::scans::ShardRows;

/// Two texts with one hash.
const TWINS: [&str; 2] = ["8yn0iYCKYHlIj4-BwPqk", "GReLUrM4wMqfg9yzV3KQ"];

fn list(all: &[&str]) -> Vec<u8> {
    let mut list = Vec::new();
    all.iter().for_each(|text| ringfleet_proto::dictionary::push_text(&mut list, text.as_bytes()));
    list
}

const SET: SetId = SetId(1);

fn key(text: &str) -> u64 {
    fnv1a64(text.as_bytes())
}

#[derive(Debug)]
struct Active(Vec<u64>);

impl ShardRows for Active {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn row(&self, at: usize) -> StateRow<'_> {
        StateRow { key: self.0[at], timestamp: Hlc(1), failure: None, state: &[] }
    }
}

impl Rig {
    fn response(&mut self, ms: u64) -> Option<Vec<u8>> {
        self.settle(at_ms(ms));
        self.actions.drain(..).find_map(|action| match action {
            Action::Send { link: LINK, lane: Lane::Answers, frame } => Some(frame),
            _ => None,
        })
    }

    /// `None` if the frame is held.
    fn name_at(&mut self, placement_index: u64, is_renewal: bool, texts: &[&str]) -> Option<Vec<(u16, Refusal)>> {
        let frame = Request::Name { id: 1, set: SET, placement_index, is_renewal, list: &list(texts) }.encode();
        self.proto.handle_frame(at_ms(1), LINK, Lane::Data, &frame).expect("taken");
        match Response::decode(PROTOCOL_MAX, &self.response(1)?) {
            Ok(Some(Response::Named { id: 1, refused })) => Some(refused),
            other => panic!("{other:?}"),
        }
    }

    fn name(&mut self, texts: &[&str]) -> Vec<(u16, Refusal)> {
        self.name_at(1, false, texts).expect("answered")
    }

    fn has(&mut self, ms: u64, text: &str, expected: Lookup<'_>) -> bool {
        let frame = Request::Lookup { id: 2, set: SET, keys: &key(text).to_le_bytes() }.encode();
        self.proto.handle_frame(at_ms(ms), LINK, Lane::Answers, &frame).expect("taken");
        let frame = self.response(ms).expect("answered");
        Response::decode(PROTOCOL_MAX, &frame) == Ok(Some(Response::Texts { id: 2, found: vec![expected] }))
    }

    /// Lets a second pass, and answers its snapshots. Returns how many there were.
    fn sweep(&mut self, ms: u64, active: &[&str]) -> usize {
        self.proto.handle_lease(at_ms(ms), (ms + 10_000) * NS_PER_MS, WALL_MS + ms + 10_000);
        let mut snapshots = 0;
        for ms in (ms..ms + 1000).step_by(20) {
            self.settle(at_ms(ms));
            for action in std::mem::take(&mut self.actions) {
                if let Action::Device { control: Control::Snapshot { shard, .. }, .. } = action {
                    assert!(self.proto.is_exporting(shard));
                    self.proto
                        .handle_snapshot(shard, Some(Box::new(Active(active.iter().map(|it| key(it)).collect()))));
                    snapshots += 1;
                }
            }
        }
        snapshots
    }
}

#[test]
fn a_named_text_can_be_looked_up_and_a_colliding_text_is_refused() {
    let mut rig = Rig::new();
    assert_eq!(rig.name(&["a", TWINS[0], "a", TWINS[1]]), [(3, Refusal::Collision)]);
    assert!(rig.has(1, TWINS[1], Lookup::Text(TWINS[0])) && rig.has(1, "b", Lookup::Unnamed));
    let stats = rig.proto.key_text_stats();
    assert_eq!((stats.texts[&SET.0], stats.collisions), (2, 1));
}

#[test]
fn at_the_budget_only_known_texts_and_renewals_pass() {
    let mut rig = Rig::new();
    rig.proto.set_key_text_memory(60);
    assert_eq!(rig.name(&["a", "b", "c", "a"]), [(2, Refusal::Full)]);
    assert_eq!(rig.name_at(1, true, &["c", "d", "e"]), Some(vec![(2, Refusal::Full)]));
}

#[test]
fn a_naming_waits_for_its_view_and_texts_are_dropped_with_the_state_of_their_shard() {
    let (mut rig, mut next) = (Rig::new(), view());
    let change = |next: &mut NodeView, change: fn(&mut ShardView)| {
        next.index += 1;
        next.shards.iter_mut().for_each(change);
    };
    rig.name(&["old"]);
    change(&mut next, |shard| (shard.epoch, shard.moves) = (shard.epoch + 1, 1));
    rig.proto.handle_view(at_ms(1), &next);
    assert!(rig.has(1, "old", Lookup::Text("old")), "a move keeps the state");

    change(&mut next, |shard| (shard.epoch, shard.moves) = (shard.epoch + 1, 0));
    assert_eq!(rig.name_at(next.index, true, &["new"]), None);
    rig.proto.handle_view(at_ms(1), &next);
    assert!(rig.response(1).is_some());
    assert!(rig.has(1, "old", Lookup::Unnamed) && rig.has(1, "new", Lookup::Text("new")));

    change(&mut next, |shard| (shard.node, shard.incarnation, shard.epoch, shard.moves) = (2, 2, shard.epoch + 1, 1));
    rig.proto.handle_view(at_ms(1), &next);
    assert!(rig.has(1, "new", Lookup::Retry));
    assert_eq!((rig.name(&["new"]), rig.proto.key_text_stats().bytes), (vec![(0, Refusal::Retry)], 0));
}

#[test]
fn a_text_outlives_its_actor_by_a_lease_and_a_quiet_shard_is_rarely_copied() {
    let (mut rig, step) = (Rig::new(), KEY_TEXT_LEASE_MS + 2000);
    rig.name(&["stays", "never active"]);
    let both = rig.proto.key_text_stats().bytes;
    assert_eq!(rig.sweep(KEY_TEXT_LEASE_MS - 2000, &["stays"]), 0);
    assert!(rig.sweep(step, &["stays"]) > 0 && rig.proto.key_text_stats().bytes == both);
    assert_eq!(rig.sweep(2 * step, &["stays"]), 1);
    assert!(rig.has(3 * step - 25_000, "never active", Lookup::Unnamed));
    assert_eq!(rig.sweep(3 * step, &["stays"]), 0);
    assert_eq!([20 * step, 21 * step].map(|ms| rig.sweep(ms, &[])), [1, 1]);
    assert_eq!(rig.proto.key_text_stats().bytes, 0);
}

#[test]
fn only_clients_name_keys_and_only_on_the_data_lane() {
    let frame = Request::Name { id: 1, set: SET, placement_index: 1, is_renewal: false, list: &list(&["a"]) }.encode();
    for (link, lane) in [(PEER, Lane::Data), (LINK, Lane::Answers)] {
        assert_eq!(Rig::new().proto.handle_frame(at_ms(1), link, lane, &frame), Err(ProtocolError::WrongLane));
    }
}
