//! Provenance: what a search finds, what expires, and that its first format stays readable.

use std::collections::BTreeMap;

use bytemuck::bytes_of;
use ringfleet_abi::Hlc;
use ringfleet_abi::span::{SEND_HOW_SHIFT, SEND_PUBLISH, SEND_TELL, SendHead, SpanHead, SpanRecord};
use ringfleet_proto::control::spans::{Search, SpanBatch, SpanSet};

use super::*;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/store-2-provenance");
const HOUR_MS: u64 = 3_600_000;
/// The beginning of an hour.
const START_MS: u64 = 490_000 * HOUR_MS;

/// Its one send has the next timestamp.
fn record(key: u64, ms: u64, how: u16) -> Vec<u8> {
    let hlc = Hlc::from_wall_ms(START_MS + ms).0;
    let head = SpanHead { to_key: key, to_set: 3, hlc, bytes: 144, tables: 1, sends: 1, ..SpanHead::default() };
    let send = SendHead { key: 5, detail: 6, kind: 7, shape: how << SEND_HOW_SHIFT | 16 };
    [bytes_of(&head), &[2; 16], bytes_of(&send), b"what was sent..."].concat()
}

fn batch(set: &str, keep_ms: u64, records: Vec<u8>) -> SpanBatch {
    let sets = vec![SpanSet {
        set: 3,
        tag: 4,
        name: set.into(),
        ty: None,
        tables: vec!["rules".into()],
        versions: Vec::new(),
    }];
    SpanBatch { node: "n1".into(), sets, keep_ms, records, ..SpanBatch::default() }
}

async fn write(store: &Store, set: &str, keep_ms: u64, records: &[Vec<u8>]) {
    let segment =
        ProvenanceSegment::new(ProvenanceHome { cluster: "c", set }, (7, 1), &batch(set, keep_ms, records.concat()));
    store.write_provenance(&segment, false).await.unwrap();
}

/// When the invocation ran that sent the latest such message.
async fn find(store: &Store, set: &str, key: u64, ms: Option<u64>, is_publish: bool) -> Option<u64> {
    let stamp = ms.map(|ms| Hlc::from_wall_ms(START_MS + ms).0 + 1);
    let search = Search {
        set: set.into(),
        key,
        first: stamp.unwrap_or(0),
        last: stamp.unwrap_or(u64::MAX),
        is_publish,
        with_deleted: false,
    };
    let (found, batch) = store.find_provenance("c", &search).await.unwrap()?;
    let head = SpanRecord::parse(&batch.records).unwrap().head;
    assert_eq!((head.to_key, head.last(), &batch.sets[0].name[..]), (key, found, set));
    Some(Hlc(head.hlc).wall_ms() - START_MS)
}

#[test]
fn a_copy_has_the_sets_and_hours_that_it_names_and_expires_like_the_original() {
    run(async |env, from, _| {
        for (set, ms) in [("a", 5), ("a", HOUR_MS + 5), ("shop/a", 5)] {
            write(&from, set, HOUR_MS, &[record(1, ms, SEND_PUBLISH)]).await;
        }
        let to = Store::open(&env, Arc::new(MemoryBackend::default())).await.unwrap();
        let seen = async || {
            [
                find(&to, "a", 1, Some(5), true).await,
                find(&to, "a", 1, None, true).await,
                find(&to, "shop/a", 1, None, true).await,
            ]
        };
        to.copy_provenance(&from, "c", Some(&["a".to_owned()]), START_MS + HOUR_MS).await.unwrap();
        assert_eq!(seen().await, [None, Some(HOUR_MS + 5), None]);
        to.copy_provenance(&from, "c", None, 0).await.unwrap();
        assert_eq!(seen().await, [Some(5), Some(HOUR_MS + 5), Some(5)]);
        assert_eq!(to.expire_provenance("c", &BTreeMap::new(), START_MS + 3 * HOUR_MS).await, Ok(3));
    });
}

#[test]
fn a_search_finds_the_sender_of_a_message_across_minutes_and_hours() {
    run(async |_, store, _| {
        // A segment lies in the minute of its last record.
        write(&store, "a", HOUR_MS, &[record(1, 59_500, SEND_PUBLISH), record(2, 60_500, SEND_TELL)]).await;
        write(&store, "a", HOUR_MS, &[record(2, HOUR_MS - 1, SEND_PUBLISH), record(1, HOUR_MS, SEND_TELL)]).await;
        write(&store, "t/a", HOUR_MS, &[record(1, 2 * HOUR_MS, SEND_PUBLISH)]).await;
        for (set, key, ms, is_publish, found) in [
            ("a", 1, Some(59_500), true, Some(59_500)),
            ("a", 1, Some(59_501), true, None),
            ("a", 2, Some(60_500), false, Some(60_500)),
            ("a", 2, Some(60_500), true, None),
            ("a", 2, Some(HOUR_MS - 1), true, Some(HOUR_MS - 1)),
            ("a", 1, None, true, Some(59_500)),
            ("a", 1, None, false, Some(HOUR_MS)),
            ("a", 3, None, false, None),
            ("t/a", 1, None, true, Some(2 * HOUR_MS)),
            ("t", 1, None, true, None),
        ] {
            assert_eq!(find(&store, set, key, ms, is_publish).await, found, "{set} {key} {ms:?} {is_publish}");
        }
    });
}

#[test]
fn an_hour_is_deleted_once_all_of_it_is_older_than_its_sets_retention() {
    run(async |_, store, backend| {
        let before = backend.objects().len();
        for set in ["deleted", "longer", "shorter"] {
            write(&store, set, 3 * HOUR_MS, &[record(1, 5, SEND_PUBLISH)]).await;
        }
        let keep_ms = BTreeMap::from([("longer".to_owned(), 5 * HOUR_MS), ("shorter".to_owned(), 1_000)]);
        for (hours, set) in [(2, "shorter"), (4, "deleted"), (6, "longer")] {
            let now_ms = START_MS + hours * HOUR_MS;
            assert_eq!(store.expire_provenance("c", &keep_ms, now_ms - 1).await.unwrap(), 0);
            assert_eq!(find(&store, set, 1, None, true).await, Some(5));
            assert_eq!(store.expire_provenance("c", &keep_ms, now_ms).await.unwrap(), 1);
            assert_eq!(find(&store, set, 1, Some(5), true).await, None);
        }
        assert_eq!(backend.objects().len(), before);
    });
}

#[test]
fn the_first_format_of_provenance_is_read() {
    run(async |env, _, _| {
        let store = Store::attach(&env, Location::Folder(FIXTURE.into()).backend().unwrap()).await.unwrap();
        let search =
            Search { set: "a".into(), key: 1, first: 0, last: u64::MAX, is_publish: true, with_deleted: false };
        let (_, found) = store.find_provenance("c", &search).await.unwrap().unwrap();
        assert_eq!(found, batch("a", HOUR_MS, record(1, 5, SEND_PUBLISH)));
    });
}
