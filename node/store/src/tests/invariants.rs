//! What no reader could use stops its writer, and is an error where it is found in the store with a valid checksum.

use ringfleet_proto::control::topics::{Home, SegmentId, StoredTopic, TopicLog, TopicSpec};

use super::*;
use crate::index::Index;

/// Changes an object without breaking its checksum.
pub(super) async fn forge(store: &Store, key: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut object = store.get(key, None).await.unwrap().to_vec();
    object.truncate(object.len() - 8);
    change(&mut object);
    object.extend(frame::checksum(&object).to_le_bytes());
    store.put(key, object.into()).await.unwrap();
}

fn is_corrupt<T>(read: Result<T, StoreError>, words: &str) -> bool {
    read.is_err_and(|error| matches!(error, StoreError::Corrupt { .. }) && error.to_string().contains(words))
}

fn one_message() -> TopicSegment {
    TopicSegment::new(SegmentId::default(), Vec::new(), &vec![message(1)].into(), ringfleet_runs::Forms::Short)
}

/// A page of entries, of which one skips an offset.
fn topic_with_a_hole() -> StoredTopic {
    let mut log = TopicLog { home: Some(Home { prefix: PREFIX.into(), ..Home::default() }), ..TopicLog::default() };
    (0..64).for_each(|_| log.append(one_message().segment, 0));
    log.tail[9].offset += 1;
    let (id, timeline, restored_from, era, origin, subscribers) = Default::default();
    StoredTopic { spec: TopicSpec::new("t"), id, timeline, restored_from, era, log, committed: 64, origin, subscribers }
}

#[test]
#[should_panic(expected = "C5: a recovery can read the index")]
fn a_part_with_a_shard_twice_is_not_written() {
    run(async |_, store, _| {
        let mut part = part(&[noise(1, 64), noise(2, 64)]);
        part.shards[1].shard = shard(0);
        Group::default().checkpoint(&store, 10, &part).await;
    });
}

#[test]
#[should_panic(expected = "C5: no recovery could read these key texts")]
fn malformed_key_texts_are_not_acknowledged() {
    run(async |_, store, _| {
        let mut records = records(1);
        records[0].key_texts = vec![200];
        store.journal(&stream(2, 0)).append(&records).await.unwrap();
    });
}

#[test]
#[should_panic(expected = "C5: the offsets of topic t have no holes")]
fn a_page_with_a_hole_is_not_written() {
    run(async |_, store, _| store.write_topic_pages(&topic_with_a_hole()).await.unwrap());
}

#[test]
#[should_panic(expected = "C5: only the oldest retained checkpoint")]
fn nothing_is_collected_by_checkpoints_in_the_wrong_order() {
    run(async |_, store, _| {
        let retained = [20, 10].map(|id| CheckpointRef { prefix: PREFIX.into(), id, digest: 0, time_ms: 0 });
        store.collect(&retained).await.unwrap();
    });
}

#[test]
fn an_index_that_breaks_an_invariant_is_corrupt() {
    type Damage = fn(&mut Index);
    let cases: [(Damage, &str); 4] = [
        (|index| index.shards.swap(0, 1), "out of order"),
        (|index| index.shards[0].image.blobs[0].checkpoint = 11, "later checkpoint"),
        (|index| index.shards[0].image.blobs[0].checkpoint = 9, "names no parent"),
        (|index| index.channels[1].envelopes = 1, "more messages in flight"),
    ];
    for (damage, words) in cases {
        run(async |_, store, _| {
            let part = Group::default().checkpoint(&store, 10, &part(&[noise(1, 64), noise(2, 64)])).await;
            let key = keys::index(PREFIX, 10, part.incarnation);
            let (mut index, _) = frame::decode::<Index>(&key, &store.get(&key, None).await.unwrap()).unwrap();
            damage(&mut index);
            let object = frame::encode(&index, &[]);
            let part = PartRef { digest: frame::digest(&object), ..part };
            store.put(&key, object).await.unwrap();
            let read = async { store.read_part(&manifest(10, part, Vec::new()), &part).await?.channels().await };
            assert!(is_corrupt(read.await, words), "{words}");
        });
    }
}

#[test]
fn messages_that_no_header_or_log_accounts_for_are_corrupt() {
    run(async |_, store, _| {
        store.journal(&stream(2, 0)).append(&records(1)).await.unwrap();
        forge(&store, &keys::segment(&stream(2, 0), 0), |object| object.extend(bytemuck::bytes_of(&message(2)))).await;
        assert!(is_corrupt(store.read_segment(&stream(2, 0), 0).await, "more messages than its header"));

        let (topic, mut segment) = (topic_with_a_hole(), one_message());
        let home = topic.log.home.clone().unwrap();
        store.write_topic_segment(PREFIX, home.folder, &segment).await.unwrap();
        assert!(store.read_topic_segment(&home, segment.segment).await.is_ok());
        segment.segment.messages = 2;
        assert!(is_corrupt(store.read_topic_segment(&home, segment.segment).await, "another number of messages"));

        let manifest =
            CheckpointManifest { parts: vec![], topics: vec![topic], ..manifest(10, PartRef::default(), vec![]) };
        store.write_manifest(&manifest).await.unwrap();
        assert!(is_corrupt(store.find(PREFIX, 10).await, "has a hole"));
    });
}
