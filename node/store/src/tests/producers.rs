//! Producers in checkpoints and journals of format 2.

use ringfleet_proto::producer::{Entry, Holder};

use super::*;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/store-2-producers");

fn entries() -> Vec<Entry> {
    let (holder, positions) = (Holder { token: 4, session: 6 }, [(0, 17), (u32::MAX, u64::MAX)].into());
    let live = Entry { name: "kafka/orders".into(), holder, era: 3, is_forgotten: false, positions };
    vec![live, Entry { name: "old".into(), holder, era: 5, is_forgotten: true, positions: [].into() }]
}

/// Only its second shard has producers.
fn fed_part() -> Part {
    let mut part = part(&[noise(1, 64), noise(2, 64)]);
    part.shards[1].producers = entries();
    part
}

/// The last has no messages.
fn fed_records() -> Vec<JournalRecord> {
    let mut records = records(1);
    records[1].producers = entries();
    let envelopes = Vec::new().into();
    records.push(JournalRecord { session: 0, generation: 0, last_seq: 0, envelopes, ..records[1].clone() });
    records
}

#[test]
fn producers_are_stored_in_a_version_that_older_readers_refuse() {
    run(async |_, store, _| {
        let mut group = Group::default();
        group.checkpoint(&store, 10, &fed_part()).await;
        store.journal(&stream(2, 0)).append(&fed_records()).await.unwrap();
        for key in [keys::index(PREFIX, 10, 7), keys::segment(&stream(2, 0), 0)] {
            assert_eq!(frame::version(&store.get(&key, None).await.unwrap()), 2, "{key}");
        }
        assert_eq!(read(&store, &group.committed[0]).await, Ok(fed_part()));
        assert_eq!(store.read_segment(&stream(2, 0), 0).await, Ok(fed_records()));
    });
}

#[test]
fn a_producer_with_a_malformed_name_is_corrupt() {
    run(async |_, store, _| {
        let (mut group, mut part, mut records) = (Group::default(), fed_part(), fed_records());
        (part.shards[1].producers[0].name, records[1].producers[0].name) = ("a b".into(), "x".repeat(300));
        group.checkpoint(&store, 10, &part).await;
        store.journal(&stream(2, 0)).append(&records).await.unwrap();
        let errors = [read(&store, &group.committed[0]).await.err(), store.read_segment(&stream(2, 0), 0).await.err()];
        assert!(
            errors.iter().all(|it| it.as_ref().is_some_and(|it| it.to_string().contains("producer"))),
            "{errors:?}"
        );
    });
}

#[test]
fn the_stored_producers_are_readable() {
    run(async |env, _, _| {
        let store = Store::attach(&env, Location::Folder(FIXTURE.into()).backend().unwrap()).await.unwrap();
        let (checkpoint, _) = store.find(PREFIX, 10).await.unwrap();
        assert_eq!(read(&store, &checkpoint).await, Ok(fed_part()));
        assert_eq!(store.read_segment(&stream(2, 0), 0).await, Ok(fed_records()));
    });
}
