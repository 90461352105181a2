//! A corrupt or outdated data folder is refused, with instructions (C1).

use crate::cluster::with_cluster;
use crate::released::unpack;
use openraft::raft::AppendEntriesRequest;
use openraft::vote::RaftLeaderId;
use ringfleet_abi::hash::mix64;
use ringfleet_control::AdminVerb;
use ringfleet_coordinator::raft::inside::{LogId, LogStore, Vote};
use ringfleet_coordinator::raft::{Letter, RaftRequest, encode};
use ringfleet_coordinator::standing::UNHEARD_MAX;
use ringfleet_coordinator::store::{Loaded, Owner, Store, StoreError, Write, Writer, seal};
use ringfleet_env::{Disk, Env, OsDisk};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

const ADVICE: &str = "ringfleet coordinators remove";

type Files = BTreeMap<String, Vec<u8>>;

fn open(folder: &Path, name: &str) -> Result<(Store, Loaded), StoreError> {
    Store::open(&(Arc::new(OsDisk) as Arc<dyn Disk>), folder, &Owner { cluster: "test".into(), name: name.into() }, 9)
}

fn read(folder: &Path) -> Files {
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    entries.map(|entry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap())).collect()
}

fn write(folder: &Path, files: &Files) {
    files.iter().for_each(|(name, bytes)| fs::write(folder.join(name), bytes).unwrap());
}

fn load(files: &Files) -> Result<Loaded, String> {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), files);
    open(folder.path(), "c1").map(|(_, loaded)| loaded).map_err(|error| error.to_string())
}

/// One folder as a crash leaves it, and after a clean stop.
fn crashed_and_closed() -> [Files; 2] {
    let folder = tempfile::tempdir().unwrap();
    unpack("d847c48/coordinator", folder.path());
    let (store, _) = open(folder.path(), "c1").unwrap();
    store.commit(&[Write::Append(vec![(48, seal(b"the last acknowledged record"))])]).unwrap();
    let crashed = read(folder.path());
    drop(store);
    [crashed, read(folder.path())]
}

#[test]
fn a_flipped_bit_is_refused_or_harmless() {
    for files in crashed_and_closed() {
        let (expected, log) = (load(&files).unwrap(), &files["raft.redb"]);
        let is_refused = |at: usize, bit: u64| {
            let mut files = files.clone();
            files.get_mut("raft.redb").unwrap()[at] ^= 1 << (bit % 8);
            let loaded = load(&files);
            assert!(
                loaded.as_ref().map_or_else(|why| why.contains(ADVICE), |loaded| *loaded == expected),
                "byte {at}: {:?}",
                loaded.err()
            );
            loaded.is_err()
        };
        for text in ["vote", "purged", "snapshot_data", "last acknowledged"] {
            let places = (0..log.len()).filter(|&at| log[at..].starts_with(text.as_bytes()));
            assert_ne!(places.filter(|&at| is_refused(at, 0)).count(), 0, "{text}");
        }
        // Byte 9 selects redb's current commit.
        let random = (0..40).map(|seed| (mix64(seed) as usize % log.len(), seed));
        for (at, bit) in (0..3).map(|bit| (9, bit)).chain(random) {
            is_refused(at, bit);
        }
    }
}

#[test]
fn the_owner_file_is_checked_and_a_torn_counter_is_not_fatal() {
    let [_, mut files] = crashed_and_closed();
    files.get_mut("commits").unwrap()[12] ^= 1;
    assert_eq!(load(&files).unwrap().log.last().unwrap().0, 48);
    let owner = String::from_utf8(files.remove("owner").unwrap()).unwrap();
    assert!(load(&files).unwrap_err().contains("`owner`"));
    files.insert("owner".into(), owner.replace("id 7", "id 6").into());
    assert!(load(&files).unwrap_err().contains("`owner`"));
}

#[test]
fn a_log_without_its_vote_or_snapshot_is_refused() {
    let test = |env: Env| async move {
        let folder = tempfile::tempdir().unwrap();
        unpack("d847c48/coordinator", folder.path());
        let (store, mut loaded) = open(folder.path(), "c1").unwrap();
        let (writer, _task) = Writer::start(&env, store);
        let error = |loaded: &Loaded| LogStore::new(loaded, writer.clone()).err().unwrap_or_default();
        assert_eq!(error(&loaded), "");
        loaded.vote = None;
        assert!(error(&loaded).contains("the vote of that term is missing"));
        loaded.snapshot = None;
        assert!(error(&loaded).contains("records 0 to 14") && error(&loaded).contains(ADVICE));
    };
    Env::run_tokio(1, test).unwrap();
}

#[test]
fn a_follower_restored_from_a_backup_stops_and_can_be_replaced() {
    with_cluster(3, |env, mut cluster| async move {
        let leader = cluster.leader().await;
        let name = if leader == "c3" { "c2" } else { "c3" };
        cluster.kill(name).await;
        let backup = read(&cluster.folder(name));
        cluster.boot(name).await;
        cluster.operate(1, AdminVerb::OpenSession).await.unwrap();
        let group = cluster.nodes[&leader].group().clone();
        let last = group.published().state().applied_index();
        cluster
            .wait_until("all have the record", || group.coordinators().iter().all(|info| info.matched_index >= last))
            .await;

        cluster.kill(name).await;
        write(&cluster.folder(name), &backup);
        cluster.boot(name).await;
        let reason = cluster.nodes[name].stopped(&env).await;
        assert!(reason.contains("backup") && reason.contains(ADVICE), "{reason}");
        cluster.kill(name).await;
        assert!(
            open(&cluster.folder(name), name).unwrap_err().to_string().contains("backup"),
            "it does not start again"
        );

        cluster.operate(2, AdminVerb::RemoveCoordinator { name: name.into() }).await.unwrap();
        cluster.wipe(name);
        cluster.boot(name).await;
        cluster
            .operate(3, AdminVerb::AddCoordinator { name: name.into(), addr: format!("{name}.test:7000") })
            .await
            .unwrap();
        cluster.wait_until("it is ready", || cluster.nodes[name].group().is_caught_up(UNHEARD_MAX)).await;
        assert_eq!(cluster.nodes[name].group().published().state().last_session(), 1);
    });
}

#[test]
fn a_follower_that_hears_the_leader_but_lacks_its_records_is_not_ready() {
    with_cluster(0, |_, mut cluster| async move {
        cluster.boot_all_but(2, "c1").await;
        let (group, vote) = (cluster.nodes["c2"].group(), Vote::new_committed(3, 1));
        let leader_commit = Some(LogId::new(vote.leader_id.to_committed(), 36));
        let request =
            RaftRequest::Append(AppendEntriesRequest { vote, prev_log_id: None, entries: vec![], leader_commit });
        group.handle(&encode(&Letter { to: group.id(), request }).unwrap()).await;
        assert!(!group.is_unheard(UNHEARD_MAX) && !group.is_caught_up(UNHEARD_MAX));
    });
}
