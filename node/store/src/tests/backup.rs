//! Security backups: which one a restore gets, what is kept, and that the first format stays readable.

use ringfleet_proto::control::audit::{AuditEntry, AuditEvent, AuditLog, AuditPage, Link};
use ringfleet_proto::control::backup::{Ancestry, Backup, BackupLog, BackupVersion, PAGE_ENTRIES, Policy, folder_tag};
use ringfleet_proto::control::credentials::{Credential, Revocation};
use ringfleet_proto::control::identity::TenantIdentity;
use ringfleet_proto::control::tenants::TenantSpec;

use super::*;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/store-2-security");

fn entries(count: u64) -> Vec<AuditEntry> {
    let event = |time_ms| AuditEvent { time_ms, action: "revoke".into(), ..AuditEvent::default() };
    let mut head = Link::default();
    let append = |time_ms| {
        let entry = event(time_ms).chained(AuditLog::Changes, head);
        head = entry.link;
        entry
    };
    (1..=count).map(append).collect()
}

/// The pages of a log of changes that retains the entries `first` to `last`.
fn pages(first: u64, last: u64) -> Vec<AuditPage> {
    let all = entries(last);
    let link = |seq: u64| seq.checked_sub(1).map_or_else(Link::default, |at| all[at as usize].link);
    let pages = all[first as usize - 1..].chunk_by(|a, b| a.link.seq / PAGE_ENTRIES == b.link.seq / PAGE_ENTRIES);
    let page = |entries: &[AuditEntry]| AuditPage {
        previous: link(entries[0].link.seq - 1),
        head: entries[entries.len() - 1].link,
        entries: entries.to_vec(),
    };
    pages.map(page).collect()
}

/// Stores the backup of cluster `id`, whose time and index are the number of its last entry.
async fn write(store: &Store, id: u64, (first, last): (u64, u64), edit: impl FnOnce(&mut Backup)) -> Backup {
    let mut pages = pages(first, last);
    let tail = pages.pop().unwrap();
    let empty = AuditPage { previous: Link::default(), entries: Vec::new(), head: Link::default() };
    let credential = Credential { holder: format!("client/thief-{id}").parse().unwrap(), key: None };
    let revocations = vec![Revocation { credential, time_ms: 1, reason: String::new() }];
    let mut backup = Backup {
        cluster: "test".into(),
        id,
        index: last,
        version: BackupVersion { revision: 1, changes: last, refusals: 0 },
        time_ms: last,
        location: "/store".into(),
        moved_to: None,
        ancestry: Ancestry { folders: vec![folder_tag(PREFIX)], ancestors: Vec::new() },
        policy: Policy { revocations, ..Policy::default() },
        logs: [
            BackupLog { pages: pages.iter().map(|page| page.head).collect(), tail },
            BackupLog { pages: Vec::new(), tail: empty },
        ],
    };
    edit(&mut backup);
    let fetch = |_, last| std::future::ready(Ok(pages.iter().find(|page| page.head.seq == last).unwrap().clone()));
    store.write_backup(&backup, fetch).await.unwrap();
    backup
}

async fn found(store: &Store) -> Backup {
    store.find_backup("test", PREFIX).await.unwrap().backup.unwrap()
}

#[test]
fn a_late_writer_harms_no_newer_backup_and_old_objects_go() {
    run(async |_, store, backend| {
        for range in [(1, 200), (1, 201), (130, 500), (1, 202), (260, 501)] {
            write(&store, 1, range, |_| ()).await;
            let backup = found(&store).await;
            let [changes, _] = store.read_audit_logs(&backup).await.unwrap();
            assert!(backup.index >= range.1 && changes.last().unwrap().head.seq == backup.index);
        }
        assert_eq!(backend.list("security").await.unwrap().len(), 3, "two backups and one page");
        assert!(store.find_backup("test", "another").await.unwrap().backup.is_none());
        assert_eq!(store.census(false, |_| ()).await.unwrap().objects[&None], 3, "a change of keys sees them");
    });
}

#[test]
fn a_restore_gets_the_last_successor_and_the_revocations_of_every_fork() {
    run(async |_, store, _| {
        let names =
            |backup: Backup| Vec::from_iter(backup.policy.revocations.into_iter().map(|it| it.credential.holder.name));
        let first = write(&store, 1, (1, 5), |_| ()).await;
        write(&store, 2, (1, 9), |other| other.cluster = "staging".into()).await;
        assert_eq!(found(&store).await, first);
        write(&store, 3, (1, 7), |next| next.ancestry.ancestors.push((1, first.version))).await;
        assert_eq!(names(found(&store).await), ["thief-3"]);
        write(&store, 1, (1, 8), |_| ()).await;
        assert_eq!(names(found(&store).await), ["thief-1", "thief-3"]);

        let deleted = TenantIdentity { name: "shop".into(), id: 0, deletions: 1, deleted_ms: 9 };
        let shop = TenantSpec { name: "shop".into(), ..TenantSpec::default() };
        write(&store, 1, (1, 9), |it| it.policy.identities.push(deleted.clone())).await;
        write(&store, 3, (1, 10), |drill| drill.policy.tenants.push(shop)).await;
        let Backup { id, policy, .. } = found(&store).await;
        assert_eq!((id, policy.tenants, policy.identities), (3, vec![], vec![deleted]));
    });
}

#[test]
fn a_changed_backup_or_page_is_named_and_never_replaced_by_an_older_one() {
    let mut objects = None;
    run(async |_, store, backend| {
        write(&store, 1, (120, 129), |_| ()).await;
        write(&store, 1, (120, 130), |_| ()).await;
        objects = Some(backend.objects().clone());
    });
    let objects = objects.unwrap();
    let keys = Vec::from_iter(objects.keys().filter(|key| key.contains("/changes/") || key.ends_with("130")));
    ringfleet_seed::fuzz!(inputs: 100, max_len: 9, |plan| {
        run(async |_, store, backend| {
            let key = keys[plan.len() % 2];
            let mut bytes = objects[key][..objects[key].len() - 8].to_vec();
            for &[low, high, byte] in plan.as_chunks().0 {
                let at = usize::from(u16::from_le_bytes([low, high])) % bytes.len();
                bytes[at] = byte;
            }
            bytes.extend(frame::checksum(&bytes).to_le_bytes());
            backend.objects().extend(objects.clone().into_iter().chain([(key.clone(), bytes.into())]));
            let FoundBackup { backup, damaged } = store.find_backup("test", PREFIX).await.unwrap();
            assert!(backup.is_none() || damaged.is_empty());
            if let Some(backup) = backup
                && let Ok([changes, _]) = store.read_audit_logs(&backup).await
            {
                assert!(pages(120, 130).ends_with(&changes));
            }
        });
    });
}

#[test]
fn the_stored_backup_is_readable() {
    run(async |env, scratch, _| {
        let store = Store::attach(&env, Location::Folder(FIXTURE.into()).backend().unwrap()).await.unwrap();
        let backup = found(&store).await;
        assert_eq!(backup, write(&scratch, 1, (126, 129), |_| ()).await);
        assert_eq!(store.read_audit_logs(&backup).await.unwrap()[0], pages(126, 129));
    });
}
