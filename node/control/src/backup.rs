//! The security backup: a copy in the store of what only the coordinators know of credentials, tenants and the audit logs (C11).
//! See `docs/internals/store.md`.

use super::audit::{AuditEvent, AuditLog, AuditPage, DETAIL_BYTES_MAX, Link};
use super::credentials::{Holder, Revocation};
use super::identity::TenantIdentity;
use super::tenants::{Quota, TenantSpec};
use ringfleet_abi::hash::fnv1a64;

/// Entries whose numbers have the same quotient by this share a page. A page of the longest entries fits into one log record.
pub const PAGE_ENTRIES: u64 = 128;
/// The action of the entry with which an audit log goes on after a restore. Only this one may skip numbers.
pub const RESUME_ACTION: &str = "resume_log";

/// How a backup names a group's folder.
#[must_use]
pub fn folder_tag(prefix: &str) -> u64 {
    fnv1a64(prefix.as_bytes())
}

wire! {
    /// Who may do what. Sets have their full names, because ids differ between clusters.
    #[derive(Default)]
    pub struct Policy {
        /// The revoked credentials.
        pub revocations: Vec<Revocation>,
        /// Messages per second, by holder.
        pub rate_limits: Vec<(Holder, u64)>,
        /// The tenants with their limits.
        pub tenants: Vec<TenantSpec>,
        /// The history of each tenant's name, also of deleted ones, whose certificates stay refused.
        pub identities: Vec<TenantIdentity>,
        /// Sets, each with a tenant that it is granted to.
        pub grants: Vec<(String, String)>,
        /// The quotas of operators.
        pub quotas: Vec<(Holder, Quota)>,
        /// Sets, each with the operator against whose quota it counts.
        pub creators: Vec<(String, Holder)>,
    }
}

wire! {
    /// How much a backup has. Each change of the [`Policy`] has an entry in the log of changes.
    #[derive(Copy, Default)]
    pub struct BackupVersion {
        /// Rises when the cluster's folders or stores change.
        pub revision: u64,
        /// The newest entry of the log of changes.
        pub changes: u64,
        /// That of the log of refusals.
        pub refusals: u64,
    }
}

impl BackupVersion {
    /// Whether it has all that `other` has.
    #[must_use]
    pub const fn covers(self, other: Self) -> bool {
        self.revision >= other.revision && self.changes >= other.changes && self.refusals >= other.refusals
    }
}

wire! {
    /// One audit log in a backup.
    pub struct BackupLog {
        /// The last entry of each page that is an object of its own, oldest first.
        pub pages: Vec<Link>,
        /// The entries after those.
        pub tail: AuditPage,
    }
}

wire! {
    /// The checkpoints that a cluster answers for, and the clusters that it was restored from.
    #[derive(Default)]
    pub struct Ancestry {
        /// The [tags](folder_tag) of its groups' folders and of its ancestors', oldest first.
        pub folders: Vec<u64>,
        /// The ids of the clusters whose backups it has imported whole, each with the version that it got.
        pub ancestors: Vec<(u64, BackupVersion)>,
    }
}

wire! {
    /// A backup as it is stored.
    pub struct Backup {
        /// The cluster's name.
        pub cluster: String,
        /// Tells it from other clusters of that name.
        pub id: u64,
        /// The last log record that it has.
        pub index: u64,
        /// How much it has.
        pub version: BackupVersion,
        /// Unix time of the last change.
        pub time_ms: u64,
        /// The URL of the store that it was written to. One that is found elsewhere may be in a copy of the store.
        pub location: String,
        /// The URL of the store that the cluster has moved to. This backup gets no later change then.
        pub moved_to: Option<String>,
        /// Whose checkpoints it belongs to.
        pub ancestry: Ancestry,
        /// Who may do what.
        pub policy: Policy,
        /// The audit logs, in the order of [`AuditLog::ALL`].
        pub logs: [BackupLog; 2],
    }
}

impl Backup {
    /// Whether its cluster has gone on from all that `other` has.
    #[must_use]
    pub fn succeeds(&self, other: &Self) -> bool {
        self.ancestry.ancestors.iter().any(|(id, version)| *id == other.id && version.covers(other.version))
    }
}

impl AuditPage {
    /// Whether its entries lead from `previous` to `head`, and are no longer than a coordinator writes them.
    #[must_use]
    pub fn is_chained(&self, log: AuditLog) -> bool {
        let end = self.entries.iter().try_fold(self.previous, |last, entry| {
            let (event, seq) = (&entry.event, entry.link.seq.checked_sub(1)?);
            let AuditEvent { who, key, via, action, target, detail, outcome, reason, .. } = event;
            let fits = [who, key, via, action, target, detail, outcome, reason].map(|it| it.len() <= DETAIL_BYTES_MAX);
            let follows = seq == last.seq || (seq > last.seq && action == RESUME_ACTION);
            let link = event.clone().chained(log, Link { seq, hash: last.hash }).link;
            (follows && !fits.contains(&false) && link == entry.link).then_some(link)
        });
        end == Some(self.head)
    }
}

wire! {
    /// What a cluster takes over from the one whose checkpoint it restores.
    #[derive(Default)]
    pub struct Import {
        /// The folder of that checkpoint. Nothing is imported if the cluster knows it already.
        pub folder: String,
        /// The ancestry that the cluster continues, with the backup's own cluster as the last ancestor.
        pub ancestry: Ancestry,
        /// What the operator has decided to do without.
        pub without: Vec<String>,
        /// Added to the cluster's own, which has precedence.
        pub policy: Policy,
        /// For each audit log, where the pages that were sent begin and end. Absent if the logs are lost.
        pub logs: Option<[(Link, Link); 2]>,
        /// Whether the other cluster's logs may have had later entries. Their numbers are then not used again.
        pub may_be_short: bool,
        /// Unix time of the last that is known of the other cluster. Only a log that begins later continues its log.
        pub last_ms: u64,
        /// Unix time now.
        pub time_ms: u64,
    }
}

wire! {
    /// One request of an import. Each may be repeated.
    pub enum ImportStep {
        /// The next entries of an audit log. They have no effect before the last step.
        Page(AuditLog, AuditPage),
        /// The last step, which changes all or nothing.
        Finish(Box<Import>),
    }
}

impl Import {
    /// All of a backup, for a checkpoint in `folder`.
    #[must_use]
    pub fn of(backup: &Backup, folder: &str, time_ms: u64) -> Self {
        let mut ancestry = backup.ancestry.clone();
        ancestry.ancestors.push((backup.id, backup.version));
        let (folder, policy, last_ms) = (folder.to_owned(), backup.policy.clone(), backup.time_ms);
        Self { folder, ancestry, policy, last_ms, time_ms, ..Self::default() }
    }

    /// Its requests, in order. `logs` has the pages of each audit log, unless those are lost.
    #[must_use]
    pub fn steps(mut self, logs: Option<[Vec<AuditPage>; 2]>) -> Vec<ImportStep> {
        let ends = |pages: &Vec<AuditPage>| Some((pages.first()?.previous, pages.last()?.head));
        self.logs = logs.as_ref().map(|logs| logs.each_ref().map(|pages| ends(pages).unwrap_or_default()));
        let logs = AuditLog::ALL.into_iter().zip(logs.into_iter().flatten());
        let pages = logs.flat_map(|(log, pages)| pages.into_iter().map(move |page| ImportStep::Page(log, page)));
        pages.chain([ImportStep::Finish(Box::new(self))]).collect()
    }
}
