//! A node's trunk, whose rows other threads divide, count and write, behaves as a client's.

use ringfleet_abi::{ActorId, Flags, KeySpace, SessionId};
use ringfleet_runs::Divider;

use super::*;
use crate::outbound::OutboundConfig;
use crate::outbound::tests::{A, at_ms, shard, view};
use crate::wire::{Answer, Frame, PROTOCOL_MAX, decode_at};

const SET: SetId = SetId(1);

fn messages(keys: Range<u64>, bytes: usize) -> Vec<Envelope> {
    let of = |key| Envelope::new(ActorId::new(SET, 0), ActorId::new(SET, key), 1, Flags::NONE, &[]).unwrap();
    keys.flat_map(|key| of(key).split(&vec![key as u8 | 1; bytes]).collect::<Vec<_>>()).collect()
}

/// Each slot that is sent now, with the shard and the sequence number that its run gives it.
fn sent(outbound: &mut Outbound) -> Vec<(ShardIndex, u64, Envelope)> {
    let (mut frames, mut slots) = (Vec::new(), Vec::new());
    loop {
        let mut frame = Vec::new();
        if !outbound.source.is_client()
            && let Some((_, rows)) = outbound.poll_rows(0)
        {
            frames.extend(rows);
        } else if outbound.poll_frame(0, &mut frame).is_some() {
            frames.push(frame);
        } else {
            break;
        }
    }
    for frame in frames {
        assert!(frame.len() <= crate::limits::FRAME_BYTES_MAX);
        let Ok(Frame::Deliver(deliver)) = decode_at(PROTOCOL_MAX, &frame) else { panic!("a frame of messages") };
        for run in deliver.runs() {
            let numbered = run.envelopes(0).zip(run.header.first_seq..);
            slots.extend(numbered.map(|(slot, seq)| (run.header.shard.index, seq, slot)));
        }
    }
    slots
}

/// Both channels have joined with a message, which has been handled.
fn joined(source: Source) -> Outbound {
    let mut outbound = Outbound::new(source, OutboundConfig::default());
    outbound.set_trunk_shards_min(2);
    outbound.handle_view(at_ms(0), &view(10, A, 1, &[A]));
    outbound.peer_up(at_ms(0), A, PROTOCOL_MAX);
    for index in 0..2 {
        let key = KeySpace::Hashed.key_in(2, ShardIndex(index)).unwrap();
        outbound.enqueue(shard(index), &messages(key..key + 1, 8)[0]).unwrap();
    }
    assert_eq!((sent(&mut outbound).len(), outbound.channels_in_trunks()), (2, 2));
    (0..2).for_each(|index| outbound.handle_answer(at_ms(1), A, &ack(shard(index), 1)));
    outbound
}

fn ack(shard: ShardId, through: u64) -> Answer {
    Answer::Ack { shard, generation: 1, accepted_through: through, handled_through: through }
}

#[test]
fn rows_that_other_threads_divide_count_and_write_give_the_same_runs_and_positions() {
    for bytes in [8_usize, 80, 512] {
        let (mut client, mut node) = (joined(Source::Client(SessionId(1))), joined(Source::Node(Incarnation(7))));
        let (mut divider, stride) = (Divider::default(), bytes.div_ceil(32) as u64);
        let mut step = |keys: Range<u64>, answer: Answer| {
            let run = Run::of(&messages(keys, bytes));
            let ahead = divider.divide(SET, &run);
            let rests =
                [client.enqueue_mixed(SET, run.clone(), |_, _, _| {}), node.enqueue_divided(SET, run, Some(ahead))];
            let [expected, rest] = rests.map(|rest| rest.map(|run| run.iter().collect::<Vec<_>>()));
            assert_eq!(rest, expected);
            let [expected, seen] = [&mut client, &mut node].map(|outbound| {
                let slots = sent(outbound);
                outbound.handle_answer(at_ms(2), A, &answer);
                let positions = [0, 1].map(|index| (outbound.left(shard(index)), outbound.waiting(shard(index))));
                (slots, positions, outbound.queued(), outbound.stats().impossible_answers)
            });
            assert!(seen == expected && seen.3 == 0, "{bytes} bytes, {answer:?}: {:?}, {:?}", seen.1, expected.1);
            (seen.0.len() as u64, rest.is_some())
        };
        let trunk = ShardId::new(SET, TRUNK);
        assert_eq!(step(0..600, ack(trunk, 100 * stride)), (600 * stride, false));
        assert_eq!(step(600..1200, ack(trunk, 700 * stride)), (600 * stride, false));
        let handled = (0..700).filter(|&key| KeySpace::Hashed.shard_of(2, key) == Some(ShardIndex(1))).count() as u64;
        let busy = Answer::Busy { shard: shard(1), generation: 1, attempt: 1, at: 2 + handled * stride, certain: true };
        assert_eq!(step(1200..1300, busy), (100 * stride, false));
        assert!(step(1300..1400, ack(trunk, 900 * stride)).1, "the refused channel has left");
        assert!(step(1400..1500, ack(trunk, 1300 * stride)).1);
    }
}
