//! Security backups, below `security/CLUSTER_ID/`.
//!
//! ```text
//!   backups/INDEX           the policy as of that log record, the list of the audit logs' pages, and their newest entries
//!   LOG/SEQ-HASH            a page of the audit log `changes` or `refusals`, named by its last entry
//! ```
//!
//! Pages are written before the backup that names them. A writer deletes only what is older than its own backup, so several may run at once.

use std::collections::{BTreeMap, BTreeSet};

use ringfleet_proto::control::audit::{AuditLog, AuditPage, Link, hex};
use ringfleet_proto::control::backup::{Backup, Policy, folder_tag};

use crate::frame::{self, Header};
use crate::store::DELETE_BATCH;
use crate::{Store, StoreError};

pub(crate) const SECURITY: &str = "security";
/// How often a search starts over because a running cluster has replaced the backup that it had listed.
const SEARCHES_MAX: usize = 3;

impl Header for Backup {
    const KIND: [u8; 4] = *b"RFSB";
}

impl Header for AuditPage {
    const KIND: [u8; 4] = *b"RFSA";
}

fn folder(id: u64, name: &str) -> String {
    format!("{SECURITY}/{id:016x}/{name}/")
}

fn backup_key(id: u64, index: u64) -> String {
    format!("{}{index:020}", folder(id, "backups"))
}

fn page_key(id: u64, log: AuditLog, last: Link) -> String {
    format!("{}{:020}-{}", folder(id, log.name()), last.seq, &hex(&last.hash)[..16])
}

fn parse_backup(key: &str) -> Option<(u64, u64)> {
    let (id, index) = key.strip_prefix(SECURITY)?.strip_prefix('/')?.split_once("/backups/")?;
    Some((u64::from_str_radix(id, 16).ok()?, index.parse().ok()?))
}

/// What a store has for the restore of one folder.
#[derive(Debug, Default)]
pub struct FoundBackup {
    /// The backup of the cluster that wrote the folder, or of the last one that was restored from that.
    pub backup: Option<Backup>,
    /// Backups that cannot be read, and so may be later ones.
    pub damaged: Vec<StoreError>,
}

/// Several clusters may have gone on from one, as after a drill. The one with the latest change counts, with the revocations of all.
/// The deletion of a tenant revokes its certificates, so that counts too.
fn choose(mut related: Vec<Backup>, cluster: &str) -> Option<Backup> {
    if related.iter().any(|backup| backup.cluster == cluster) {
        related.retain(|backup| backup.cluster == cluster);
    }
    let last = related.iter().filter(|backup| !related.iter().any(|other| other.succeeds(backup)));
    let mut chosen = last.clone().max_by_key(|backup| backup.time_ms)?.clone();
    for revocation in last.clone().flat_map(|backup| &backup.policy.revocations) {
        if chosen.policy.revocations.iter().all(|known| known.credential != revocation.credential) {
            chosen.policy.revocations.push(revocation.clone());
        }
    }
    for deleted in last.flat_map(|backup| &backup.policy.identities) {
        let Policy { identities, tenants, .. } = &mut chosen.policy;
        if deleted.deletions > identities.iter().find(|it| it.name == deleted.name).map_or(0, |it| it.deletions) {
            tenants.retain(|tenant| tenant.name != deleted.name);
            identities.retain(|identity| identity.name != deleted.name);
            identities.push(deleted.clone());
        }
    }
    Some(chosen)
}

impl Store {
    /// Stores a backup, and deletes what only older ones have. `fetch` gives a page that the store lacks, by its log and last entry.
    ///
    /// # Errors
    /// [`StoreError`], also one of `fetch`.
    pub async fn write_backup<F>(&self, backup: &Backup, fetch: impl Fn(AuditLog, u64) -> F) -> Result<(), StoreError>
    where
        F: Future<Output = Result<AuditPage, StoreError>>,
    {
        let stored = BTreeSet::from_iter(self.keys_below(&format!("{SECURITY}/{:016x}", backup.id)).await?);
        let below = |start: String, end: String| Vec::from_iter(stored.range(start..end).cloned());
        let mut expired = below(folder(backup.id, "backups"), backup_key(backup.id, backup.index));
        // The last of them stays, for a copy of the store that is under way.
        expired.pop();
        for (log, chain) in AuditLog::ALL.into_iter().zip(&backup.logs) {
            for &last in &chain.pages {
                let key = page_key(backup.id, log, last);
                if stored.contains(&key) {
                    continue;
                }
                let page = fetch(log, last.seq).await?;
                if page.head != last || page.entries.is_empty() {
                    return Err(StoreError::Unusable("the audit log has changed during its backup".to_owned()));
                }
                // Another writer may have stored it while the log still had more of its entries.
                self.create(&key, frame::encode(&page, &[])).await?;
            }
            let oldest = chain.pages.first().unwrap_or(&chain.tail.previous).seq;
            let start = folder(backup.id, log.name());
            expired.extend(below(start.clone(), format!("{start}{oldest:020}")));
        }
        self.put(&backup_key(backup.id, backup.index), frame::encode(backup, &[])).await?;
        for keys in expired.chunks(DELETE_BATCH) {
            // The next backup tries again.
            let _ = self.delete(keys).await;
        }
        Ok(())
    }

    /// The backup that belongs to a group's folder, which a cluster of this name wrote.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] if the store fails.
    pub async fn find_backup(&self, cluster: &str, prefix: &str) -> Result<FoundBackup, StoreError> {
        let mut found = FoundBackup::default();
        for _ in 0..SEARCHES_MAX {
            // The keys are in order, so each cluster's newest stays.
            let newest = BTreeMap::from_iter(self.keys_below(SECURITY).await?.iter().filter_map(|it| parse_backup(it)));
            let (mut related, mut damaged) = (Vec::new(), Vec::new());
            for (id, index) in newest {
                match self.read_backup(id, index).await {
                    Ok(backup) if backup.ancestry.folders.contains(&folder_tag(prefix)) => related.push(backup),
                    Ok(_) => {}
                    Err(error @ StoreError::Unavailable { action: "read", .. }) => return Err(error),
                    Err(error) => damaged.push(error),
                }
            }
            found = FoundBackup { backup: choose(related, cluster), damaged };
            if !found.damaged.iter().any(|error| matches!(error, StoreError::Missing { .. })) {
                break;
            }
        }
        Ok(found)
    }

    async fn read_backup(&self, id: u64, index: u64) -> Result<Backup, StoreError> {
        let key = backup_key(id, index);
        let (backup, _) = frame::decode::<Backup>(&key, &self.get(&key, None).await?)?;
        let is_chained = AuditLog::ALL.into_iter().zip(&backup.logs).all(|(log, chain)| chain.tail.is_chained(log));
        if (backup.id, backup.index) != (id, index) || !is_chained {
            return Err(StoreError::corrupt(&key, "it is not the backup that was written"));
        }
        Ok(backup)
    }

    /// The pages of both audit logs of a backup, oldest first.
    ///
    /// # Errors
    /// [`StoreError`], also if the pages do not form one chain.
    pub async fn read_audit_logs(&self, backup: &Backup) -> Result<[Vec<AuditPage>; 2], StoreError> {
        let mut logs = [Vec::new(), Vec::new()];
        for ((log, chain), pages) in AuditLog::ALL.into_iter().zip(&backup.logs).zip(&mut logs) {
            let mut next = chain.tail.previous;
            pages.push(chain.tail.clone());
            for &last in chain.pages.iter().rev() {
                let key = page_key(backup.id, log, last);
                let (page, _) = frame::decode::<AuditPage>(&key, &self.get(&key, None).await?)?;
                if page.head != next || !page.is_chained(log) {
                    return Err(StoreError::corrupt(&key, "its entries are not those of the audit log"));
                }
                next = page.previous;
                pages.push(page);
            }
            pages.reverse();
        }
        Ok(logs)
    }
}
