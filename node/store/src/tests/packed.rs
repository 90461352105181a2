//! Journal segments of format 2.

use ringfleet_abi::{Flags, KeySpace};
use ringfleet_runs::{Guard, Queue, Run, ShardKeys};

use super::*;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/store-2");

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
        writer.pack();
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
            writer.pack();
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
