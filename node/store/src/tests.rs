//! The store's guarantees, on the memory backend and on a folder.

mod backup;
mod encryption;
mod invariants;
mod key_texts;
#[cfg(feature = "s3")]
mod minio;
mod outages;
mod packed;
mod producers;
mod provenance;
mod topics;
mod transfer;
mod unfinished;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use ringfleet_abi::hash::mix64;
use ringfleet_abi::{Envelope, Incarnation, SessionId, SetId, ShardId, ShardIndex};
use ringfleet_env::Env;
use ringfleet_proto::Source;
use ringfleet_proto::control::durability::{CheckpointManifest, CheckpointRef, PartRef, StreamRef};
use ringfleet_proto::durable::ShardImage;
use ringfleet_proto::durable::{ChannelCut, JournalRecord, Part, ShardCut};
use ringfleet_proto::wire::transfer::FilterState;

use crate::*;

const PREFIX: &str = "cluster/default-1";

fn run(test: impl AsyncFnOnce(Env, Store, MemoryBackend)) {
    let main = async |env: Env| {
        let backend = MemoryBackend::default();
        let store = Store::open(&env, Arc::new(backend.clone())).await.unwrap();
        test(env, store, backend).await;
    };
    Env::run_tokio(1, main).unwrap();
}

async fn in_folder(env: &Env, folder: &Path) -> Store {
    Store::open(env, Location::Folder(folder.into()).backend().unwrap()).await.unwrap()
}

fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    (0..bytes as u64 / 8).flat_map(|at| mix64(seed << 32 | at).to_le_bytes()).collect()
}

fn shard(index: u16) -> ShardId {
    ShardId { set: SetId(3), index: ShardIndex(index) }
}

fn message(to_key: u64) -> Envelope {
    Envelope { to_key, kind: 9, ..Envelope::default() }
}

fn part(images: &[Vec<u8>]) -> Part {
    let filters = [Source::Client(SessionId(5)), Source::Node(Incarnation(6))].map(|source| FilterState {
        source,
        generation: 2,
        handled: 41,
    });
    let cut = |(index, image): (u16, &Vec<u8>)| ShardCut {
        shard: shard(index),
        image: Arc::new(image.clone()),
        actors: 10,
        filters: filters.to_vec(),
        key_texts: Arc::default(),
        producers: Vec::new(),
    };
    let channel = |index| ChannelCut {
        shard: shard(index),
        generation: 1,
        first_seq: 8,
        envelopes: vec![message(index.into()); 2],
    };
    Part {
        incarnation: 7,
        shards: (0..).zip(images).map(cut).collect(),
        channels: vec![channel(0), channel(9)],
        ..Part::default()
    }
}

fn stream(id: u64, from: u64) -> StreamRef {
    StreamRef { prefix: PREFIX.into(), id, incarnation: 7, from }
}

fn records(last_seq: u64) -> Vec<JournalRecord> {
    let record = |session| JournalRecord {
        shard: shard(1),
        epoch: 4,
        session,
        generation: 2,
        last_seq,
        envelopes: vec![message(last_seq)].into(),
        key_texts: Vec::new(),
        producers: Vec::new(),
    };
    vec![record(5), record(6)]
}

fn manifest(id: u64, part: PartRef, streams: Vec<StreamRef>) -> CheckpointManifest {
    let (cluster, group, prefix) = ("test".into(), "default".into(), PREFIX.into());
    CheckpointManifest {
        cluster,
        group,
        prefix,
        id,
        time_ms: id,
        sets: vec![],
        parts: vec![part],
        streams,
        tables: vec![],
        packages: vec![],
        topics: vec![],
    }
}

/// One node's checkpoints, as a coordinator would commit them.
#[derive(Default)]
struct Group {
    writer: PartWriter,
    committed: Vec<CheckpointRef>,
    streams: Vec<StreamRef>,
}

impl Group {
    async fn checkpoint(&mut self, store: &Store, id: u64, part: &Part) -> PartRef {
        let last = self.committed.last().map_or(0, |last| last.id);
        let written = self.writer.write(store, PREFIX, id, last, part).await.unwrap();
        let digest = store.write_manifest(&manifest(id, written, self.streams.clone())).await.unwrap();
        self.committed.push(CheckpointRef { prefix: PREFIX.into(), id, digest, time_ms: id });
        written
    }
}

async fn read(store: &Store, checkpoint: &CheckpointRef) -> Result<Part, StoreError> {
    let manifest = store.read_manifest(checkpoint).await?;
    let reader = store.read_part(&manifest, &manifest.parts[0]).await?;
    let mut shards = Vec::new();
    for shard in reader.shards() {
        shards.push(reader.shard(shard).await?);
    }
    Ok(Part {
        captured_ms: None,
        incarnation: reader.incarnation(),
        shards,
        channels: reader.channels().await?,
        types: reader.types().to_vec(),
    })
}

#[test]
fn a_shard_that_changes_everywhere_is_only_sampled_and_gets_deltas_again_when_it_rests() {
    run(async |_, store, _| {
        let (mut group, mut shares) = (Group::default(), Vec::new());
        for (id, seed) in (10..).zip([1, 2, 2, 3, 4, 4, 4]) {
            let part = part(&[noise(seed, 1 << 20)]);
            let written = group.checkpoint(&store, id, &part).await;
            assert_eq!(read(&store, group.committed.last().unwrap()).await.unwrap(), part);
            shares.push((10 * written.written_bytes + (1 << 19)) >> 20);
        }
        // In tenths of the image. One rewrite costs nothing more. After two, only the samples are known.
        assert_eq!(shares, [10, 10, 0, 10, 10, 10, 0]);
    });
}

#[test]
fn a_writer_takes_images_from_their_source_and_fails_with_it() {
    struct Source(Vec<Vec<u8>>);
    impl crate::ImageSource for Source {
        fn image<'a>(&'a self, cut: &'a ShardCut) -> ringfleet_env::BoxFuture<'a, Result<ShardImage, StoreError>> {
            let bytes = self.0.get(usize::from(cut.shard.index.0)).ok_or(StoreError::Unusable("gone".to_owned()));
            Box::pin(async move { Ok(ShardImage { bytes: bytes?.clone().into(), actors: 5, timers: 0 }) })
        }
    }
    run(async |_, store, _| {
        let (images, empty) = (vec![noise(1, 5000), noise(2, 300)], part(&[vec![], vec![]]));
        let write = async |id, images: &[Vec<u8>]| {
            PartWriter::default().write_from(&store, PREFIX, id, 0, &empty, &Source(images.into())).await
        };
        assert_eq!(write(9, &images[..1]).await, Err(StoreError::Unusable("gone".to_owned())));
        let written = write(10, &images).await.unwrap();
        assert_eq!(written.actors, 10);
        let digest = store.write_manifest(&manifest(10, written, Vec::new())).await.unwrap();
        let read = read(&store, &CheckpointRef { prefix: PREFIX.into(), id: 10, digest, time_ms: 10 }).await.unwrap();
        assert_eq!(Vec::from_iter(read.shards.iter().map(|cut| cut.image.to_vec())), images);
    });
}

#[test]
fn a_delta_stores_what_changed_and_names_its_parent() {
    run(async |_, store, _| {
        // The first image spans two packs.
        let (mut group, mut images) = (Group::default(), vec![noise(1, 9 << 20), noise(2, 1 << 20), vec![]]);
        let full = group.checkpoint(&store, 10, &part(&images)).await;
        images[0][5 << 20] ^= 1;
        images[1].splice(100..100, noise(3, 48));
        let delta = group.checkpoint(&store, 20, &part(&images)).await;
        assert!(full.written_bytes > 10 << 20 && delta.written_bytes < 64 << 10, "{full:?} {delta:?}");
        assert!(read(&store, &group.committed[1]).await == Ok(part(&images)));
        let reader = store.read_part(&manifest(20, delta, vec![]), &delta).await.unwrap();
        assert_eq!(reader.parent(), Some((10, full.digest)));
    });
}

#[test]
fn retention_keeps_every_retained_checkpoint_whole_and_the_store_bounded() {
    run(async |_, store, backend| {
        let (mut group, mut history) = (Group::default(), Vec::new());
        let mut images: Vec<_> = (0..4).map(|seed| noise(seed, 64 << 10)).collect();
        for round in 1..=40 {
            let changed = &mut images[mix64(round) as usize % 3];
            let at = mix64(!round) as usize % (changed.len() - 2_000);
            changed.splice(at..at + 1_000, noise(round + 9, 1_048));
            // An abandoned checkpoint with the same chunks must not become a parent.
            group.writer.write(&store, PREFIX, round * 2 - 1, round * 2 - 2, &part(&images)).await.unwrap();
            group.checkpoint(&store, round * 2, &part(&images)).await;
            history.push(part(&images));
            // One collection is current, and one is late.
            let first = group.committed.len().saturating_sub(3);
            store.collect(&group.committed[first..]).await.unwrap();
            let _ = store.collect(&group.committed[first..first + 1]).await.unwrap();
            for (checkpoint, expected) in group.committed.iter().zip(&history).skip(first) {
                assert!(read(&store, checkpoint).await.as_ref() == Ok(expected), "round {round}");
            }
        }
        assert_eq!(store.list().await.unwrap(), [76, 78, 80].map(|id| (PREFIX.to_owned(), id)));
        assert!(backend.objects().len() <= 36, "{:?}", backend.objects().keys());
        store.remove_group(PREFIX).await.unwrap();
        assert_eq!(backend.objects().keys().collect::<Vec<_>>(), ["store.json"]);
    });
}

#[test]
fn abandoned_checkpoints_are_deleted_without_a_commit_and_the_one_in_progress_is_not() {
    run(async |_, store, backend| {
        let mut group = Group::default();
        let parts = || Vec::from_iter(backend.objects().keys().filter_map(|key| Some(keys::parse_data(key)?.1)));
        group.writer.write(&store, PREFIX, 5, 0, &part(&[noise(5, 64)])).await.unwrap();
        assert_eq!((store.collect_below(PREFIX, &[], 6).await, parts()), (Ok(2), vec![]), "before the first commit");

        group.checkpoint(&store, 10, &part(&[noise(10, 64)])).await;
        for id in [20, 30, 40] {
            group.writer.write(&store, PREFIX, id, 10, &part(&[noise(id, 64)])).await.unwrap();
        }
        assert_eq!((store.collect_below(PREFIX, &group.committed, 40).await, parts()), (Ok(4), vec![10, 10, 40, 40]));
        assert!(read(&store, &group.committed[0]).await == Ok(part(&[noise(10, 64)])));
    });
}

#[test]
fn a_checkpoint_is_whole_although_packs_of_the_last_one_were_deleted() {
    let folder = tempfile::tempdir().unwrap();
    run(async |env, memory, _| {
        for store in [memory, in_folder(&env, folder.path()).await] {
            let mut group = Group { writer: PartWriter::with_pack_bytes(16 << 10), ..Group::default() };
            let mut images = vec![noise(1, 64 << 10), noise(2, 64 << 10)];
            group.checkpoint(&store, 10, &part(&images)).await;
            // One pack of the first checkpoint, then one that a delta added, then none.
            for (id, lost) in [(20, Some((10, 3))), (30, None), (40, Some((30, 0))), (50, None)] {
                let lost = lost.map(|(checkpoint, number)| keys::pack(PREFIX, checkpoint, 7, number));
                store.delete(lost.as_slice()).await.unwrap();
                images[0][id as usize * 1_000] ^= 1;
                let written = group.checkpoint(&store, id, &part(&images)).await;
                store.collect(&group.committed[group.committed.len() - 1..]).await.unwrap();
                assert!(read(&store, group.committed.last().unwrap()).await == Ok(part(&images)), "C5: {id}");
                assert_eq!(group.writer.lost_pack(), lost.as_deref());
                assert_eq!(written.written_bytes > written.bytes, lost.is_some(), "{written:?}");
            }
        }
    });
}

#[test]
fn a_large_file_of_a_folder_has_exactly_its_parts_and_replaces_the_one_before() {
    let folder = tempfile::tempdir().unwrap();
    run(async |env, _, _| {
        let store = in_folder(&env, folder.path()).await;
        let bytes = bytes::Bytes::from(noise(3, 3 << 20));
        for (cut, end) in [(4_097, (2 << 20) + 4_099), (1 << 20, 2 << 20), (0, (1 << 20) + 1), (5, 9)] {
            store.put_joined("data/new/pack", &[bytes.slice(..cut), bytes.slice(cut..end)]).await.unwrap();
            assert!(store.get("data/new/pack", None).await.unwrap() == bytes[..end], "{end} bytes");
            assert_eq!(std::fs::read_dir(folder.path().join("data/new")).unwrap().count(), 1);
        }
    });
}

#[test]
fn a_large_journal_segment_of_a_folder_is_created_whole_and_never_replaces_another() {
    let folder = tempfile::tempdir().unwrap();
    run(async |env, _, _| {
        let store = in_folder(&env, folder.path()).await;
        let bytes = bytes::Bytes::from(noise(3, 3 << 20));
        for (number, end) in [300_001, (2 << 20) + 4_099, 128 << 10, 9].into_iter().enumerate() {
            let key = format!("journal/new/{number}");
            assert!(store.create_uncached(&key, bytes.slice(..end)).await.unwrap());
            assert!(!store.create_uncached(&key, bytes.slice(1..)).await.unwrap(), "C5: {key} was replaced");
            assert!(store.get(&key, None).await.unwrap() == bytes[..end], "{end} bytes");
            assert_eq!(std::fs::read_dir(folder.path().join("journal/new")).unwrap().count(), number + 1);
        }
    });
}

#[test]
fn every_damaged_or_missing_object_is_named() {
    run(async |_, store, backend| {
        let mut group = Group { streams: vec![stream(2, 0)], ..Group::default() };
        let mut journal = store.journal(&stream(2, 0));
        for seq in 0..3 {
            journal.append(&records(seq)).await.unwrap();
        }
        group.checkpoint(&store, 10, &part(&[noise(1, 8 << 10)])).await;
        let intact = store.verify(&group.committed[0]).await;
        assert_eq!(intact, Verified { shards: 1, actors: 10, bytes: 8 << 10, journal_messages: 6, problems: vec![] });
        let objects = backend.objects().clone();
        for (key, bytes) in objects.iter().filter(|(key, _)| *key != "store.json") {
            let mut flipped = bytes.to_vec();
            flipped[bytes.len() / 2] ^= 4;
            let mut damages = vec![Some(flipped.into()), Some(bytes.slice(..bytes.len() - 1)), Some(Bytes::new())];
            // Nothing records where an unsealed stream ends.
            damages.extend((*key != keys::segment(&stream(2, 0), 2)).then_some(None));
            for damage in damages {
                backend.objects().remove(key);
                backend.objects().extend(damage.map(|bytes| (key.clone(), bytes)));
                let problems = store.verify(&group.committed[0]).await.problems;
                assert!(matches!(&problems[..], [only] if only.to_string().contains(key)), "{key}: {problems:?}");
                *backend.objects() = objects.clone();
            }
        }
    });
}

#[test]
fn a_scan_names_every_object_that_vanishes_and_puts_the_identity_back() {
    run(async |_, store, backend| {
        let mut group = Group { streams: vec![stream(2, 0)], ..Group::default() };
        let mut images = vec![noise(1, 8 << 10), noise(2, 8 << 10)];
        group.checkpoint(&store, 10, &part(&images)).await;
        images[1] = noise(3, 8 << 10);
        group.checkpoint(&store, 20, &part(&images)).await;
        let streams = [stream(2, 0), stream(25, 0)];
        for stream in &streams {
            let mut journal = store.journal(stream);
            for seq in 0..3 {
                journal.append(&records(seq)).await.unwrap();
            }
        }
        store.collect(&group.committed[1..]).await.unwrap();
        let scan = async || {
            let mut found = vec![store.restore_identity().await, store.vanished(PREFIX, 20).await];
            for stream in &streams {
                found.push(store.vanished_tail(stream, 3).await);
            }
            Vec::from_iter(found.into_iter().filter_map(Result::unwrap))
        };
        assert_eq!(scan().await, [""; 0]);
        let objects = backend.objects().clone();
        assert!(objects.contains_key(&keys::pack(PREFIX, 10, 7, 0)), "an older pack is in use");
        for key in objects.keys() {
            backend.objects().remove(key);
            assert_eq!(scan().await, std::slice::from_ref(key));
            assert_eq!(backend.objects().get(keys::IDENTITY), objects.get(keys::IDENTITY));
            *backend.objects() = objects.clone();
        }
        backend.objects().remove(&keys::segment(&streams[0], 2));
        assert_eq!(store.vanished_tail(&stream(2, 3), 3).await, Ok(None), "the checkpoint covers it");
    });
}

#[test]
fn a_sealed_writer_adds_nothing_even_after_retention() {
    let folder = tempfile::tempdir().unwrap();
    run(async |env, memory, _| {
        for store in [memory, in_folder(&env, folder.path()).await] {
            let mut zombie = store.journal(&stream(2, 0));
            assert_eq!((zombie.append(&records(1)).await, zombie.append(&records(2)).await), (Ok(0), Ok(1)));
            assert_eq!((store.seal(&stream(2, 0)).await, store.seal(&stream(2, 2)).await), (Ok(2), Ok(2)));
            assert_eq!(store.read_segment(&stream(2, 0), 1).await, Ok(records(2)));
            assert_eq!(zombie.append(&records(3)).await, Err(StoreError::Sealed { stream: 2 }));

            let mut group = Group { streams: vec![stream(8, 1)], ..Group::default() };
            let mut successor = store.journal(&stream(8, 0));
            for seq in 3..5 {
                successor.append(&records(seq)).await.unwrap();
            }
            group.checkpoint(&store, 10, &part(&[])).await;
            assert_eq!(store.collect(&group.committed).await, Ok(3));
            assert_eq!(zombie.append(&records(3)).await, Err(StoreError::Sealed { stream: 2 }));
            assert_eq!(successor.append(&records(5)).await, Ok(2));
            assert_eq!(store.verify(&group.committed[0]).await.journal_messages, 4);
        }
    });
}

/// A backend that can lose the answer to a write, or ignore its condition.
#[derive(Debug, Default)]
struct Faulty {
    inner: MemoryBackend,
    loses_answer: AtomicBool,
    overwrites: bool,
}

impl Backend for Faulty {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes, mode: PutMode) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            self.inner.put(key, bytes, if self.overwrites { PutMode::Overwrite } else { mode }).await?;
            if self.loses_answer.swap(false, Relaxed) { Err(io::Error::other("connection reset")) } else { Ok(()) }
        })
    }
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BackendFuture<'a, Bytes> {
        self.inner.get(key, range)
    }
    fn list<'a>(&'a self, folder: &'a str) -> BackendFuture<'a, Vec<String>> {
        self.inner.list(folder)
    }
    fn delete<'a>(&'a self, keys: Vec<String>) -> BackendFuture<'a, ()> {
        self.inner.delete(keys)
    }
}

#[test]
fn a_write_whose_answer_was_lost_is_stored_once() {
    run(async |env, _, _| {
        let backend = Arc::new(Faulty::default());
        let store = Store::open(&env, backend.clone()).await.unwrap();
        let mut journal = store.journal(&stream(2, 0));
        for (lost, retried, segment) in [(1, 1, 0), (2, 3, 2)] {
            backend.loses_answer.store(true, Relaxed);
            assert!(matches!(journal.append(&records(lost)).await, Err(StoreError::Unavailable { .. })));
            assert_eq!(journal.append(&records(retried)).await, Ok(segment));
        }
        assert_eq!(store.seal(&stream(2, 0)).await, Ok(3));
        assert_eq!(store.read_segment(&stream(2, 0), 1).await, Ok(records(2)));
    });
}

#[test]
fn a_store_that_cannot_fence_and_a_copy_of_a_store_are_refused() {
    run(async |env, store, backend| {
        let unconditional = Store::open(&env, Arc::new(Faulty { overwrites: true, ..Faulty::default() })).await;
        assert!(unconditional.unwrap_err().to_string().contains("conditional writes"));

        let copy = MemoryBackend::default();
        *copy.objects() = backend.objects().clone();
        let copy = Store::open(&env, Arc::new(copy)).await.unwrap();
        assert_eq!(copy.id(), store.id());
        let written = PartWriter::default().write(&store, PREFIX, 10, 0, &part(&[])).await.unwrap();
        let refusal = copy.write_manifest(&manifest(10, written, vec![])).await.unwrap_err();
        assert!(refusal.to_string().contains("must share one store"), "{refusal}");
    });
}

#[test]
fn a_folder_that_disappears_takes_no_write_until_it_returns() {
    let parent = tempfile::tempdir().unwrap();
    let (folder, away) = (parent.path().join("a store #1 [é%20]"), parent.path().join("away"));
    run(async |env, _, _| {
        let store = in_folder(&env, &folder).await;
        let mut journal = store.journal(&stream(2, 0));
        journal.append(&records(1)).await.unwrap();
        std::fs::rename(&folder, &away).unwrap();
        assert!(journal.append(&records(2)).await.unwrap_err().to_string().contains("unmounted"));
        assert!(matches!(store.without_retries().seal(&stream(2, 0)).await, Err(StoreError::Unavailable { .. })));
        assert!(store.without_retries().restore_identity().await.is_err() && !folder.exists());
        std::fs::rename(&away, &folder).unwrap();
        assert_eq!(journal.append(&records(2)).await, Ok(1));
        assert_eq!(in_folder(&env, &folder).await.id(), store.id());
    });
}

#[test]
fn locations_parse_and_other_schemes_are_refused() {
    assert_eq!("file:///a/b".parse(), Ok(Location::Folder("/a/b".into())));
    assert_eq!("a/b".parse(), Ok(Location::Folder("a/b".into())));
    assert_eq!("s3://b/p/q/".parse(), Ok(Location::S3 { bucket: "b".into(), prefix: "p/q".into() }));
    for wrong in ["", "s3://", "gs://b", "file://host/a"] {
        assert!(wrong.parse::<Location>().is_err(), "{wrong}");
    }
}

/// Random bytes would stop at the checksum, so real objects are changed and their checksums repaired.
#[test]
fn fuzz_objects() {
    let mut stored = None;
    run(async |_, store, backend| {
        let mut writer = store.journal(&stream(2, 0));
        writer.append(&records(1)).await.unwrap();
        writer.pack(ringfleet_runs::Forms::Short);
        writer.append(&packed::records()).await.unwrap();
        let written = Group::default().checkpoint(&store, 10, &part(&[noise(1, 64)])).await;
        stored = Some((backend.objects().clone(), written));
    });
    let (objects, written) = stored.unwrap();
    let [plain, packed] = [0, 1].map(|number| keys::segment(&stream(2, 0), number));
    let targets = [keys::index(PREFIX, 10, 7), plain, packed, keys::manifest(PREFIX, 10)];
    ringfleet_seed::fuzz!(inputs: 500, max_len: 12, |plan| {
        run(async |_, store, backend| {
            let key = &targets[plan.len() % 4];
            let mut bytes = objects[key][..objects[key].len() - 8].to_vec();
            for &[low, high, byte] in plan.as_chunks().0 {
                let at = usize::from(u16::from_le_bytes([low, high])) % bytes.len();
                bytes[at] = byte;
            }
            let digest = frame::checksum(&bytes);
            bytes.extend(digest.to_le_bytes());
            *backend.objects() = objects.clone();
            backend.objects().insert(key.clone(), bytes.into());
            let _ = (store.find(PREFIX, 10).await, store.read_segment(&stream(2, 0), 0).await);
            for record in store.read_segment(&stream(2, 0), 1).await.unwrap_or_default() {
                assert_eq!(record.envelopes.iter().count(), record.envelopes.len());
            }
            let written = PartRef { digest, ..written };
            if let Ok(reader) = store.read_part(&manifest(10, written, vec![]), &written).await {
                let _ = reader.channels().await;
                assert!(reader.shard(shard(0)).await.ok().is_none_or(|cut| *cut.image == noise(1, 64)));
            }
        });
    });
}

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/store-1");

fn fixture_images(changed: bool) -> Vec<Vec<u8>> {
    vec![noise(1, 2 << 10), noise(2 + u64::from(changed), 256)]
}

#[test]
fn the_objects_of_format_1_are_readable() {
    run(async |env, _, _| {
        let store = Store::attach(&env, Location::Folder(FIXTURE.into()).backend().unwrap()).await.unwrap();
        for (id, changed) in [(10, false), (20, true)] {
            let (checkpoint, _) = store.find(PREFIX, id).await.unwrap();
            assert_eq!(read(&store, &checkpoint).await, Ok(part(&fixture_images(changed))));
            assert_eq!(store.verify(&checkpoint).await.journal_messages, 2);
        }
        assert_eq!(store.read_segment(&stream(2, 0), 0).await, Ok(records(1)));
        assert_eq!(store.journal_end(&stream(2, 0)).await, Ok(1));
    });
}
