//! The texts of keys in checkpoints and journals of format 2.

use ringfleet_proto::dictionary::push_text;

use super::*;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/store-2-keys");

fn list(keys: Range<u64>) -> Vec<u8> {
    let mut list = Vec::new();
    keys.for_each(|key| push_text(&mut list, format!("Zoë {:x}", mix64(key)).as_bytes()));
    list
}

/// Only its second shard has texts.
fn named_part(keys: u64) -> Part {
    let mut part = part(&[noise(1, 64), noise(2, 64)]);
    part.shards[1].key_texts = Arc::new(list(0..keys));
    part
}

fn named_records() -> Vec<JournalRecord> {
    let mut records = records(1);
    records[1].key_texts = list(3..5);
    records
}

#[test]
fn texts_are_stored_as_deltas_and_retention_keeps_their_packs() {
    run(async |_, store, _| {
        let mut group = Group::default();
        let full = group.checkpoint(&store, 10, &named_part(20_000)).await;
        let delta = group.checkpoint(&store, 20, &named_part(20_010)).await;
        assert!(delta.written_bytes < full.written_bytes / 10, "{delta:?} after {full:?}");
        store.collect(&group.committed[1..]).await.unwrap();
        assert!(store.find(PREFIX, 10).await.is_err());
        assert_eq!(read(&store, &group.committed[1]).await, Ok(named_part(20_010)));
    });
}

#[test]
fn only_objects_with_texts_have_a_version_that_older_readers_refuse() {
    run(async |_, store, _| {
        let (mut group, mut writer) = (Group::default(), store.journal(&stream(2, 0)));
        for (number, keys, records, version) in [(0, 0, records(1), 1), (1, 3, named_records(), 2)] {
            group.checkpoint(&store, 10 + number, &named_part(keys)).await;
            writer.append(&records).await.unwrap();
            for key in [keys::index(PREFIX, 10 + number, 7), keys::segment(&stream(2, 0), number)] {
                assert_eq!(frame::version(&store.get(&key, None).await.unwrap()), version, "{key}");
            }
            assert_eq!(store.read_segment(&stream(2, 0), number).await, Ok(records));
        }
    });
}

#[test]
fn a_list_that_is_not_text_is_corrupt() {
    run(async |_, store, _| {
        let (mut group, mut part, mut records) = (Group::default(), named_part(0), records(1));
        (part.shards[0].key_texts, records[0].key_texts) = (Arc::new(vec![0, 0xff]), vec![0, b'a']);
        group.checkpoint(&store, 10, &part).await;
        store.journal(&stream(2, 0)).append(&records).await.unwrap();
        let lengthen = |object: &mut Vec<u8>| *object.last_chunk_mut().unwrap() = [5, b'a'];
        invariants::forge(&store, &keys::segment(&stream(2, 0), 0), lengthen).await;
        let errors = [read(&store, &group.committed[0]).await.err(), store.read_segment(&stream(2, 0), 0).await.err()];
        assert!(
            errors.iter().all(|it| it.as_ref().is_some_and(|it| it.to_string().contains("key texts"))),
            "{errors:?}"
        );
    });
}

#[test]
fn the_stored_texts_are_readable() {
    run(async |env, _, _| {
        let store = Store::attach(&env, Location::Folder(FIXTURE.into()).backend().unwrap()).await.unwrap();
        let (checkpoint, _) = store.find(PREFIX, 10).await.unwrap();
        assert_eq!(read(&store, &checkpoint).await, Ok(named_part(3)));
        assert_eq!(store.read_segment(&stream(2, 0), 0).await, Ok(named_records()));
    });
}
