//! The producers of a journaled shard.

use ringfleet_abi::{Verdict, VerdictBody};
use ringfleet_control::Durability;
use ringfleet_control::durability::{GroupView, StreamRef};
use ringfleet_proto::durable::JournalRecord;
use ringfleet_proto::producer::{Entry, Holder};
use ringfleet_proto::wire::producers::{Marks, Request, Response, Status as Outcome, Verb, mark};

use super::*;
use crate::jobs::Job;

fn entry(name: &str, session: u32, era: u32, positions: &[(u32, u64)]) -> Entry {
    let (holder, positions) = (Holder { token: session, session }, positions.iter().copied().collect());
    Entry { name: name.to_owned(), holder, era, is_forgotten: false, positions }
}

const NEXT_LINK: LinkId = LinkId(3);
const NEXT_SESSION: SessionId = SessionId(12);

fn stream() -> StreamRef {
    StreamRef { prefix: "p".into(), id: 4, incarnation: 1, from: 0 }
}

impl Rig {
    fn journaled() -> Self {
        let (mut rig, mut view) = (Self::new(), view());
        view.index += 1;
        view.sets.iter_mut().filter(|set| set.set == 1).for_each(|set| set.durability = Durability::Journal);
        let (prefix, writers) = (stream().prefix, vec![stream()]);
        view.groups = vec![GroupView { prefix, sets: vec![1], open: vec![1], writers, ..GroupView::default() }];
        rig.proto.handle_view(at_ms(0), &view);
        rig.proto.link_up(at_ms(0), NEXT_LINK, PeerIdentity::Client { session: NEXT_SESSION }, PROTOCOL_MAX);
        rig
    }

    fn producer_response(&mut self) -> Option<(Outcome, Vec<Entry>)> {
        self.settle(at_ms(1));
        self.actions.drain(..).find_map(|action| {
            let Action::Send { frame, .. } = action else { return None };
            Response::decode(PROTOCOL_MAX, &frame).expect("well-formed").map(|it| (it.status, it.entries))
        })
    }

    /// `None` if the answer waits for the journal.
    fn claim(&mut self, link: LinkId, session: SessionId) -> Option<Outcome> {
        let entry = entry("feed", session.0, 0, &[]);
        let request = Request { id: 1, shard: shard(), epoch: Epoch(1), verb: Verb::Claim, entry };
        self.proto.handle_frame(at_ms(1), link, Lane::Answers, &request.encode()).expect("taken");
        self.producer_response().map(|(status, _)| status)
    }

    /// Stores the segment that is being written.
    fn store_segment(&mut self) -> Vec<JournalRecord> {
        self.settle(at_ms(1));
        let appended = |job| if let Job::Append { records, .. } = job { Some(records) } else { None };
        let records = std::iter::from_fn(|| self.proto.poll_job()).find_map(appended).expect("a segment");
        self.proto.handle_appended(&stream(), Some(1));
        records
    }

    /// Sends records of partition 3 in the first session.
    fn produce(&mut self, first_seq: u64, positions: &[u64]) {
        let mut marks = Marks::begin("feed", positions.len());
        marks.extend(positions.iter().flat_map(|&position| mark(3, position)));
        for frame in [marks, frame_at(&CLIENT, 1, first_seq, &vec![message(); positions.len()])] {
            self.proto.handle_frame(at_ms(1), LINK, Lane::Data, &frame).expect("taken");
        }
    }
}

#[test]
fn a_claim_is_refused_while_an_older_node_may_get_the_shard() {
    let mut rig = Rig::journaled();
    assert_eq!(rig.claim(LINK, SESSION), Some(Outcome::Retry));
    rig.proto.allow_producers("p", false);
    assert_eq!(rig.claim(LINK, SESSION), Some(Outcome::Unsupported));
    assert!(rig.proto.producer_stats().names.is_empty());
}

#[test]
fn the_next_holder_waits_for_the_workers_and_gets_the_position_at_which_a_device_refused() {
    let mut rig = Rig::journaled();
    rig.proto.allow_producers("p", true);
    assert_eq!(rig.claim(LINK, NEXT_SESSION), Some(Outcome::Fenced), "C11");
    assert_eq!(rig.claim(LINK, SESSION), None);
    rig.store_segment();
    assert_eq!(rig.producer_response(), Some((Outcome::Done, vec![entry("feed", SESSION.0, 0, &[])])));

    rig.produce(1, &[10, 20, 30, 40]);
    let (pushed, worker) = (rig.ingress(), shard().index.0 % 2);
    assert_eq!(rig.claim(NEXT_LINK, NEXT_SESSION), Some(Outcome::Retry));
    rig.produce(5, &[50]);
    let is_fenced = |it: &Answer| matches!(it, Answer::ChannelLost { reason: LostReason::SenderFenced, .. });
    assert!(rig.answers(at_ms(1)).iter().any(is_fenced));
    let body = VerdictBody { position: 2, fault: 0, worker, kind: pushed[2].kind };
    rig.proto.handle_egress(at_ms(1), DEVICE, &[Envelope::verdict(&pushed[2], Verdict::Busy, body, Hlc(1))]);
    rig.proto.handle_ingress_done(at_ms(1), DEVICE, WorkerIndex(worker), 4);

    let (records, left) = (rig.store_segment(), vec![entry("feed", NEXT_SESSION.0, 0, &[(3, 21)])]);
    assert_eq!((records.len(), records[0].envelopes.len(), &records[0].producers), (1, 2, &left));
    assert_eq!(rig.claim(NEXT_LINK, NEXT_SESSION), None);
    rig.store_segment();
    assert_eq!(rig.producer_response(), Some((Outcome::Done, left)));
    assert_eq!(rig.claim(LINK, SESSION), Some(Outcome::Fenced));
}

#[test]
fn a_shard_drops_the_records_that_it_has_applied_and_acknowledges_them_in_their_turn() {
    let (mut rig, worker) = (Rig::journaled(), WorkerIndex(shard().index.0 % 2));
    rig.proto.allow_producers("p", true);
    rig.claim(LINK, SESSION);
    rig.store_segment();
    rig.produce(1, &[10, 20]);
    assert_eq!(rig.ingress().len(), 2);
    rig.proto.handle_ingress_done(at_ms(1), DEVICE, worker, 2);
    rig.store_segment();

    // Long enough to be passed on unread, if it had no repeats.
    rig.produce(3, &[5, 10, 20, 21, 30, 40]);
    rig.produce(9, &[20]);
    assert_eq!(rig.ingress().len(), 3);
    rig.proto.handle_ingress_done(at_ms(1), DEVICE, worker, 5);
    let mut logged = Vec::new();
    while logged.last().is_none_or(|record: &JournalRecord| record.last_seq < 9) {
        logged.extend(rig.store_segment());
    }
    assert_eq!(logged.iter().map(|record| record.envelopes.len()).sum::<usize>(), 3);
    assert_eq!(rig.proto.producers.entries(shard()), [entry("feed", SESSION.0, 0, &[(3, 41)])]);
    let stats = rig.proto.producer_stats();
    assert_eq!((stats.records, stats.repeats), (5, 4));
    let answers = rig.answers(at_ms(1));
    assert!(answers.iter().any(|it| matches!(it, Answer::Ack { handled_through: 9, .. })), "{answers:?}");
    let ledger = &rig.proto.ledger;
    assert_eq!((ledger.client_in, ledger.ingress_done, ledger.taken_back, ledger.pending_now), (9, 5, 4, 0), "C7");
}

#[test]
fn a_record_without_room_goes_back_to_its_producer_and_the_journal_has_no_flag() {
    let (mut rig, worker) = (Rig::journaled(), shard().index.0 % 2);
    rig.proto.allow_producers("p", true);
    rig.claim(LINK, SESSION);
    rig.store_segment();
    rig.produce(1, &[10, 20, 30, 40]);
    let pushed = rig.ingress();
    assert!(pushed.iter().all(ringfleet_runs::is_record));
    // A GPU's lanes answer in any order.
    for (position, verdict, fault) in [(3, Verdict::Busy, 0), (2, Verdict::ShardFull, 1)] {
        let body = VerdictBody { position, fault, worker, kind: pushed[0].kind };
        rig.proto.handle_egress(at_ms(1), DEVICE, &[Envelope::verdict(&pushed[0], verdict, body, Hlc(1))]);
    }
    rig.proto.handle_ingress_done(at_ms(1), DEVICE, WorkerIndex(worker), 4);
    let records = rig.store_segment();
    assert_eq!((records[0].last_seq, &records[0].producers), (2, &vec![entry("feed", SESSION.0, 0, &[(3, 21)])]));
    assert!(records[0].envelopes.iter().map(|it| it.flags()).eq([message().flags(); 2]));
    assert!(rig.answers(at_ms(1)).iter().any(|it| matches!(it, Answer::Busy { at: 3, certain: true, .. })));
    assert_eq!((rig.proto.ledger.ingress_done, rig.proto.ledger.taken_back), (3, 1), "C7: it is a dead letter");
}

#[test]
fn a_record_from_a_clock_that_is_ahead_is_refused_and_moves_no_position() {
    let mut rig = Rig::journaled();
    rig.proto.allow_producers("p", true);
    rig.claim(LINK, SESSION);
    rig.store_segment();
    let mut marks = Marks::begin("feed", 2);
    marks.extend([10, 20].into_iter().flat_map(|position| mark(3, position)));
    let ahead = Envelope { hlc: Hlc::from_wall_ms(at_ms(60_000).wall_ms).0, ..message() };
    for frame in [marks, frame_at(&CLIENT, 1, 1, &[message(), ahead])] {
        rig.proto.handle_frame(at_ms(1), LINK, Lane::Data, &frame).expect("taken");
    }
    assert!(rig.answers(at_ms(1)).iter().any(|it| matches!(it, Answer::Busy { at: 1, .. })));
    assert!(rig.ingress().is_empty());
    assert_eq!(rig.proto.producers.entries(shard()), [entry("feed", SESSION.0, 0, &[])]);
}
