//! Journal segments of formats 2 and 3.

use ringfleet_abi::{Flags, KeySpace};
use ringfleet_runs::{Forms, Guard, Queue, Run, ShardKeys};

use super::*;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/store-2");
pub(super) const LONG_FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/store-3");

fn tells(keys: std::ops::Range<u64>) -> Vec<Envelope> {
    let from = ringfleet_abi::ActorId::client(ringfleet_abi::SessionId(5), 0);
    let to = |key| ringfleet_abi::ActorId::new(shard(1).set, key);
    keys.map(|key| Envelope::new(from, to(key), 3, Flags::NONE, &key.to_le_bytes()).unwrap()).collect()
}

fn record(envelopes: Queue) -> JournalRecord {
    JournalRecord {
        shard: shard(1),
        epoch: 4,
        session: 5,
        generation: 2,
        last_seq: 300,
        envelopes,
        key_texts: Vec::new(),
        producers: Vec::new(),
    }
}

/// Runs, a long message between them, and a record without messages.
pub(super) fn records() -> Vec<JournalRecord> {
    let mut messages = Queue::default();
    messages.push_run(Run::of(&tells(0..100)));
    messages.extend(tells(7..8)[0].split(&[9; 70]));
    messages.push_run(Run::of(&tells(100..200)));
    vec![record(messages), record(Queue::default())]
}

#[test]
fn a_stream_changes_to_packed_segments_and_both_kinds_replay_alike() {
    run(async |_, store, _| {
        let mut writer = store.journal(&stream(2, 0));
        writer.append(&records()).await.unwrap();
        let plain_bytes = writer.last_bytes();
        writer.pack(Forms::Short);
        writer.append(&records()).await.unwrap();
        assert!(writer.last_bytes() < plain_bytes / 2, "{} of {plain_bytes} bytes", writer.last_bytes());
        for number in 0..2 {
            assert_eq!(store.read_segment(&stream(2, 0), number).await, Ok(records()));
        }
    });
}

#[test]
fn a_message_that_its_guard_rejected_is_not_replayed() {
    run(async |_, store, _| {
        let keys = ShardKeys::new(KeySpace::Dense { count: 200 }, 2, shard(1).index);
        let guard = Guard { shard: shard(1), keys, flags: Flags::NONE, is_client: true };
        let (mut messages, mut writer) = (Queue::default(), store.journal(&stream(2, 0)));
        messages.push_run(Run::of(&tells(90..210)).guarded(guard));
        for number in 0..2 {
            writer.append(&[record(messages.clone())]).await.unwrap();
            assert_eq!(store.read_segment(&stream(2, 0), number).await, Ok(vec![record(tells(100..200).into())]));
            writer.pack(Forms::Short);
        }
    });
}

#[test]
fn the_segments_of_format_2_are_readable() {
    run(async |env, _, _| {
        let store = Store::attach(&env, Location::Folder(FIXTURE.into()).backend().unwrap()).await.unwrap();
        assert_eq!(store.read_segment(&stream(2, 0), 0).await, Ok(records()));
    });
}

/// A run of 80-byte messages, short ones, and one of 512 bytes that is in no run.
pub(super) fn long_messages() -> Queue {
    let long = |keys, bytes: usize| -> Vec<Envelope> {
        let split = |tell: Envelope| tell.split(&vec![tell.to_key as u8 + 1; bytes]).collect::<Vec<_>>();
        tells(keys).into_iter().flat_map(split).collect()
    };
    let mut messages = Queue::default();
    messages.push_run(Run::of(&long(0..10, 80)));
    messages.push_run(Run::of(&tells(10..30)));
    messages.extend(long(30..31, 512));
    messages
}

#[test]
fn only_a_segment_with_long_messages_for_readers_of_long_runs_has_format_3() {
    run(async |_, store, _| {
        let (mut writer, short) = (store.journal(&stream(2, 0)), Queue::from(tells(0..30)));
        for (forms, messages, version) in
            [(Forms::Long, long_messages(), 3), (Forms::Long, short, 2), (Forms::Short, long_messages(), 2)]
        {
            let records = vec![record(messages)];
            writer.pack(forms);
            let number = writer.append(&records).await.unwrap();
            let object = store.get(&keys::segment(&stream(2, 0), number), None).await.unwrap();
            assert_eq!(frame::version(&object), version);
            assert_eq!(store.read_segment(&stream(2, 0), number).await, Ok(records));
        }
    });
}

#[test]
fn a_segment_of_long_runs_has_the_bytes_of_its_fixture() {
    run(async |_, store, _| {
        let (stored, records) =
            (std::fs::read(format!("{LONG_FIXTURE}/journal-segment.bin")), [record(long_messages())]);
        let mut writer = store.journal(&stream(2, 0));
        writer.pack(Forms::Long);
        writer.append(&records).await.unwrap();
        assert_eq!(store.get(&keys::segment(&stream(2, 0), 0), None).await.unwrap(), stored.unwrap());
        assert_eq!(store.read_segment(&stream(2, 0), 0).await.unwrap(), records);
    });
}
