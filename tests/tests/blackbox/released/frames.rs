//! Data protocols 7 to 9: every kind of frame has the bytes that its release wrote, and those bytes decode to the same value.

use bytemuck::cast_slice;
use ringfleet_abi::operation::{Failure, OPERATION_INSPECT, OPERATION_RESTART, import_slots};
use ringfleet_abi::{
    ActorId, Envelope, Epoch, Flags, Hlc, Incarnation, LostReason, NodeId, SessionId, SetId, ShardId, ShardIndex,
    Verdict, VerdictBody,
};
use ringfleet_proto::producer::{Entry, FEED_NAME, Holder, RESERVED_FROM};
use ringfleet_proto::wire::failed_tells::{FailedTells, sequence_of, with_sequence};
use ringfleet_proto::wire::transfer::{FilterState, Trailer, Transfer};
use ringfleet_proto::wire::{self, Answer, Frame, Hello, Pressure, RunHeader, key_texts, producers, streams};
use ringfleet_proto::{CloseReason, PeerIdentity, Source};
use ringfleet_runs::{Queue, Run};

use super::pinned::Pinned;

const VERSION: u16 = 7;
const SET: SetId = SetId(3);
const SHARD: ShardId = ShardId::new(SET, ShardIndex(4));
const SESSION: SessionId = SessionId(8);
const NODE: Source = Source::Node(Incarnation(9));
const CLIENT: Source = Source::Client(SESSION);
/// A list of the texts of two keys.
const TEXTS: &[u8] = b"\x04alice\x02bob";

fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut frame = Vec::new();
    write(&mut frame);
    frame
}

fn envelope(key: u64, flags: Flags, payload: &[u8]) -> Envelope {
    let envelope = Envelope::new(ActorId::client(SESSION, 0), ActorId::new(SET, key), 21, flags, payload);
    Envelope { hlc: 0x1122_3344_5566 + key, ..envelope.expect("a short payload") }
}

/// Ordinary messages whose keys differ by `step`, which decides the width of their columns.
fn tells(step: u64) -> Vec<Envelope> {
    (1..4).map(|row| envelope(row * step, Flags::NONE, &[row as u8; 5])).collect()
}

fn long_message() -> Vec<Envelope> {
    envelope(5, Flags::NONE, &[]).split(&Vec::from_iter(1..=70)).collect()
}

fn special_messages() -> Vec<Envelope> {
    let operations =
        [OPERATION_INSPECT, OPERATION_RESTART].map(|kind| Envelope { kind, ..envelope(6, Flags::NONE, &[]) });
    let flagged = |mut envelope: Envelope, flags| {
        envelope.set_flags(flags);
        envelope
    };
    let mut messages = long_message();
    messages.extend(operations.map(|operation| flagged(operation, Flags::OPERATION)));
    messages.push(flagged(envelope(7, Flags::NONE, b"all"), Flags::BROADCAST));
    messages.push(Envelope::child_failed(ActorId::new(SET, 2), Hlc(77), true));
    messages
}

fn entry() -> Entry {
    let (holder, positions) = (Holder { token: 1, session: 2 }, [(0, 300), (u32::MAX, 1 << 40)].into());
    Entry { name: "march".into(), holder, era: 3, is_forgotten: true, positions }
}

fn greetings(pinned: &mut Pinned) {
    use CloseReason::{Fenced, Leaving, ProtocolError, Replaced, ViewTimeout};
    let node = PeerIdentity::Node { node: NodeId(2), incarnation: Incarnation(9) };
    for (name, identity) in [("hello-node", node), ("hello-client", PeerIdentity::Client { session: SESSION })] {
        let hello = Hello { min: 1, max: VERSION, picked: 6, identity, placement_index: 44 };
        let frame = pinned.bytes(name, written(|frame| wire::encode_hello(&hello, frame)));
        assert!(matches!(wire::decode_at(VERSION, &frame), Ok(Frame::Hello(read)) if read == hello));
        assert_eq!(wire::Versions::ALL.negotiate(&hello.picking(0)), Ok(VERSION));
    }
    for (number, reason) in [Replaced, Fenced, ViewTimeout, Leaving, ProtocolError].into_iter().enumerate() {
        let frame = pinned.bytes(format!("goodbye-{number}"), written(|frame| wire::encode_goodbye(reason, frame)));
        assert!(matches!(wire::decode_at(VERSION, &frame), Ok(Frame::Goodbye(read)) if read == reason));
    }
}

fn deliveries(pinned: &mut Pinned) {
    let header = wire::DeliverHeader { source: NODE, lease_end_ms: 77, placement_index: 44 };
    let asks = vec![envelope(1, Flags::ASK.with(Flags::TRACE), &[9; 32])];
    let of_shard = [tells(0), tells(1), tells(1 << 20), tells(1 << 40), asks, special_messages()];
    let of_shard = Vec::from(of_shard.map(|envelopes| (SHARD, false, envelopes)));
    let of_trunk = vec![(SHARD, true, tells(1)), (ShardId::new(SET, wire::TRUNK), false, tells(1 << 20))];
    for (name, version, runs) in
        [("deliver-plain", 4, &of_shard), ("deliver-packed", VERSION, &of_shard), ("deliver-trunk", VERSION, &of_trunk)]
    {
        let runs = Vec::from_iter(runs.iter().map(|(shard, joins, envelopes)| {
            let (shard, count) = (*shard, envelopes.len() as u32);
            let run = RunHeader { shard, count, generation: 2, attempt: 3, epoch: Epoch(4), first_seq: 5 };
            (run, *joins, envelopes.clone())
        }));
        let frame = written(|frame| {
            let mut writer = wire::DeliverWriter::for_version(frame, version, &header);
            for (run, joins, envelopes) in &runs {
                writer.run(run, (envelopes, &[]));
                if *joins {
                    writer.join();
                }
            }
            writer.finish();
        });
        let frame = pinned.bytes(name, frame);
        let Ok(Frame::Deliver(read)) = wire::decode_at(version, &frame) else { panic!("{name} does not decode") };
        let read_runs = read.runs().map(|run| (run.header, run.joins, Vec::from_iter(run.envelopes(0))));
        assert_eq!((read.header, Vec::from_iter(read_runs)), (header, runs));
    }
}

fn answers(pinned: &mut Pinned) {
    let (shard, generation, attempt, reason) = (SHARD, 5, 6, LostReason::SessionExpired);
    let answers = [
        Answer::Ack { shard, generation, accepted_through: 10, handled_through: 9 },
        Answer::Ack { shard, generation, accepted_through: 1 << 40, handled_through: 9 },
        Answer::Busy { shard, generation, attempt, at: 11, certain: true },
        Answer::Moved { shard, generation, attempt, at: 12, certain: false, epoch: Epoch(13), hint: NodeId(14) },
        Answer::ChannelLost { shard, generation, attempt, after_seq: 15, generation_floor: 16, reason },
    ];
    for (name, version) in [("answers-plain", 1), ("answers-short", VERSION)] {
        let frame = written(|frame| {
            let mut writer = wire::AnswersWriter::new(frame, version, CLIENT);
            answers.iter().for_each(|answer| writer.answer(answer));
            writer.finish();
        });
        let frame = pinned.bytes(name, frame);
        let Ok(Frame::Answers(read)) = wire::decode_at(version, &frame) else { panic!("{name} does not decode") };
        assert_eq!((read.source, Vec::from_iter(read.iter())), (CLIENT, answers.to_vec()));
    }
    let pressure = Pressure { all: true, sets: [(SET, false), (SetId(5), true)].into() };
    let frame = pinned.bytes("pressure", written(|frame| pressure.encode(frame)));
    assert!(matches!(wire::decode_at(VERSION, &frame), Ok(Frame::Pressure(read)) if read.pressure() == pressure));
}

fn replies(pinned: &mut Pinned) {
    let body = VerdictBody { position: 1, fault: 2, worker: 3, kind: 4 };
    let verdict = Envelope::verdict(&tells(1)[0], Verdict::BadMessage, body, Hlc(5));
    let totals = FailedTells { count: 7, undelivered: 6, latest: verdict }.to_envelope();
    let envelopes = vec![envelope(1, Flags::REPLY, b"yes"), verdict.with_fault_site(Failure::site_of(1, 30)), totals];
    let plain = written(|frame| _ = wire::RepliesWriter::new(frame, SESSION, 99).envelopes(&envelopes));
    let packed = written(|frame| wire::pack_replies(&plain, frame));
    for (name, frame) in [("replies-plain", plain), ("replies-packed", packed)] {
        let frame = pinned.bytes(name, frame);
        let Ok(Frame::Replies(read)) = wire::decode_at(VERSION, &frame) else { panic!("{name} does not decode") };
        assert_eq!((read.session, read.lease_end_ms, &Vec::from_iter(read.envelopes())), (SESSION, 99, &envelopes));
    }
    for verdict in Verdict::ALL {
        pinned.text(format!("verdict-{}", verdict.name()), verdict.code());
    }
    for reason in LostReason::ALL {
        pinned.text(format!("lost-{}", reason.name()), reason.code());
    }
}

fn migration(pinned: &mut Pinned) {
    let chunk = |is_last| Transfer::Chunk { id: 1, offset: 7, total: 10, is_last, bytes: b"abc" };
    let received = Transfer::Received { id: 1, bytes: 10 };
    for (name, transfer) in [("chunk", chunk(false)), ("chunk-last", chunk(true)), ("received", received)] {
        let frame = pinned.bytes(name, written(|frame| transfer.encode(frame)));
        assert_eq!(Transfer::decode(VERSION, &frame), Ok(Some(transfer)));
    }
    let trailer = Trailer {
        filters: [NODE, CLIENT].map(|source| FilterState { source, generation: 3, handled: 77 }).into(),
        unread: vec![Vec::new(), tells(1)],
        messages: long_message(),
        actors: 10,
        timers: 2,
        key_texts: TEXTS.to_vec(),
        logged_bytes: 6,
        producers: vec![entry()],
    };
    assert_eq!(Trailer::decode(&pinned.bytes("trailer", trailer.encode())), Ok((trailer, 0)));
}

fn subscriptions_and_exports(pinned: &mut Pinned) {
    use streams::{Position, Refusal, Request, Response, StateRow};
    for (name, request) in [
        ("subscribe", Request::Subscribe { id: 1, topic: 2, skip: true, from: Some(3), consumed: 4 }),
        ("subscribe-now", Request::Subscribe { id: 1, topic: 2, skip: false, from: None, consumed: 4 }),
        ("scan", Request::Scan { id: 1, shard: SHARD, from_key: 2, failed_only: true }),
        ("consumed", Request::Consumed { id: 1, count: 2, idle_view: 3 }),
        ("cancel", Request::Cancel { id: 1 }),
    ] {
        assert_eq!(Request::decode(VERSION, &pinned.bytes(name, request.encode())), Ok(Some(request)));
    }
    let row = |failure| StateRow { key: 1, timestamp: Hlc(2), failure, state: &[3; 16] };
    let both = [row(None), row(Some(Failure { fault: 4, site: 5 }))];
    let rows = written(|frame| both.iter().for_each(|row| row.encode(frame)));
    assert!(StateRow::all(&rows, 16).eq(both));
    let (slots, at) = (long_message(), Position { first: 2, view: 3, losses: 4, idle: true });
    let published = Response::Published { id: 1, at, slots: cast_slice(&slots) };
    for (name, response) in [
        ("published-plain", published),
        ("states", Response::States { id: 1, state_bytes: 16, last: true, rows: &rows }),
        ("row-part", Response::RowPart { id: 1, bytes: b"part" }),
        ("refused-retry", Response::Refused { id: 1, refusal: Refusal::Retry }),
        ("refused-too-many", Response::Refused { id: 1, refusal: Refusal::TooMany }),
    ] {
        let frame = pinned.bytes(name, written(|frame| response.encode(frame)));
        assert_eq!(Response::decode(VERSION, &frame), Ok(Some(response)));
    }

    // Only a node can write the packed frame, so this one is put together as the protocol describes it.
    let (plain, mut columns) = (written(|frame| published.encode(frame)), Vec::new());
    let summary = Queue::from_iter(slots.iter().copied()).pack(0..slots.len(), &mut columns, wire::forms_of(VERSION));
    let shape = [summary.count as u16, summary.layout.bits()];
    let packed = [&59_u16.to_le_bytes()[..], &plain[2..streams::HEADER_BYTES], cast_slice(&shape), &columns].concat();
    assert_eq!(streams::unpack(VERSION, &pinned.bytes("published-packed", packed)), Ok(plain.into()));
}

fn texts_of_keys(pinned: &mut Pinned) {
    use key_texts::{Lookup, Refusal, Request, Response};
    for (name, request) in [
        ("name", Request::Name { id: 1, set: SET, placement_index: 2, is_renewal: true, list: TEXTS }),
        ("lookup", Request::Lookup { id: 1, set: SET, keys: cast_slice(&[5_u64, 6]) }),
    ] {
        assert_eq!(Request::decode(VERSION, &pinned.bytes(name, request.encode())), Ok(Some(request)));
    }
    let refused = vec![(0, Refusal::Retry), (2, Refusal::Collision), (5, Refusal::Full)];
    let found = vec![Lookup::Retry, Lookup::Unnamed, Lookup::Text("alice")];
    for (name, response) in [("named", Response::Named { id: 1, refused }), ("texts", Response::Texts { id: 1, found })]
    {
        let frame = pinned.bytes(name, written(|frame| response.encode(frame)));
        assert_eq!(Response::decode(VERSION, &frame), Ok(Some(response)));
    }
}

fn named_producers(pinned: &mut Pinned) {
    use producers::Status::{Done, Fenced, Full, More, Retry, Unsupported};
    use producers::{Marks, Request, Response, Verb};
    for (number, verb) in [Verb::Claim, Verb::Advance, Verb::Checkpoint, Verb::List].into_iter().enumerate() {
        let request = Request { id: 1, shard: SHARD, epoch: Epoch(2), verb, entry: entry() };
        let frame = pinned.bytes(format!("producer-request-{number}"), request.encode());
        assert_eq!(Request::decode(VERSION, &frame), Ok(Some(request)));
    }
    for (number, status) in [Done, More, Retry, Fenced, Full, Unsupported].into_iter().enumerate() {
        let response = Response { id: 1, shard: SHARD, status, cut: 2, entries: vec![entry()] };
        let frame = pinned.bytes(format!("producer-response-{number}"), response.encode());
        assert_eq!(Response::decode(VERSION, &frame), Ok(Some(response)));
    }
    let marks = vec![producers::mark(1, 2), producers::mark(u32::MAX, 1 << 40)];
    let frame = pinned.bytes("marks", [Marks::begin("march", marks.len()), marks.concat()].concat());
    assert_eq!(Marks::decode(VERSION, &frame), Ok(Some(Marks { name: "march".into(), marks, slots_each: 1 })));
}

#[test]
fn every_frame_of_data_protocol_7_has_its_released_bytes() {
    let mut pinned = Pinned::default();
    greetings(&mut pinned);
    deliveries(&mut pinned);
    answers(&mut pinned);
    replies(&mut pinned);
    migration(&mut pinned);
    subscriptions_and_exports(&mut pinned);
    texts_of_keys(&mut pinned);
    named_producers(&mut pinned);
    pinned.assert_as_in("3a53b0fc/frames.txt", "Add a kind of frame under a new data protocol instead");
}

/// Frames in which each message of several slots is one row. Protocol 7 refuses them.
fn long_runs(pinned: &mut Pinned) {
    let long = |key: u64| Vec::from_iter(envelope(key << 20, Flags::NONE, &[]).split(&[key as u8; 70]));
    let slots = Vec::from_iter((1..4).flat_map(long));
    let (queue, all) = (Queue::from(slots.clone()), 0..slots.len());
    let header = wire::DeliverHeader { source: NODE, lease_end_ms: 77, placement_index: 44 };
    for (name, shard) in [("deliver-long", SHARD), ("deliver-long-trunk", ShardId::new(SET, wire::TRUNK))] {
        let count = slots.len() as u32;
        let run = RunHeader { shard, count, generation: 2, attempt: 3, epoch: Epoch(4), first_seq: 5 };
        let frame = written(|frame| {
            let mut writer = wire::DeliverWriter::for_version(frame, 8, &header);
            writer.run_from(&run, &queue, all.clone());
            writer.finish();
        });
        let frame = pinned.bytes(name, frame);
        let Ok(Frame::Deliver(read)) = wire::decode_at(8, &frame) else { panic!("{name} does not decode") };
        let runs = Vec::from_iter(read.runs().map(|run| (run.header, Vec::from_iter(run.envelopes(0)))));
        assert!(runs == [(run, slots.clone())] && wire::decode_at(VERSION, &frame).is_err(), "{name}");
    }

    let frame = written(|frame| wire::write_reply_run(frame, SESSION, 99, &Run::of(&slots), all.clone()));
    let frame = pinned.bytes("replies-long", frame);
    assert!(matches!(wire::decode_at(8, &frame), Ok(Frame::Replies(read)) if read.envelopes().eq(queue.iter())));
    assert!(wire::decode_at(VERSION, &frame).is_err());

    let at = streams::Position { first: 2, view: 3, losses: 4, idle: true };
    let published = |slots| written(|frame| streams::Response::Published { id: 1, at, slots }.encode(frame));
    let mut frame = published(&[]);
    streams::pack_published(8, &mut frame, &queue, all);
    let frame = pinned.bytes("published-long", frame);
    assert_eq!(streams::unpack(8, &frame), Ok(published(cast_slice(&slots)).into()));
    assert!(streams::unpack(VERSION, &frame).is_err());
}

#[test]
fn what_data_protocol_8_adds_has_its_released_bytes() {
    let mut pinned = Pinned::default();
    long_runs(&mut pinned);

    let entry = Entry { name: FEED_NAME.into(), positions: [(RESERVED_FROM, 7)].into(), ..entry() };
    let request = producers::Request { id: 1, shard: SHARD, epoch: Epoch(2), verb: producers::Verb::Watermarks, entry };
    assert_eq!(producers::Request::decode(8, &pinned.bytes("watermarks", request.encode())), Ok(Some(request)));

    let body = VerdictBody { position: 1, fault: 2, worker: 3, kind: 4 };
    let nack = with_sequence(&Envelope::verdict(&tells(1)[0], Verdict::BadMessage, body, Hlc(5)), 6);
    pinned.bytes("nack-with-sequence", bytemuck::bytes_of(&nack).to_vec());
    assert_eq!(sequence_of(&nack), Some(6));

    // Journals store these slots too.
    for (kind, payload) in import_slots(7, &[[1; 32], [0; 32], [2; 32]].concat(), Some(Failure::IMPORTING)) {
        pinned.bytes(format!("import-{kind}"), payload.to_vec());
    }
    pinned.assert_as_in("0e6b4bd0/frames.txt", "Add a kind of frame under a new data protocol instead");
}

#[test]
fn a_producer_writes_the_marks_that_the_protocol_of_its_link_has() {
    use producers::{Marks, MarksWriter, mark};
    let records = [(1, 20, 3), (1, 26, 3), (1, 17, 3), (1, 1 << 40, 3), (u32::MAX, 9, 1)];
    let [old, new] = [8, 9].map(|version| {
        let mut frame = MarksWriter::new(version, "march", 0);
        records.into_iter().for_each(|(partition, position, slots)| frame.push(partition, position, slots));
        frame.finish()
    });
    let marks = records.map(|(partition, position, slots)| vec![mark(partition, position); slots.into()]).concat();
    assert_eq!(old, [Marks::begin("march", marks.len()), marks.concat()].concat());
    assert_eq!(Marks::decode(9, &new), Ok(Some(Marks { name: "march".into(), marks, slots_each: 1 })));
    assert!(Marks::decode(8, &new).is_err());

    let mut pinned = Pinned::default();
    pinned.bytes("record-marks", new);
    pinned.assert_as_in("protocol-9/frames.txt", "Add a kind of frame under a new data protocol instead");
}
