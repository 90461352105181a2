//! Packed runs pass the agent by reference, and no client gains anything by forging one (C11).

use ringfleet_abi::{Verdict, VerdictBody};
use ringfleet_proto::wire::{TRUNK, TRUNKS_SINCE, decode_at};
use ringfleet_runs::Queue;

use super::*;

fn packed(header: &DeliverHeader, envelopes: &[Envelope]) -> Vec<u8> {
    let mut frame = Vec::new();
    let mut writer = DeliverWriter::for_version(&mut frame, PROTOCOL_MAX, header);
    let count = envelopes.len() as u32;
    let run = RunHeader { shard: shard(), count, generation: 1, attempt: 1, epoch: Epoch(1), first_seq: 1 };
    writer.run(&run, (envelopes, &[]));
    writer.finish();
    frame
}

/// The envelopes that the device gets from a frame, and how many of them came by reference.
fn through(link: LinkId, frame: &[u8]) -> (Vec<Envelope>, usize) {
    let (mut rig, mut queue) = (Rig::new(), Queue::default());
    rig.proto.handle_frame(at_ms(1), link, Lane::Data, frame).expect("well formed");
    rig.proto.poll_ingress(DEVICE, &mut queue, 1000);
    let shared = queue.runs().map(ringfleet_runs::Run::len).sum();
    assert_eq!(rig.proto.take_run_stats().ingress.1, shared as u64);
    (queue.iter().collect(), shared)
}

fn tells(session: u32) -> Vec<Envelope> {
    let tell = |number| {
        let from = ActorId::client(SessionId(session), 0);
        let mut tell = Envelope::new(from, message().to(), 3, Flags::NONE, &[number]).expect("fits");
        tell.hlc = message().hlc;
        tell
    };
    (0..6).map(tell).collect()
}

#[test]
fn a_packed_run_is_passed_on_by_reference_with_the_session_of_its_link_as_sender() {
    assert_eq!(through(LINK, &packed(&CLIENT, &tells(77))), (tells(SESSION.0), 6));
    // Offsets that would reach another session or another sender's set make the agent sign each message.
    for change in [|it: &mut Envelope| it.from_key = 78 << 32, |it: &mut Envelope| it.from_set = 1] {
        let mut forged = tells(77);
        change(&mut forged[3]);
        assert_eq!(through(LINK, &packed(&CLIENT, &forged)), (tells(SESSION.0), 0));
    }
}

#[test]
fn an_offset_in_a_packed_run_cannot_overflow_from_the_ask_number_into_the_session() {
    let mut asks = tells(SESSION.0);
    asks.iter_mut().zip(0..).for_each(|(ask, number)| ask.from_key += number);
    let mut frame = packed(&CLIENT, &asks);
    let base = frame.windows(8).rposition(|word| word == asks[0].from_key.to_le_bytes()).expect("the base");
    frame[base..][..4].copy_from_slice(&(u32::MAX - 1).to_le_bytes());
    let (ingress, _) = through(LINK, &frame);
    assert!(ingress.len() == 6 && ingress.iter().all(|ask| ask.from_key >> 32 == u64::from(SESSION.0)), "{ingress:?}");
}

#[test]
fn a_key_of_another_shard_and_a_node_that_poses_as_a_client_reach_no_set() {
    let mut stray = tells(SESSION.0);
    stray[2].to_key = (0..).find(|key| shard_of(ActorId::new(SetId(1), *key)) != shard()).expect("another shard");
    let sets = |(ingress, shared): (Vec<Envelope>, usize)| (ingress.iter().map(|it| it.to_set).collect(), shared);
    assert_eq!(sets(through(LINK, &packed(&CLIENT, &stray))), (vec![1, 1, 0, 1, 1, 1], 6));
    assert_eq!(sets(through(PEER, &packed(&NODE, &tells(SESSION.0)))), (vec![0; 6], 6));
}

#[test]
fn a_message_that_is_rejected_behind_a_refusal_counts_as_done() {
    let mut rig = Rig::new();
    rig.proto.handle_frame(at_ms(1), LINK, Lane::Data, &packed(&CLIENT, &tells(SESSION.0))).expect("well formed");
    let (ingress, worker) = (rig.ingress(), shard().index.0 % 2);
    let verdicts =
        [(Verdict::BadMessage, 0), (Verdict::BadMessage, 4), (Verdict::Busy, 2)].map(|(verdict, position)| {
            let body = VerdictBody { position, fault: 0, worker, kind: 3 };
            Envelope::verdict(&ingress[position as usize], verdict, body, Hlc(1))
        });
    rig.proto.handle_egress(at_ms(2), DEVICE, &verdicts);
    rig.proto.handle_ingress_done(at_ms(2), DEVICE, WorkerIndex(worker), 6);
    let ledger = rig.proto.ledger();
    assert_eq!((ledger.client_in, ledger.ingress_done, ledger.taken_back), (6, 3, 3), "C7");
}

fn long_tells(session: u32) -> Vec<Envelope> {
    tells(session).into_iter().flat_map(|tell| tell.split(&[tell.payload[0]; 70]).collect::<Vec<_>>()).collect()
}

#[test]
fn a_long_run_is_passed_on_by_reference_and_checked_as_a_short_one_is() {
    assert_eq!(through(LINK, &packed(&CLIENT, &long_tells(77))), (long_tells(SESSION.0), 18));
    let mut forged = long_tells(77);
    forged[6..9].iter_mut().for_each(|slot| slot.from_key = 78 << 32);
    assert_eq!(through(LINK, &packed(&CLIENT, &forged)), (long_tells(SESSION.0), 0));

    let mut stray = long_tells(SESSION.0);
    let other = (0..).find(|key| shard_of(ActorId::new(SetId(1), *key)) != shard()).expect("another shard");
    stray[6..9].iter_mut().for_each(|slot| slot.to_key = other);
    let frame = packed(&CLIENT, &stray);
    stray[6..9].iter_mut().for_each(|slot| slot.to_set = SetId::NONE.0);
    assert_eq!(through(LINK, &frame), (stray, 18));
}

#[test]
fn a_long_run_that_is_new_from_the_middle_of_a_message_gives_no_worker_a_part_of_it() {
    let mut rig = Rig::new();
    for slots in [&tells(SESSION.0)[..4], &long_tells(SESSION.0)] {
        rig.proto.handle_frame(at_ms(1), LINK, Lane::Data, &packed(&CLIENT, slots)).expect("well formed");
    }
    assert_eq!(rig.ingress(), [&tells(SESSION.0)[..4], &long_tells(SESSION.0)[6..]].concat());
}

#[test]
fn all_slots_of_a_long_message_that_is_rejected_behind_a_refusal_count_as_done() {
    let mut rig = Rig::new();
    let frame = packed(&CLIENT, &long_tells(SESSION.0)[..6]);
    rig.proto.handle_frame(at_ms(1), LINK, Lane::Data, &frame).expect("well formed");
    let (ingress, worker) = (rig.ingress(), shard().index.0 % 2);
    let verdicts = [(Verdict::Busy, 0), (Verdict::BadMessage, 3)].map(|(verdict, position)| {
        let body = VerdictBody { position, fault: 0, worker, kind: 3 };
        Envelope::verdict(&ingress[position as usize], verdict, body, Hlc(1))
    });
    rig.proto.handle_egress(at_ms(2), DEVICE, &verdicts);
    rig.proto.handle_ingress_done(at_ms(2), DEVICE, WorkerIndex(worker), 6);
    let ledger = rig.proto.ledger();
    assert_eq!((ledger.client_in, ledger.ingress_done, ledger.taken_back), (6, 3, 3), "C7");
}

#[test]
fn a_stalled_worker_does_not_hold_a_frame_for_each_short_run() {
    let device = DeviceConfig { workers: 2, members: 1, ingress_capacity: 4096, sets_max: usize::MAX };
    let (mut rig, mut held) = (Rig::with_device(device), Queue::default());
    // Each frame repeats the messages before it, and adds one.
    let mut wide = Envelope::new(message().from(), message().to(), 3, Flags::NONE, &[1; 32]).expect("fits");
    wide.hlc = message().hlc;
    for count in 1..=1_500 {
        rig.proto.handle_frame(at_ms(1), LINK, Lane::Data, &packed(&CLIENT, &vec![wide; count])).expect("well formed");
        rig.proto.poll_ingress(DEVICE, &mut held, 1000);
    }
    let bytes = rig.proto.take_run_stats().buffer_bytes;
    assert!(held.len() == 1_500 && bytes < 17 << 20, "C9: {bytes} bytes for {} messages", held.len());
}

#[test]
fn a_worker_may_queue_as_much_as_it_has_just_finished() {
    // Frames of 8 tells, for a worker that is allowed 8.
    let accepted = |pause_ms: u64| {
        let mut rig = Rig::new();
        let tell = |rig: &mut Rig, ms, number: u64| {
            let frame = frame_at(&CLIENT, 1, 1 + 8 * number, &[message(); 8]);
            rig.proto.handle_frame(at_ms(ms), LINK, Lane::Data, &frame).expect("well formed");
        };
        for number in 0..5 {
            tell(&mut rig, 1, number);
            assert_eq!(rig.ingress().len(), 8);
            rig.proto.handle_ingress_done(at_ms(1), DEVICE, WorkerIndex(shard().index.0 % 2), 8 * (number + 1));
        }
        (5..15).for_each(|number| tell(&mut rig, 1 + pause_ms, number));
        rig.proto.ledger().pending_now
    };
    assert_eq!([0, 40, 70].map(accepted), [40, 40, 8]);
}

/// A run of one message that joins its trunk, and then these rows.
fn joining(epoch: u64, rows: &[Envelope]) -> Vec<u8> {
    let mut frame = Vec::new();
    let mut writer = DeliverWriter::for_version(&mut frame, PROTOCOL_MAX, &CLIENT);
    let run = RunHeader { shard: shard(), count: 1, generation: 1, attempt: 1, epoch: Epoch(epoch), first_seq: 1 };
    writer.run(&run, (&tells(77)[..1], &[]));
    writer.join();
    writer.run(&RunHeader { shard: ShardId::new(SetId(1), TRUNK), count: rows.len() as u32, ..run }, (rows, &[]));
    writer.finish();
    frame
}

#[test]
fn rows_of_a_trunk_get_the_session_of_their_link_and_reach_only_attached_shards() {
    let other = (0..).find(|&key| shard_of(ActorId::new(SetId(1), key)) != shard()).expect("there are several");
    let changes: [&dyn Fn(&mut Envelope); 3] = [&|_| {}, &|it| it.from_key = 78 << 32, &|it| it.from_set = 1];
    for change in changes {
        let mut rows = tells(77)[1..].to_vec();
        change(&mut rows[3]);
        rows.insert(2, Envelope { to_key: other, ..rows[0] });
        assert_eq!(through_trunk(&joining(1, &rows)), tells(SESSION.0));
        assert_eq!(through_trunk(&joining(2, &rows)), [], "C2: the run that joins is for another residence");
    }
    let stray = Envelope { to_set: 2, ..tells(77)[1] };
    assert_eq!(through_trunk(&joining(1, &[stray]))[1].to_set, SetId::NONE.0, "C11: only the trunk's set is checked");
}

fn through_trunk(frame: &[u8]) -> Vec<Envelope> {
    let mut rig = Rig::new();
    rig.proto.handle_frame(at_ms(1), LINK, Lane::Data, frame).expect("well formed");
    rig.ingress()
}

#[test]
fn an_older_version_has_no_trunks() {
    let frame = joining(1, &tells(77));
    assert!(decode_at(TRUNKS_SINCE, &frame).is_ok());
    assert!(decode_at(TRUNKS_SINCE - 1, &frame).is_err_and(|error| error.is_of_versions()));
}

#[test]
fn a_frame_that_joins_again_and_again_is_searched_once() {
    let mut frame = Vec::new();
    let mut writer = DeliverWriter::for_version(&mut frame, PROTOCOL_MAX, &CLIENT);
    let run = RunHeader { shard: shard(), count: 1, generation: 1, attempt: 1, epoch: Epoch(1), first_seq: 1 };
    for _ in 0..100 {
        writer.run(&run, (&tells(77)[..1], &[]));
        writer.join();
    }
    writer.finish();
    let mut rig = Rig::new();
    rig.proto.handle_frame(at_ms(1), LINK, Lane::Data, &frame).expect("well formed");
    assert_eq!((rig.ingress().len(), rig.proto.take_run_stats().trunks.detached), (1, 1));
}

#[test]
fn a_worker_that_falls_behind_steadily_is_taken_off_the_trunk() {
    let (mut rig, slow) = (Rig::new(), tells(77)[0]);
    let worker_of = |tell: &Envelope| WorkerIndex(shard_of(tell.to()).index.0 % 2);
    let mut fast = slow;
    while worker_of(&fast) == worker_of(&slow) {
        fast.to_key += 1;
    }
    let run =
        |shard, count, first_seq| RunHeader { shard, count, generation: 1, attempt: 1, epoch: Epoch(1), first_seq };
    let mut detached = None;
    // Every 50 ms one worker gets four rows and finishes one. The other finishes its two at once.
    for step in 0..20 {
        let (now, mut frame) = (at_ms(50 * step), Vec::new());
        let mut writer = DeliverWriter::for_version(&mut frame, PROTOCOL_MAX, &CLIENT);
        for tell in [slow, fast].into_iter().filter(|_| step == 0) {
            writer.run(&run(shard_of(tell.to()), 1, 1), (&[tell], &[]));
            writer.join();
        }
        for first_seq in [6 * step + 1, 6 * step + 4] {
            writer.run(&run(ShardId::new(SetId(1), TRUNK), 3, first_seq), (&[slow, slow, fast], &[]));
        }
        writer.finish();
        rig.proto.handle_frame(now, LINK, Lane::Data, &frame).expect("well formed");
        rig.ingress();
        rig.proto.handle_ingress_done(now, DEVICE, worker_of(&slow), step);
        rig.proto.handle_ingress_done(now, DEVICE, worker_of(&fast), 3 + 2 * step);
        rig.proto.handle_timeout(now);
        let trunks = rig.proto.take_run_stats().trunks;
        detached = detached.or((trunks.detached > 0).then_some((50 * step, trunks.detached, trunks.channels)));
    }
    assert_eq!(detached, Some((300, 1, 1)));
}
