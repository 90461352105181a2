//! Records of invocations: which ones every kind of device writes, what they hold, and what happens when nobody takes them.

use std::collections::BTreeMap;

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::span::*;
use ringfleet_abi::{ActorId, Control, DeadReason, Envelope, Failure, Flags, KeySpace, RestartMode, Status};
use ringfleet_actor::table::bytes_of;
use ringfleet_actor::{Fault, Message as _};
use ringfleet_gpu::CpuDeviceConfig;

use super::actors::*;
use super::hot::{self, Act};
use super::readers::{Describe, GRIDS, NUMBERS, RATES, Rate};
use super::rig::{Rig, Set};
use super::tables::{shared, slot_of};
use super::{EIGHT, STREAM_SLOTS, rigs, rigs_with};
use crate::emulated;

fn traced(mut slots: Vec<Envelope>) -> Vec<Envelope> {
    slots.iter_mut().for_each(|slot| slot.set_flags(slot.flags().with(Flags::TRACE)));
    slots
}

fn words(bytes: &[u8]) -> Vec<u64> {
    bytes.chunks(8).map(bytemuck::pod_read_unaligned).collect()
}

impl Rig {
    fn probe(&mut self, set: Set, key: Option<u64>, is_on: bool) {
        self.submit(Control::Probe { set: set.id, key, is_on });
        self.commit_routes();
    }

    /// The records since the last call, and how many were lost. A snapshot's answer follows the records of its shard.
    fn spans(&mut self, set: Set) -> (Vec<u8>, u64) {
        let mut statuses = std::mem::take(&mut self.statuses);
        for index in 0..set.shards.min(2) {
            self.snapshot(set.shard(index));
            statuses.append(&mut self.statuses);
        }
        let (mut by_worker, mut lost) = (BTreeMap::<_, Vec<u8>>::new(), 0);
        for status in statuses {
            match status {
                Status::Spans(piece) => by_worker.entry(piece.worker.0).or_default().extend(piece.bytes()),
                Status::SpansLost { count } => lost += count,
                _ => {}
            }
        }
        (by_worker.into_values().flatten().collect(), lost)
    }
}

/// By their timestamps.
fn records((bytes, lost): &(Vec<u8>, u64)) -> Vec<SpanRecord<'_>> {
    let mut records: Vec<_> = SpanRecord::all(bytes).collect();
    assert_eq!((records.iter().map(|record| record.bytes.len()).sum::<usize>(), *lost), (bytes.len(), 0));
    records.sort_by_key(|record| record.head.hlc);
    records
}

/// The one that sent the message of `child`, with that send.
fn parent<'a>(all: &[SpanRecord<'a>], child: &SpanRecord<'_>) -> Option<(SendHead, &'a [u8])> {
    let sends = all.iter().filter(|record| record.head.to() == child.head.from()).flat_map(SpanRecord::sends);
    sends.filter(|(stamp, ..)| *stamp == child.head.sent).map(|(_, send, payload)| (send, payload)).next()
}

#[test]
fn a_traced_message_and_all_that_it_causes_are_recorded_and_nothing_else() {
    let left = 5;
    for mut rig in rigs() {
        let set = rig.deploy("test.scribe", EIGHT, 2, 8);
        let stream = |from| set.tell(from, &Stream { to: 5, left });
        rig.run(&[stream(1), traced(stream(0)), stream(6)].concat(), 3 * left * (1 + STREAM_SLOTS));
        let spans = rig.spans(set);
        let all = records(&spans);
        assert_eq!(all.len() as u64, 4 * left);
        assert_eq!((all[0].head.to_key, all[0].head.from().as_client().is_some()), (0, true));
        assert_eq!(words(all[0].payload), [5, left]);
        for record in &all[1..] {
            let (send, payload) = parent(&all, record).expect("a parent");
            assert_eq!((send.key, send.kind, payload), (record.head.to_key, record.head.kind, record.payload));
            assert_eq!((send.how(), send.detail), (SEND_TELL, fnv1a32(b"test.scribe")));
            assert!(record.head.is_traced() && record.head.hlc > record.head.sent && record.state.is_empty());
        }
        let blob = all.iter().rfind(|record| record.head.kind == Blob::KIND).expect("a blob");
        assert_eq!(words(blob.payload), Vec::from_iter(1..=64));

        let echo = Echo { words: [3; 13] };
        let out = rig.run(&traced(set.ask(2, 9, &echo)), 4);
        let spans = rig.spans(set);
        let sends = records(&spans)[0].sends().map(|(stamp, send, payload)| (stamp, send.how(), words(payload)));
        let expected = [(out[0].hlc, SEND_PUBLISH, vec![3; 13]), (out[4].hlc, SEND_REPLY, vec![3; 13])];
        assert_eq!(Vec::from_iter(sends), expected);
    }
}

#[test]
fn a_trace_goes_through_timers_and_broadcasts_and_shows_faults_and_dead_letters() {
    for mut rig in rigs() {
        let (tallies, scribes) = (rig.deploy("test.tally", EIGHT, 2, 8), rig.deploy("test.scribe", EIGHT, 2, 8));
        rig.push(&traced(tallies.tell(6, &Later { delay_ms: 1 })));
        rig.counts("the timer", |total| total.handled == 2);
        let spans = rig.spans(tallies);
        let all = records(&spans);
        let (timer, _) = parent(&all, &all[1]).expect("the timer");
        assert_eq!((all.len(), timer.how(), timer.detail, words(all[1].payload)), (2, SEND_TIMER, 1, vec![99]));

        rig.run(&tallies.tell(1, &Mark { number: 1 }), 1);
        rig.run(&traced(scribes.tell(0, &Shout { to: 0 })), 3 + 2 * (2 + 1) + (2 + 2));
        let spans = rig.spans(tallies);
        let all = records(&spans);
        let mut heard = Vec::from_iter(all.iter().filter(|record| record.head.to_set == tallies.id.0));
        heard.sort_by_key(|record| record.head.to_key);
        let heard = heard.iter().map(|it| (it.head.to_key, parent(&all, it).map(|(send, _)| send.how())));
        assert_eq!((Vec::from_iter(heard), all.len()), (vec![(1, Some(SEND_BROADCAST)), (6, Some(SEND_BROADCAST))], 6));

        rig.run(&traced(tallies.tell(1, &Divide { by: 0 })).repeat(2), 0);
        let spans = rig.spans(tallies);
        let ends = records(&spans).into_iter().map(|it| (it.head.has(SPAN_DEAD), it.head.dead, it.head.failure));
        let failure = Failure { fault: Fault::DivideByZero.code(), site: DIVISION_LINE };
        assert_eq!(Vec::from_iter(ends), [(true, DeadReason::ActorFailed.code(), 0), (false, 0, failure.pack())]);
    }
}

#[test]
fn a_watched_actor_shows_each_state_and_a_kept_set_the_versions_of_its_tables() {
    for mut rig in rigs() {
        let set = rig.deploy("test.tally", KeySpace::Hashed, 2, 8);
        let marks = |number| set.tell_each(&[3, 4, 5], &Mark { number });
        rig.run(&marks(1), 3);
        rig.probe(set, Some(4), true);
        rig.run(&[marks(2), marks(3), set.tell(4, &Quit {})].concat(), 7);
        rig.probe(set, Some(4), false);
        rig.run(&marks(4), 3);
        let spans = rig.spans(set);
        let all = records(&spans);
        assert!(all.iter().all(|it| it.head.to() == ActorId::new(set.id, 4) && it.head.has(SPAN_WATCHED)));
        let states = all.iter().map(|it| (words(&it.state[..16]), it.head.has(SPAN_STOPPED)));
        let (second, third) = (vec![super::digest([1, 2]), 11], vec![super::digest([1, 2, 3]), 11]);
        assert_eq!(Vec::from_iter(states), [(second, false), (third.clone(), false), (third, true)]);
        assert!(all.windows(2).all(|pair| pair[1].head.before == pair[0].head.last()));

        let set = rig.deploy("test.reader", EIGHT, 2, 8);
        let rate = Rate { is_active: true, bands: [[0; 3]; 2], cents: 0, scale: 0.0 };
        let tables = [shared(NUMBERS, 7, &[0; 8]), shared(RATES, 8, &bytes_of(&[rate])), shared(GRIDS, 9, &[0; 15])];
        (1..).zip(&tables).for_each(|(ticket, table)| rig.switch(set, ticket, table));
        rig.probe(set, None, true);
        rig.run(&set.ask(7, 1, &Describe {}), 1);
        let spans = rig.spans(set);
        let (record, mut versions) = (records(&spans)[0], [0; 3]);
        tables.iter().zip(7..).for_each(|(it, version)| versions[usize::from(slot_of(set, it.data().tag()))] = version);
        assert!(record.head.has(SPAN_KEPT) && !record.head.is_traced() && record.tables().eq(versions));
    }
}

/// A GPU has a path of its own for them.
#[test]
fn a_hot_actors_traced_messages_are_recorded() {
    for mut rig in hot::rigs() {
        let set = hot::deploy(&mut rig, "test.hub", RestartMode::Stop);
        let act = |value| set.tell(1, &Act { op: 0, sends: 1, value });
        let slots = Vec::from_iter((0..4000).flat_map(|it| if it % 1000 == 700 { traced(act(it)) } else { act(it) }));
        let out = hot::finish(&mut rig, &slots);
        let spans = rig.spans(set);
        let recorded = records(&spans).into_iter().map(|it| (words(it.payload)[1], it.head.last()));
        let expected = [700, 1700, 2700, 3700].map(|at| (at as u64, out[at].hlc));
        assert_eq!(Vec::from_iter(recorded), expected);
        assert_eq!(out.iter().filter(|slot| slot.flags().has(Flags::TRACE)).count(), 4);
    }
}

/// The streams leave 19 MB of records on one worker, which is more than any device buffers (C9). A device process buffers the most:
/// 8 MiB in the worker, and up to 8 MiB that the process had taken from the worker when its ring of statuses became full.
#[test]
fn records_that_nobody_takes_are_counted_as_lost_but_those_of_provenance_wait() {
    let (left, blob) = (12_000, Blob { words: [1; 64] });
    for mut rig in rigs_with(CpuDeviceConfig::DEFAULT) {
        let set = rig.deploy("test.scribe", EIGHT, 2, 8);
        let streams = set.tell_each(&[0, 1, 2], &Stream { to: 3, left: left / 3 });
        rig.takes_statuses = false;
        rig.push(&traced(streams.clone()));
        rig.counts("the streams", |total| total.handled == left * (1 + STREAM_SLOTS));
        rig.takes_statuses = true;
        rig.until("the loss", |rig| rig.statuses.iter().any(|status| matches!(status, Status::SpansLost { .. })));
        // No capture in between: it would tell the worker that the buffer has room again.
        rig.push(&streams);
        rig.counts("untraced streams", |total| total.handled == 2 * left * (1 + STREAM_SLOTS));
        rig.push(&traced(set.tell(3, &blob)));
        rig.counts("a traced message", |total| total.handled == 2 * left * (1 + STREAM_SLOTS) + 16);
        let (bytes, lost) = rig.spans(set);
        assert!(lost > 0 && SpanRecord::all(&bytes).count() as u64 + lost == 4 * left + 1, "{lost} lost");
        assert!(SpanRecord::all(&bytes).any(|record| words(record.payload) == blob.words), "the last record is lost");

        rig.probe(set, None, true);
        rig.takes_statuses = false;
        rig.push(&streams);
        let (mut last, mut looks) = (rig.device.total().handled, 0);
        rig.until("the worker to wait", |rig| {
            let handled = rig.device.total().handled;
            looks = if std::mem::replace(&mut last, handled) == handled { looks + 1 } else { 0 };
            looks > 100
        });
        rig.takes_statuses = true;
        rig.push(&set.tell(3, &blob));
        rig.counts("the streams", |total| total.handled == 3 * left * (1 + STREAM_SLOTS) + 32);
        assert_eq!(records(&rig.spans(set)).len() as u64, 4 * left + 1);
    }
}

#[test]
#[ignore = "full tier: emulator"]
fn full_emulator_spans() {
    let tests = [
        "a_traced_message_and_all_that_it_causes_are_recorded_and_nothing_else",
        "a_trace_goes_through_timers_and_broadcasts_and_shows_faults_and_dead_letters",
        "a_watched_actor_shows_each_state_and_a_kept_set_the_versions_of_its_tables",
        "a_hot_actors_traced_messages_are_recorded",
        "records_that_nobody_takes_are_counted_as_lost_but_those_of_provenance_wait",
    ];
    emulated::run(1, module_path!(), &tests);
    emulated::run(2, module_path!(), &tests[..3]);
}
