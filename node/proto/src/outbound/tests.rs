use ringfleet_abi::{NodeId, SessionId, SetId, ShardIndex};

use super::*;
use crate::control::view::{DeviceView, MemberView, SetState, SetView, ShardState, ShardView};
use crate::control::{Durability, FailureView, Keys, NodeView};
use crate::limits::UNDELIVERABLE_AFTER_MS;
use crate::limits::{EGRESS_RESERVE, GIVEN_UP_CHANNEL_MAX};
use crate::now::NS_PER_MS;
use crate::wire::{Answer, Frame, RunHeader, decode};

pub(super) const A: Incarnation = Incarnation(1);
const B: Incarnation = Incarnation(2);

pub(super) fn shard(index: u16) -> ShardId {
    ShardId::new(SetId(1), ShardIndex(index))
}

/// A view in which every shard of set 1 is at `owner` with `epoch`.
pub(super) fn view(index: u64, owner: Incarnation, epoch: u64, members: &[Incarnation]) -> NodeView {
    let member = |incarnation: &Incarnation| MemberView {
        node: incarnation.0 as u32,
        name: "n".into(),
        incarnation: incarnation.0,
        data_addr: String::new(),
        http_addr: String::new(),
        devices: vec![DeviceView::joined(1, 1)],
    };
    let set = SetView {
        set: 1,
        name: "s".into(),
        tag: 1,
        actor_type: "t".into(),
        code_hash: 0,
        layout_hash: 0,
        keys: Keys::Hashed,
        shards: 2,
        failures: FailureView::default(),
        durability: Durability::Volatile,
        tenant: "default".into(),
        source_layouts: Vec::new(),
        state: SetState::Active,
    };
    let shards = (0..2)
        .map(|at| ShardView {
            set: 1,
            index: at,
            state: ShardState::Resident,
            device: 0,
            worker: 0,
            node: owner.0 as u32,
            incarnation: owner.0,
            epoch,
            since_index: index,
            moves: 0,
        })
        .collect();
    NodeView {
        index,
        coordinators: vec![],
        members: members.iter().map(member).collect(),
        sets: vec![set],
        shards,
        migrations: Vec::new(),
        groups: Vec::new(),
    }
}

pub(super) fn at_ms(ms: u64) -> Now {
    Now::new(ms * NS_PER_MS, ms)
}

fn message(key: u64) -> Envelope {
    Envelope { to_key: key, kind: 1, ..Envelope::default() }
}

fn client(config: OutboundConfig) -> Outbound {
    let mut outbound = Outbound::new(Source::Client(SessionId(1)), config);
    outbound.handle_view(at_ms(0), &view(10, A, 1, &[A, B]));
    outbound.peer_up(at_ms(0), A, crate::wire::PROTOCOL_MAX);
    outbound
}

fn send(outbound: &mut Outbound, count: u64) {
    for key in 0..count {
        outbound.enqueue(shard(0), &message(key)).expect("room");
    }
}

/// All runs that may be sent now: peer, header, keys.
fn sent(outbound: &mut Outbound) -> Vec<(Incarnation, RunHeader, Vec<u64>)> {
    let mut all = Vec::new();
    let mut frame = Vec::new();
    while let Some(peer) = outbound.poll_frame(0, &mut frame) {
        let Ok(Frame::Deliver(deliver)) = decode(&frame) else { panic!("a deliver frame") };
        for run in deliver.runs() {
            all.push((peer, run.header, run.envelopes(0).map(|envelope| envelope.to_key).collect()));
        }
        frame.clear();
    }
    all
}

fn events(outbound: &mut Outbound) -> Vec<OutboundEvent> {
    std::iter::from_fn(|| outbound.poll_event()).collect()
}

fn ack(accepted_through: u64, handled_through: u64) -> Answer {
    Answer::Ack { shard: shard(0), generation: 1, accepted_through, handled_through }
}

fn busy(attempt: u32, at: u64) -> Answer {
    Answer::Busy { shard: shard(0), generation: 1, attempt, at, certain: true }
}

#[test]
fn a_journaled_channel_is_resent_after_a_failover_unless_its_filter_may_have_expired() {
    let journaled = |index, owner, epoch, members: &[Incarnation]| {
        let mut view = view(index, owner, epoch, members);
        view.sets[0].durability = Durability::Journal;
        view
    };
    for (waited_ms, is_resent) in [(60_000, true), (crate::limits::SESSION_IDLE_MS, false)] {
        let mut outbound = client(OutboundConfig::default());
        outbound.handle_view(at_ms(0), &journaled(11, A, 1, &[A, B]));
        send(&mut outbound, 3);
        assert_eq!(sent(&mut outbound).len(), 1);
        outbound.handle_view(at_ms(waited_ms), &journaled(12, B, 2, &[B]));
        outbound.peer_up(at_ms(waited_ms), B, crate::wire::PROTOCOL_MAX);
        let is_lost = matches!(events(&mut outbound)[..], [OutboundEvent::Lost { .. }]);
        assert_eq!((sent(&mut outbound).len() == 1, is_lost), (is_resent, !is_resent), "after {waited_ms} ms");
    }
}

#[test]
fn messages_of_many_shards_share_a_frame() {
    let mut outbound = client(OutboundConfig::default());
    for key in 0..100 {
        outbound.enqueue(shard((key % 2) as u16), &message(key)).expect("room");
    }
    let mut frame = Vec::new();
    assert_eq!(outbound.poll_frame(0, &mut frame), Some(A));
    let Ok(Frame::Deliver(deliver)) = decode(&frame) else { panic!("a deliver frame") };
    assert_eq!(deliver.runs().map(|run| run.header.count).collect::<Vec<_>>(), [50, 50]);
}

#[test]
fn a_new_link_gets_everything_unhandled_again_with_its_sequences() {
    let mut outbound = client(OutboundConfig::default());
    send(&mut outbound, 10);
    assert_eq!(sent(&mut outbound)[0].1.first_seq, 1);
    outbound.handle_answer(at_ms(1), A, &ack(6, 4));
    assert_eq!(events(&mut outbound), [OutboundEvent::Handled { shard: shard(0), count: 4 }]);
    outbound.peer_down(A);
    assert!(sent(&mut outbound).is_empty());
    outbound.peer_up(at_ms(2), A, crate::wire::PROTOCOL_MAX);
    let again = sent(&mut outbound);
    assert_eq!((again[0].1.first_seq, again[0].1.attempt, again[0].2.clone()), (5, 2, vec![4, 5, 6, 7, 8, 9]));
}

#[test]
fn busy_pauses_the_channel_and_repeats_from_there_with_growing_pauses() {
    let mut outbound = client(OutboundConfig::default());
    send(&mut outbound, 10);
    sent(&mut outbound);
    outbound.handle_answer(at_ms(1), A, &busy(1, 4));
    outbound.handle_answer(at_ms(1), A, &busy(1, 4));
    assert_eq!(events(&mut outbound), [OutboundEvent::Busy { shard: shard(0), index: 3 }], "a late one says nothing");
    send(&mut outbound, 1);
    assert!(sent(&mut outbound).is_empty(), "nothing of the channel is sent in between");
    assert_eq!(outbound.poll_timeout(), Some(6 * NS_PER_MS));
    outbound.handle_timeout(at_ms(6));
    let again = sent(&mut outbound);
    assert_eq!((again[0].1.first_seq, again[0].1.attempt), (4, 2));
    outbound.handle_answer(at_ms(7), A, &busy(2, 4));
    assert_eq!(outbound.poll_timeout(), Some(17 * NS_PER_MS), "10 ms now");
}

#[test]
fn a_resend_that_is_refused_from_before_a_late_acknowledgement_is_sent_again() {
    let mut outbound = client(OutboundConfig::default());
    send(&mut outbound, 10);
    sent(&mut outbound);
    outbound.peer_up(at_ms(1), A, crate::wire::PROTOCOL_MAX);
    let attempt = sent(&mut outbound)[0].1.attempt;
    // The node answers for the first attempt, and then rolls back and refuses the second.
    outbound.handle_answer(at_ms(2), A, &ack(10, 7));
    let refusal = Answer::Busy { shard: shard(0), generation: 1, attempt, at: 1, certain: false };
    outbound.handle_answer(at_ms(2), A, &refusal);
    assert_eq!(outbound.give_up(shard(0), 2), Err(GiveUpError::MaybeExecuted));
    outbound.handle_timeout(at_ms(100));
    let again: Vec<_> = sent(&mut outbound).into_iter().map(|(_, run, keys)| (run.first_seq, keys)).collect();
    assert_eq!(again, [(8, vec![7, 8, 9])]);
}

#[test]
fn only_what_was_provably_not_executed_is_taken_back() {
    let mut outbound = client(OutboundConfig::default());
    send(&mut outbound, 10);
    sent(&mut outbound);
    send(&mut outbound, 2);
    assert_eq!(outbound.give_up(shard(0), 5), Err(GiveUpError::MaybeExecuted));
    assert_eq!(outbound.give_up(shard(0), 11).map(|envelope| envelope.to_key), Ok(1), "never sent");
    outbound.handle_answer(at_ms(1), A, &busy(1, 4));
    assert_eq!(outbound.give_up(shard(0), 2), Err(GiveUpError::MaybeExecuted));
    assert_eq!(outbound.give_up(shard(0), 3).map(|envelope| envelope.to_key), Ok(3), "refused");
    outbound.handle_timeout(at_ms(100));
    let again = sent(&mut outbound);
    assert_eq!((again[0].1.first_seq, again[0].2.clone()), (4, vec![4, 5, 6, 7, 8, 9, 0]), "later ones move up");
    assert_eq!(outbound.give_up(shard(0), 3), Err(GiveUpError::MaybeExecuted), "sent again");
}

#[test]
fn a_link_that_breaks_after_busy_makes_nothing_provable_that_was_sent_since() {
    let mut outbound = client(OutboundConfig::default());
    send(&mut outbound, 10);
    sent(&mut outbound);
    outbound.handle_answer(at_ms(1), A, &busy(1, 4));
    outbound.handle_timeout(at_ms(100));
    sent(&mut outbound);
    outbound.peer_down(A);
    outbound.peer_up(at_ms(101), A, crate::wire::PROTOCOL_MAX);
    outbound.handle_answer(at_ms(102), A, &busy(2, 4));
    assert_eq!(outbound.give_up(shard(0), 4), Err(GiveUpError::MaybeExecuted), "the refusal was of an earlier attempt");
}

#[test]
fn moved_waits_for_a_younger_view_and_keeps_what_was_not_executed() {
    let mut outbound = client(OutboundConfig::default());
    outbound.peer_up(at_ms(0), B, crate::wire::PROTOCOL_MAX);
    send(&mut outbound, 10);
    sent(&mut outbound);
    outbound.handle_answer(at_ms(1), A, &ack(3, 3));
    let moved = Answer::Moved {
        shard: shard(0),
        generation: 1,
        attempt: 1,
        at: 6,
        certain: true,
        epoch: Epoch(2),
        hint: NodeId(2),
    };
    outbound.handle_answer(at_ms(1), A, &moved);
    assert!(sent(&mut outbound).is_empty());
    events(&mut outbound);
    outbound.handle_view(at_ms(2), &view(11, B, 2, &[A, B]));
    // 4 and 5 may have been executed by A, whose acknowledgement did not come; 6 to 10 were not.
    let lost = events(&mut outbound);
    let [OutboundEvent::Lost { after_seq: 3, reason: LostReason::ShardRestarted, messages, .. }] = &lost[..] else {
        panic!("{lost:?}")
    };
    assert_eq!(messages.iter().map(|envelope| envelope.to_key).collect::<Vec<_>>(), [3, 4]);
    let again = sent(&mut outbound);
    assert_eq!((again[0].0, again[0].1.generation, again[0].1.first_seq, again[0].1.epoch), (B, 2, 1, Epoch(2)));
    assert_eq!(again[0].2, [5, 6, 7, 8, 9]);
}

#[test]
fn a_lost_node_takes_what_was_sent_and_nothing_else() {
    let mut outbound = client(OutboundConfig::default());
    send(&mut outbound, 4);
    sent(&mut outbound);
    outbound.handle_answer(at_ms(1), A, &ack(2, 1));
    outbound.peer_down(A);
    send(&mut outbound, 3);
    events(&mut outbound);
    outbound.handle_view(at_ms(5), &view(12, B, 2, &[B]));
    let lost = events(&mut outbound);
    let [OutboundEvent::Lost { after_seq: 1, reason: LostReason::NodeLost, messages, .. }] = &lost[..] else {
        panic!("{lost:?}")
    };
    assert_eq!(messages.len(), 3);
    outbound.peer_up(at_ms(6), B, crate::wire::PROTOCOL_MAX);
    assert_eq!(sent(&mut outbound)[0].2, [0, 1, 2], "never sent before");
}

#[test]
fn a_receiver_that_forgot_the_channel_ends_its_generation() {
    let mut outbound = client(OutboundConfig::default());
    send(&mut outbound, 3);
    sent(&mut outbound);
    outbound.handle_answer(at_ms(1), A, &ack(3, 3));
    send(&mut outbound, 2);
    sent(&mut outbound);
    events(&mut outbound);
    let lost = Answer::ChannelLost {
        shard: shard(0),
        generation: 1,
        attempt: 1,
        after_seq: 3,
        generation_floor: 7,
        reason: LostReason::SessionExpired,
    };
    outbound.handle_answer(at_ms(2), A, &lost);
    let told = events(&mut outbound);
    assert!(
        matches!(&told[..], [OutboundEvent::Lost { generation: 1, after_seq: 3, messages, .. }] if messages.is_empty()),
        "{told:?}"
    );
    outbound.handle_timeout(at_ms(20));
    let again = sent(&mut outbound);
    assert_eq!((again[0].1.generation, again[0].1.first_seq, again[0].2.clone()), (8, 1, vec![0, 1]));
}

#[test]
fn a_deleted_set_takes_everything_with_it() {
    let mut outbound = client(OutboundConfig::default());
    send(&mut outbound, 3);
    let mut gone = view(11, A, 1, &[A, B]);
    gone.sets.clear();
    gone.shards.clear();
    outbound.handle_view(at_ms(1), &gone);
    let told = events(&mut outbound);
    assert!(
        matches!(&told[..], [OutboundEvent::Lost { reason: LostReason::SetDeleted, messages, .. }] if messages.len() == 3),
        "{told:?}"
    );
    assert_eq!(outbound.enqueue(shard(0), &message(1)), Err(EnqueueError::NoSuchShard));
    assert_eq!(outbound.stats().queued_now, 0);
}

#[test]
fn every_bound_is_kept() {
    let config = OutboundConfig { channel_max: 5, peer_max: 8, total_max: 100, peer_window: 3 };
    let mut outbound = client(config);
    send(&mut outbound, 5);
    assert_eq!(outbound.enqueue(shard(0), &message(9)), Err(EnqueueError::NoRoom));
    assert_eq!((outbound.room(shard(0)), outbound.room(shard(1))), (0, 3));
    for key in 0..3 {
        outbound.enqueue(shard(1), &message(key)).expect("room at the peer");
    }
    assert_eq!(outbound.enqueue(shard(1), &message(9)), Err(EnqueueError::NoRoom));
    let first: usize = sent(&mut outbound).iter().map(|(_, _, keys)| keys.len()).sum();
    assert_eq!(first, 3, "the window");
    outbound.handle_answer(at_ms(1), A, &ack(2, 0));
    let second: usize = sent(&mut outbound).iter().map(|(_, _, keys)| keys.len()).sum();
    assert_eq!(second, 2);
}

#[test]
fn egress_stops_at_its_limit_and_no_wait_loses_what_has_an_owner() {
    let config = OutboundConfig { channel_max: 4, peer_max: 10, total_max: 100, peer_window: 100 };
    let mut outbound = client(config);
    for key in 0..100 {
        assert_eq!(outbound.can_take_egress(at_ms(1)), EGRESS_RESERVE);
        outbound.enqueue_egress(shard(0), &message(key)).expect("the channel grows");
    }
    for ms in (0..4).map(|times| times * UNDELIVERABLE_AFTER_MS) {
        outbound.handle_timeout(at_ms(ms));
        outbound.relieve(at_ms(ms));
        assert_eq!((outbound.can_take_egress(at_ms(ms)), outbound.stats().queued_now), (0, 100));
    }
    outbound.set_egress_limit(101, false);
    assert_eq!(outbound.can_take_egress(at_ms(1)), EGRESS_RESERVE);
}

#[test]
fn shedding_takes_the_newest_unsent_messages_of_one_set() {
    let mut outbound = client(OutboundConfig::default());
    for key in 0..12 {
        let envelope = Envelope { from_set: 1 + key as u16 % 2, ..message(key) };
        outbound.enqueue_egress(shard(0), &envelope).expect("room");
        if key == 3 {
            sent(&mut outbound);
        }
    }
    assert_eq!(outbound.unsent_by_set(), [(SetId(1), 4), (SetId(2), 4)].into());
    assert_eq!(outbound.shed(SetId(1)).map(|letters| letters.count), Some(2));
    assert_eq!(sent(&mut outbound)[0].2, [4, 5, 6, 7, 9, 11]);
    assert_eq!(outbound.shed(SetId(1)), None, "what was sent may have been executed");
}

#[test]
fn a_channel_that_leads_nowhere_does_not_congest_a_node_twice() {
    let config = OutboundConfig { channel_max: 100, peer_max: 1000, total_max: 1000, peer_window: 100 };
    let mut outbound = Outbound::new(Source::Node(B), config);
    let mut pending = view(10, A, 1, &[A, B]);
    (pending.shards[0].state, pending.shards[0].incarnation) = (ShardState::Pending, 0);
    outbound.handle_view(at_ms(0), &pending);
    outbound.peer_up(at_ms(0), A, crate::wire::PROTOCOL_MAX);
    let fill = |outbound: &mut Outbound| {
        (0..60).filter(|&key| outbound.enqueue_egress(shard(0), &message(key)).is_ok()).count()
    };
    assert_eq!(fill(&mut outbound), 60);
    assert!(outbound.is_congested());
    outbound.relieve(at_ms(0));
    assert_eq!(outbound.relief_due_ns(), Some(UNDELIVERABLE_AFTER_MS * NS_PER_MS));
    outbound.relieve(at_ms(UNDELIVERABLE_AFTER_MS));
    assert!(!outbound.is_congested());
    assert_eq!(outbound.stats().lost[LostReason::Undeliverable as usize], 60);
    assert_eq!(fill(&mut outbound), GIVEN_UP_CHANNEL_MAX, "what follows does not congest it again");
    outbound.handle_view(at_ms(UNDELIVERABLE_AFTER_MS), &view(11, A, 1, &[A, B]));
    let run = sent(&mut outbound)[0].1;
    assert_eq!(run.count as usize, GIVEN_UP_CHANNEL_MAX);
    let ack = Answer::Ack { shard: shard(0), generation: run.generation, accepted_through: 1, handled_through: 1 };
    outbound.handle_answer(at_ms(UNDELIVERABLE_AFTER_MS), A, &ack);
    assert_eq!(fill(&mut outbound), 60, "somebody runs it now");
}

#[test]
fn messages_that_a_peer_took_and_gave_back_are_sent_again() {
    let mut outbound = client(OutboundConfig::default());
    send(&mut outbound, 10);
    sent(&mut outbound);
    outbound.handle_answer(at_ms(1), A, &ack(10, 2));
    // Its device refused 6; the refusal was lost to a change of attempts, the acknowledgement shows it.
    outbound.handle_answer(at_ms(2), A, &ack(5, 5));
    let again = sent(&mut outbound);
    assert_eq!((again[0].1.first_seq, again[0].1.attempt), (6, 2));
    assert_eq!(outbound.give_up(shard(0), 0), Err(GiveUpError::MaybeExecuted), "no proof without a refusal");
}

#[test]
fn frames_shedding_and_acknowledgements_cut_only_between_long_messages() {
    let mut outbound = client(OutboundConfig::default());
    // 7 slots each: neither a frame nor a quarter of the rest ends between two of them.
    for key in 0..740 {
        for slot in (Envelope { from_set: 1, ..message(key) }).split(&[1; 200]) {
            outbound.enqueue(shard(0), &slot).expect("room");
        }
    }
    assert!(outbound.poll_frame(0, &mut Vec::new()).is_some());
    assert_eq!(outbound.stats().sent, 586 * 7);
    assert_eq!(outbound.shed(SetId(1)).map(|letters| letters.count), Some(39 * 7));
    outbound.handle_answer(at_ms(1), A, &ack(586 * 7, 17));
    assert_eq!(events(&mut outbound), [OutboundEvent::Handled { shard: shard(0), count: 14 }]);
    assert_eq!(outbound.take_handled_continuations(), 12);
    assert_eq!(outbound.give_up(shard(0), 639 * 7 + 1), Err(GiveUpError::NotWaiting));
    assert_eq!(outbound.give_up(shard(0), 639 * 7).map(|first| first.to_key), Ok(641));
    assert_eq!(outbound.waiting(shard(0)), (740 - 39 - 2 - 1) * 7);
}

#[test]
fn a_bulk_message_lies_whole_in_one_frame_of_any_version_and_is_taken_back_whole() {
    use ringfleet_abi::limits::BULK_BYTES_MAX;
    for version in [4, crate::wire::PROTOCOL_MAX] {
        let mut outbound = client(OutboundConfig::default());
        outbound.peer_up(at_ms(0), A, version);
        let mut queued = [Vec::new(), Vec::new()];
        for (key, bytes) in (0..).zip([BULK_BYTES_MAX, 8, 30_000, BULK_BYTES_MAX, 600, BULK_BYTES_MAX].repeat(2)) {
            let (index, payload) = (u16::from(key % 5 == 0), (0..bytes).map(|at| at as u8 | 1).collect::<Vec<_>>());
            for slot in (Envelope { hlc: key << 40, ..message(key << 40) }).split(&payload) {
                outbound.enqueue(shard(index), &slot).expect("room");
                queued[usize::from(index)].push(slot);
            }
        }
        let last = queued[0].len() - 2065;
        assert_eq!(outbound.give_up(shard(0), last).map(|head| head.slots_after()), Ok(2064));
        queued[0].truncate(last);
        let (mut frame, mut sent) = (Vec::new(), [Vec::new(), Vec::new()]);
        while outbound.poll_frame(0, &mut frame).is_some() {
            assert!(frame.len() <= crate::limits::FRAME_BYTES_MAX);
            let Ok(Frame::Deliver(deliver)) = decode(&frame) else { panic!("a deliver frame") };
            for run in deliver.runs() {
                assert_eq!(run.envelopes(0).last().map(|slot| slot.slots_after()), Some(0));
                sent[usize::from(run.header.shard.index.0)].extend(run.envelopes(0));
            }
            frame.clear();
        }
        assert!(sent == queued, "version {version}");
    }
}

#[test]
fn long_messages_stay_in_a_trunk_of_protocol_8_and_take_their_channel_out_of_an_older_one() {
    use crate::wire::{LONG_RUNS_SINCE, TRUNK, decode_at};
    let long = |key| message(key).split(&[1; 80]).collect::<Vec<_>>();
    for version in [LONG_RUNS_SINCE - 1, LONG_RUNS_SINCE] {
        let mut outbound = client(OutboundConfig::default());
        outbound.peer_up(at_ms(0), A, version);
        outbound.set_trunk_shards_min(2);
        (0..2).for_each(|index| _ = outbound.enqueue(shard(index), &message(0)).expect("room"));
        assert_eq!((sent(&mut outbound).len(), outbound.channels_in_trunks()), (2, 2));

        outbound.enqueue_run(shard(0), Run::of(&[long(1), long(2)].concat())).expect("it has a channel");
        for slot in [vec![message(3)], long(4)].concat() {
            outbound.enqueue(shard(0), &slot).expect("room");
        }
        let mut frame = Vec::new();
        assert!(outbound.poll_frame(0, &mut frame).is_some());
        let Ok(Frame::Deliver(deliver)) = decode_at(version, &frame) else { panic!("a deliver frame") };
        let runs = Vec::from_iter(deliver.runs().map(|run| (run.header.shard.index, run.header.count, run.stride())));
        let slots = deliver.runs().flat_map(|run| run.envelopes(0));
        assert!(slots.eq([long(1), long(2), vec![message(3)], long(4)].concat()));
        if version < LONG_RUNS_SINCE {
            assert_eq!((runs, outbound.channels_in_trunks()), (vec![(ShardIndex(0), 10, 1)], 1));
            continue;
        }
        assert_eq!(runs, [(TRUNK, 6, 3), (TRUNK, 1, 1), (TRUNK, 3, 3)]);
        assert!(decode_at(version - 1, &frame).is_err_and(|error| error.is_of_versions()));
        let trunk = ShardId::new(SetId(1), TRUNK);
        for (handled_through, continuations) in [(5, 0), (7, 4), (10, 2)] {
            let ack = Answer::Ack { shard: trunk, generation: 1, accepted_through: 10, handled_through };
            outbound.handle_answer(at_ms(1), A, &ack);
            assert_eq!(outbound.take_handled_continuations(), continuations);
        }
        assert_eq!((outbound.stats().handled, outbound.stats().impossible_answers), (10, 1));
    }
}

#[test]
fn a_stored_bulk_message_is_read_and_written_alike() {
    let stored = include_bytes!("../../../../tests/fixtures/bulk/slots.bin");
    let stored: Vec<Envelope> = stored.chunks(64).map(bytemuck::pod_read_unaligned).collect();
    let payload: Vec<u8> = (0..1000).map(|at| if at < 600 { (at % 251) as u8 + 1 } else { 0 }).collect();
    assert_eq!(ringfleet_abi::slots::join(&stored, &mut [7; 1000]), Some(&payload[..]));
    let header = Envelope { to_key: 5, from_key: 6, hlc: 7, to_set: 1, from_set: 2, kind: 9, ..Envelope::default() };
    assert!(header.split(&payload).eq(stored));
}

#[test]
fn a_batch_leaves_the_same_frames_and_bounds_as_single_messages() {
    let config = OutboundConfig { channel_max: 100, ..OutboundConfig::default() };
    let (mut singly, mut batched) = (client(config), client(config));
    let of = |key: u64| shard(u16::from(key.is_multiple_of(3)));
    for outbound in [&mut singly, &mut batched] {
        assert_eq!(outbound.appender().append(of(0), &message(0), || true), None, "there is no channel yet");
        (0..2).for_each(|key| _ = outbound.enqueue(of(key), &message(key)).expect("room"));
        assert_eq!(outbound.appender().append(of(0), &message(0), || false), None);
        assert_eq!(sent(outbound).len(), 2);
    }
    let (mut appender, asked) = (batched.appender(), std::cell::Cell::new(0));
    for key in 2..90 {
        let position = appender.append(of(key), &message(key), || asked.replace(asked.get() + 1) < 2);
        assert_eq!(position, singly.enqueue(of(key), &message(key)).ok());
    }
    drop(appender);
    let bounds = |outbound: &Outbound| (outbound.queued(), outbound.room(shard(0)), outbound.is_congested());
    assert_eq!((bounds(&batched), asked.get()), ((90, 40, true), 2));
    assert_eq!(batched.peers.iter().map(|peer| peer.queued).sum::<usize>(), 90);
    assert_eq!(sent(&mut batched), sent(&mut singly));
}
