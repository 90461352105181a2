//! Encryption at rest: what it hides, what it refuses, and that a missing key costs nothing.

use std::collections::BTreeMap;

use super::*;
use crate::backend::Keyed;
use crate::encryption::blocks::{PLAIN_BYTES, STORED_BYTES};

const OLD: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
const NEW: &str = "202122232425262728292a2b2c2d2e2f303132333435363738393a3b3c3d3e3f";
const PACK: &str = "data/a/pack";

fn id(key: &str) -> KeyId {
    Keyring::parse(key.as_bytes()).unwrap().ids()[0]
}

/// A store in memory, and the key file of its processes.
struct Rig {
    env: Env,
    memory: MemoryBackend,
    file: tempfile::NamedTempFile,
}

impl Rig {
    fn run(test: impl AsyncFnOnce(Self)) {
        let file = tempfile::NamedTempFile::new().unwrap();
        Env::run_tokio(1, async |env| test(Self { env, memory: MemoryBackend::default(), file }).await).unwrap();
    }

    fn write_keys(&self, lines: &[&str]) {
        std::fs::write(self.file.path(), lines.join("\n")).unwrap();
    }

    /// Without lines, the process has no key file.
    fn backend(&self, lines: &[&str]) -> Arc<dyn Backend> {
        self.write_keys(lines);
        let backend = Arc::new(self.memory.clone());
        if lines.is_empty() { backend } else { Arc::new(Keyed { backend, key_file: self.file.path().into() }) }
    }

    async fn open(&self, lines: &[&str]) -> Store {
        Store::open(&self.env, self.backend(lines)).await.unwrap()
    }

    async fn attach(&self, lines: &[&str]) -> Store {
        Store::attach(&self.env, self.backend(lines)).await.unwrap()
    }

    fn objects(&self) -> BTreeMap<String, Bytes> {
        self.memory.objects().clone()
    }
}

fn big_part(changed: bool) -> Part {
    part(&[noise(1, 100 << 10), noise(2 + u64::from(changed), 40 << 10)])
}

/// A full checkpoint, a delta and a journal segment.
async fn fill(store: &Store) -> Vec<CheckpointRef> {
    let mut group = Group { streams: vec![stream(2, 0)], ..Group::default() };
    store.journal(&stream(2, 0)).append(&records(1)).await.unwrap();
    for (id, changed) in [(10, false), (20, true)] {
        group.checkpoint(store, id, &big_part(changed)).await;
    }
    group.committed
}

async fn assert_whole(store: &Store, committed: &[CheckpointRef]) {
    for (checkpoint, changed) in committed.iter().zip([false, true]) {
        assert!(read(store, checkpoint).await.unwrap() == big_part(changed));
    }
    assert_eq!(store.read_segment(&stream(2, 0), 0).await, Ok(records(1)));
}

fn lacks<T>(result: Result<T, StoreError>, text: &str) -> bool {
    matches!(result, Err(StoreError::Unavailable { reason, .. }) if reason.contains(text))
}

#[test]
fn every_range_of_an_object_of_any_size_reads_as_it_was_written() {
    Rig::run(async |rig| {
        let store = rig.open(&[OLD]).await;
        let edges = [0, 1, PLAIN_BYTES - 1, PLAIN_BYTES, PLAIN_BYTES + 1, 2 * PLAIN_BYTES, 200_000];
        for size in edges {
            let bytes = Bytes::from(noise(1, 200_000)).slice(..size);
            let parts = [bytes.slice(..size / 3), Bytes::new(), bytes.slice(size / 3..)];
            store.put_joined(PACK, &parts).await.unwrap();
            assert!(store.get(PACK, None).await.unwrap() == bytes, "{size}");
            for (start, end) in edges.into_iter().flat_map(|start| edges.map(|end| (start, end))) {
                if start < end && end <= size {
                    let read = store.get(PACK, Some(start as u64..end as u64)).await.unwrap();
                    assert!(read == bytes[start..end], "{start}..{end} of {size}");
                }
            }
        }
    });
}

#[test]
fn no_object_shows_its_content_and_no_two_writes_look_alike() {
    for lines in [&[][..], &[OLD]] {
        Rig::run(async |rig| {
            let store = rig.open(lines).await;
            assert_whole(&store, &fill(&store).await).await;
            for text in [&noise(1, 16)[..], b"records", b"cluster"] {
                let shows = rig.objects().values().any(|bytes| bytes.windows(text.len()).any(|it| it == text));
                assert_eq!(shows, lines.is_empty());
            }
            let write = async || store.put(PACK, "same".into()).await.map(|()| rig.objects()[PACK].clone());
            assert_eq!(write().await == write().await, lines.is_empty());
        });
    }
}

#[test]
fn an_object_that_is_changed_cut_reordered_spliced_or_renamed_is_corrupt() {
    Rig::run(async |rig| {
        let (store, bytes) = (rig.open(&[OLD]).await, Bytes::from(noise(1, 2 * PLAIN_BYTES + 8)));
        let write =
            async |key: &str| store.put(key, bytes.clone()).await.map(|()| rig.objects()[key].to_vec()).unwrap();
        let (earlier, other, stored) = (write(PACK).await, write("data/a/other").await, write(PACK).await);
        let block = |of: &[u8], number| of.chunks(STORED_BYTES).nth(number).unwrap().to_vec();
        let flipped = |at: usize| [&stored[..at], &[!stored[at]], &stored[at + 1..]].concat();
        let mut forged = Vec::from([0, 20, 40, STORED_BYTES - 1, STORED_BYTES + 9, stored.len() - 1].map(flipped));
        forged.extend([0, 10, STORED_BYTES, 2 * STORED_BYTES, stored.len() - 1].map(|end| stored[..end].to_vec()));
        forged.push([block(&stored, 1), block(&stored, 0), block(&stored, 2)].concat());
        forged.push([block(&stored, 0), block(&earlier, 1), block(&stored, 2)].concat());
        forged.extend([other, [&stored[..], &[0]].concat()]);
        for (case, object) in forged.into_iter().enumerate() {
            rig.memory.objects().insert(PACK.into(), object.into());
            let piece = store.get_piece(PACK, 0..bytes.len() as u64, frame::checksum(&bytes)).await;
            for read in [store.get(PACK, None).await, piece] {
                assert!(matches!(read, Err(StoreError::Corrupt { .. })), "case {case}");
            }
        }
    });
}

#[test]
fn a_missing_key_is_named_and_nothing_is_deleted_or_taken_for_damaged() {
    Rig::run(async |rig| {
        let committed = fill(&rig.open(&[OLD]).await).await;
        let (before, needed) = (rig.objects(), format!("key {} is needed", id(OLD)));
        for lines in [&[][..], &[NEW], &["plaintext", NEW]] {
            let refusal = Store::open(&rig.env, rig.backend(lines)).await.unwrap_err();
            assert!(matches!(&refusal, StoreError::Unusable(text) if text.contains(&needed)), "{refusal}");
            Store::prepare(&rig.env, rig.backend(lines)).await.unwrap();
            let store = rig.attach(lines).await;
            assert!(lacks(store.collect(&committed[1..]).await, &needed));
            assert!(lacks(store.collect_topics(&committed[1]).await, &needed));
            assert!(lacks(store.vanished(PREFIX, 20).await, &needed));
            assert!(lacks(store.seal(&stream(2, 0)).await, &needed));
            assert!(lacks(store.journal(&stream(3, 0)).append(&records(1)).await, &needed));
            assert!(lacks::<()>(Err(store.verify(&committed[1]).await.problems.remove(0)), &needed));
            assert!(rig.objects() == before);
        }
        assert_whole(&rig.open(&[OLD]).await, &committed).await;
    });
}

#[test]
fn plaintext_is_refused_whatever_the_store_says_unless_the_key_file_allows_it() {
    Rig::run(async |rig| {
        let committed = fill(&rig.open(&[]).await).await;
        let (plain, running) = (rig.objects(), rig.open(&["plaintext", OLD]).await);
        running.switch_key(id(OLD)).await.unwrap();
        running.census(true, |_| ()).await.unwrap();
        let (encrypted, store) = (rig.objects(), rig.open(&[OLD]).await);
        for (key, bytes) in plain.iter().filter(|(key, _)| *key != keys::IDENTITY) {
            rig.memory.objects().insert(key.clone(), bytes.clone());
            let mut problems = store.verify(&committed[0]).await.problems;
            problems.extend(store.verify(&committed[1]).await.problems);
            assert!(!problems.is_empty(), "{key}");
            assert!(problems.into_iter().all(|error| lacks::<()>(Err(error), "it is not encrypted")), "{key}");
            assert_whole(&running, &committed).await;
            *rig.memory.objects() = encrypted.clone();
        }
        *rig.memory.objects() = plain;
        assert!(Store::open(&rig.env, rig.backend(&[OLD])).await.unwrap_err().to_string().contains("not encrypted"));
        running.follow_key().await.unwrap();
        assert_eq!(running.writing_key(), Some(id(OLD)));
    });
}

#[test]
fn plaintext_that_looks_encrypted_is_read_as_it_is() {
    Rig::run(async |rig| {
        rig.open(&[NEW]).await.put(PACK, noise(1, 64).into()).await.unwrap();
        let mimic = rig.objects()[PACK].clone();
        rig.memory.objects().clear();
        rig.open(&[]).await.put(PACK, mimic.clone()).await.unwrap();
        let store = rig.open(&["plaintext", OLD]).await;
        for _ in 0..2 {
            assert_eq!(store.get_piece(PACK, 0..mimic.len() as u64, frame::checksum(&mimic)).await, Ok(mimic.clone()));
            store.switch_key(id(OLD)).await.unwrap();
        }
    });
}

#[test]
fn a_store_is_switched_over_and_rotated_under_a_writer_whose_seal_still_fences() {
    Rig::run(async |rig| {
        let committed = fill(&rig.open(&[]).await).await;
        let node = rig.open(&["plaintext", OLD]).await;
        let (mut journal, table) = (node.journal(&stream(3, 0)), "tables/digest/upload/00000000");
        node.put(table, "rows".into()).await.unwrap();
        node.put("topics/a/b/pages/0", "page".into()).await.unwrap();
        rig.memory.objects().insert("sinks/a/file.parquet".into(), "PAR1".into());
        for (last_seq, (former, key)) in (0..).zip([("plaintext", OLD), (OLD, NEW)]) {
            let command = rig.attach(&[former, key]).await;
            node.reload_keys().await.unwrap();
            command.switch_key(id(key)).await.unwrap();
            journal.append(&records(last_seq)).await.unwrap();
            let under_way = node.encrypt(PACK, &[]).await.unwrap();
            node.follow_key().await.unwrap();
            assert_eq!(node.key_report().writing, None);
            drop(under_way);
            assert_eq!(node.key_report().writing, Some(id(key)));

            let count = rig.objects().len() as u64 - 2;
            let census = command.census(true, |_| ()).await.unwrap();
            assert_eq!((census.objects, census.rewritten), ([(Some(id(key)), count)].into(), count));
            assert_eq!(command.census(true, |_| ()).await.unwrap().rewritten, 0);
            assert_whole(&rig.open(&[key]).await, &committed).await;
        }
        let store = rig.open(&[NEW]).await;
        assert_eq!(store.get(table, None).await, Ok("rows".into()));
        assert_eq!(rig.objects()["sinks/a/file.parquet"], "PAR1");
        assert_eq!(store.seal(&stream(3, 0)).await, Ok(2));
        assert_eq!(journal.append(&records(2)).await, Err(StoreError::Sealed { stream: 3 }));
        // As after a lost answer: the same segment is there under another salt.
        assert_eq!(store.journal(&stream(3, 0)).append(&records(0)).await, Ok(0));

        rig.memory.objects().remove(keys::IDENTITY);
        store.restore_identity().await.unwrap();
        assert_eq!(rig.attach(&[]).await.writing_key(), Some(id(NEW)));
    });
}

#[test]
fn a_rewrite_leaves_and_counts_what_it_cannot_decrypt() {
    Rig::run(async |rig| {
        fill(&rig.open(&[OLD]).await).await;
        let store = rig.attach(&[NEW]).await;
        store.switch_key(id(NEW)).await.unwrap();
        let (before, census) = (rig.objects(), store.census(true, |_| ()).await.unwrap());
        let count = before.len() as u64 - 1;
        assert_eq!((census.objects, census.failed), ([(Some(id(OLD)), count)].into(), count));
        assert!(rig.objects() == before);
    });
}

#[test]
fn a_comment_in_a_key_file_ends_at_any_line_break() {
    for end in ["\n", "\r\n", "\r"] {
        let text = format!("{OLD} # old{end}{NEW}{end}");
        assert_eq!(Keyring::parse(text.as_bytes()).unwrap().ids(), [id(OLD), id(NEW)], "{end:?}");
        assert!(Keyring::parse((text + "x").as_bytes()).is_err_and(|error| error.starts_with("line 3")));
    }
}

#[test]
fn a_key_file_that_breaks_leaves_the_keys_as_they_were() {
    Rig::run(async |rig| {
        let store = rig.open(&[OLD]).await;
        for (lines, cause) in
            [(&[][..], "it has no key"), (&["# new", &NEW[1..]], "line 2 is neither"), (&[NEW, NEW], "line 2 repeats")]
        {
            rig.write_keys(lines);
            let error = store.reload_keys().await.unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains(&NEW[1..20]), "{error}");
            store.put(PACK, "bytes".into()).await.unwrap();
        }
        rig.write_keys(&[&format!("\u{feff} {} # first\r", OLD.to_uppercase())]);
        assert_eq!(store.reload_keys().await, Ok(false));
        let added = Keyring::add_key(rig.file.path(), true).unwrap();
        assert_eq!(store.reload_keys().await, Ok(true));
        assert_eq!(
            store.key_report(),
            KeyReport { keys: vec![id(OLD), added], plaintext: true, writing: Some(id(OLD)) }
        );
    });
}

#[test]
fn arbitrary_key_files_and_objects_are_refused_without_a_panic() {
    let mut stored = Bytes::new();
    Rig::run(async |rig| {
        rig.open(&[OLD]).await.put(PACK, "bytes".into()).await.unwrap();
        stored = rig.objects()[PACK].clone();
    });
    ringfleet_seed::fuzz!(inputs: 200, max_len: 200, |bytes| {
        assert!(Keyring::parse(bytes).ok().is_none_or(|keyring| keyring.ids().len() <= bytes.len() / 64));
        Rig::run(async |rig| {
            let store = rig.open(&[OLD]).await;
            let object = [&stored[..bytes.len() % stored.len()], bytes].concat();
            rig.memory.objects().insert(PACK.into(), object.into());
            for range in [None, Some(0..5)] {
                assert!(store.get(PACK, range).await.ok().is_none_or(|read| read == "bytes"));
            }
        });
    });
}

#[test]
fn the_objects_of_an_encrypted_store_are_readable() {
    run(async |env, _, _| {
        let folder = Path::new(FIXTURE).with_file_name("store-2-encrypted");
        let backend = Location::Folder(folder.clone()).backend().unwrap();
        let store = Store::attach(&env, Arc::new(Keyed { backend, key_file: folder.join("keys.txt") })).await.unwrap();
        for (id, changed) in [(10, false), (20, true)] {
            let (checkpoint, _) = store.find(PREFIX, id).await.unwrap();
            assert_eq!(read(&store, &checkpoint).await, Ok(part(&fixture_images(changed))));
        }
        assert_eq!(store.read_segment(&stream(2, 0), 0).await, Ok(records(1)));
        assert!(store.get("tables/two-blocks", None).await.unwrap() == vec![7; PLAIN_BYTES + 5]);
    });
}
