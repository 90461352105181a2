//! The records and queries of [upkeep](crate::upkeep), and the import of a security backup.

use super::ClusterState;
use crate::outcome::Outcome;
use crate::rules::Rules;
use crate::upkeep::{Context, Parts, Upkeep};
use ringfleet_abi::Incarnation;
use ringfleet_control::audit::{AuditLog, AuditPage};
use ringfleet_control::backup::{Backup, BackupVersion, Import, ImportStep};
use ringfleet_control::upkeep::{Job, JobId, StoreInfo, UpkeepReport};
use ringfleet_control::{Refusal, SetChange};

/// A store that gets the security backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupTarget {
    /// Its identity.
    pub store: String,
    /// Whether the cluster has moved away. It then gets one last backup, which says so.
    pub is_left: bool,
    /// Whether a group uses it.
    pub is_used: bool,
}

impl ClusterState {
    pub(super) fn with_upkeep(&mut self, index: u64, call: impl FnOnce(&mut Upkeep, &mut Context<'_>)) {
        let Self { changes, placement, groups, tables, topics, .. } = self;
        if self.rules >= Rules::V4 {
            call(&mut self.upkeep, &mut Context { index, changes, placement, groups, tables, topics });
        }
    }

    pub(super) fn import(&mut self, index: u64, step: &ImportStep) -> Result<Outcome, Refusal> {
        let change = match step {
            ImportStep::Page(log, page) => self.security.stage(*log, page).map(|()| SetChange::Changed)?,
            ImportStep::Finish(import) => {
                let finished = if self.upkeep.knows(&import.folder) {
                    Ok(SetChange::Unchanged)
                } else {
                    self.atomically(|next| next.finish_import(index, import)).map(|()| SetChange::Changed)
                };
                self.security.unstage();
                finished?
            }
        };
        Ok(Outcome::Set { set: 0, change, index })
    }

    fn finish_import(&mut self, index: u64, import: &Import) -> Result<(), Refusal> {
        self.with_security(index, |security, cx| security.import(import, cx))?;
        self.upkeep.imported(index, import);
        Ok(())
    }

    fn parts(&self) -> Parts<'_> {
        let Self { cluster, placement, groups, tables, topics, .. } = self;
        Parts { cluster, placement, groups, tables, topics }
    }

    /// Whether a checkpoint in this folder is of this cluster, or of one whose security backup it has dealt with.
    #[must_use]
    pub fn knows_folder(&self, prefix: &str) -> bool {
        self.upkeep.knows(prefix) || self.groups.homes().any(|(_, own, _)| own == prefix)
    }

    /// Every store that the state names, with what needs it. The state of its backup is the caller's to fill in.
    #[must_use]
    pub fn store_infos(&self) -> Vec<StoreInfo> {
        self.upkeep.infos(self.parts())
    }

    /// The stores that get the security backup.
    #[must_use]
    pub fn backup_targets(&self) -> Vec<BackupTarget> {
        let targets = self.upkeep.stores(&self.groups).map(|(store, successor)| BackupTarget {
            store: store.id.clone(),
            is_left: successor.is_some(),
            is_used: self.groups.has_store(&store.id),
        });
        targets.collect()
    }

    /// The version that a backup would have now.
    #[must_use]
    pub fn backup_version(&self) -> BackupVersion {
        let [changes, refusals] = AuditLog::ALL.map(|log| self.audit_range(log).1.seq);
        BackupVersion { revision: self.upkeep.identity().1, changes, refusals }
    }

    /// The security backup for a store, unless that gets none.
    #[must_use]
    pub fn backup(&self, store: &str) -> Option<Backup> {
        let (store, successor) = self.upkeep.stores(&self.groups).find(|(known, _)| known.id == store)?;
        let (audit, (id, _, ancestry)) = (self.security.audit(), self.upkeep.identity());
        // No entry of the audit log marks the end of a set's final checkpoint, so the backup of its deletion must lack its grants.
        let stays = |name: &str| self.set_named(name).is_none_or(|set| !self.groups.is_deleting(set));
        let mut policy = self.security.policy(self.placement.sets());
        policy.grants.retain(|(set, _)| stays(set));
        policy.creators.retain(|(set, _)| stays(set));
        Some(Backup {
            cluster: self.cluster.clone(),
            id,
            index: self.applied_index,
            version: self.backup_version(),
            time_ms: audit.last_change_ms(),
            location: store.location.clone(),
            moved_to: successor.map(|to| to.location.clone()),
            ancestry: ancestry.clone(),
            policy,
            logs: AuditLog::ALL.map(|log| audit.backup(log)),
        })
    }

    /// The page of a backup that ends with the entry `last`.
    #[must_use]
    pub fn backup_page(&self, log: AuditLog, last: u64) -> AuditPage {
        self.security.audit().backup_page(log, last)
    }

    /// A transfer or a round of retention that is due at `now_ms`, that this node can do, and that `claim` gives to it.
    pub fn upkeep_job(&self, incarnation: u64, now_ms: u64, claim: impl FnMut(JobId) -> bool) -> Option<Job> {
        self.upkeep.job(self.live(Incarnation(incarnation))?, now_ms, self.parts(), claim)
    }

    /// Whether a report may change the state.
    #[must_use]
    pub fn is_upkeep_news(&self, report: &UpkeepReport) -> bool {
        self.upkeep.is_news(report)
    }
}
