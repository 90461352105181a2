//! Gives a cluster the revocations, tenants, grants, quotas and audit logs of the one whose checkpoint it restores.

use clap::{Args, ValueEnum};
use ringfleet_client::CallError;
use ringfleet_proto::control::RefusalCode;
use ringfleet_proto::control::backup::{Backup, Import, Policy};
use ringfleet_proto::control::credentials::{SecurityAnswer, SecurityVerb};
use ringfleet_proto::control::durability::CheckpointManifest;
use ringfleet_proto::control::tenants::Quota;
use ringfleet_store::{FoundBackup, Location, Store, StoreError};

use super::source::{find, store_error};
use crate::app::{App, Cluster, call_error};
use crate::error::{CtlError, CtlResult};
use crate::{groups, out};

/// What only the coordinators knew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Revocations,
    Tenants,
    Grants,
    Quotas,
    Audit,
}

impl Kind {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// What the operator has to expect without it.
    const fn loss(self) -> &'static str {
        match self {
            Self::Revocations => "revoked certificates work again unless you revoke them first or use a new CA",
            Self::Tenants => "tenants must be applied first",
            Self::Grants => "grants must be given again",
            Self::Quotas => "quotas and rate limits must be set again",
            Self::Audit => "the audit log does not continue the old one",
        }
    }
}

/// The operator's decisions.
#[derive(Clone, Debug, Args)]
pub(super) struct SecurityArgs {
    /// Restore without these of the checkpoint's cluster. Needed for each that the store has no backup of.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    without: Vec<Kind>,
    /// Use a security backup that may lack its cluster's last changes.
    #[arg(long)]
    allow_stale: bool,
}

impl SecurityArgs {
    fn wants(&self, kind: Kind) -> bool {
        !self.without.contains(&kind)
    }

    fn wanted(&self) -> Vec<Kind> {
        Kind::value_variants().iter().copied().filter(|kind| self.wants(*kind)).collect()
    }

    /// Refuses until the operator has decided to do without each kind.
    fn require_without_all(&self, attempt: &str, cause: &str) -> CtlResult {
        let losses = Vec::from_iter(self.wanted().into_iter().map(Kind::loss));
        if losses.is_empty() {
            return Ok(());
        }
        let all = Vec::from_iter(Kind::value_variants().iter().map(|kind| kind.name())).join(",");
        let cause =
            format!("{cause}, so {}; nothing was restored. To accept that, give --without {all}", losses.join(", "));
        Err(CtlError::refused(attempt, cause))
    }

    fn leave_out(&self, policy: &mut Policy) {
        policy.revocations.retain(|_| self.wants(Kind::Revocations));
        policy.tenants.retain(|_| self.wants(Kind::Tenants));
        policy.identities.retain(|_| self.wants(Kind::Tenants) || self.wants(Kind::Revocations));
        policy.grants.retain(|_| self.wants(Kind::Grants));
        if !self.wants(Kind::Quotas) {
            (policy.rate_limits, policy.quotas, policy.creators) = Default::default();
            policy.tenants.iter_mut().for_each(|it| (it.quota, it.messages_per_s) = (Quota::default(), None));
        }
    }
}

/// Why a backup may lack changes, as far as the store shows it.
fn staleness(backup: &Backup, damaged: &[StoreError]) -> Option<String> {
    let moved = backup.moved_to.as_ref().map(|to| format!("its cluster has moved to the store at {to} since"));
    moved.or_else(|| Some(format!("another one, which may be later, cannot be read ({})", damaged.first()?)))
}

/// Release 2b89472 had nothing that a backup holds.
async fn predates_backups(store: &Store, attempt: &str, manifest: &CheckpointManifest) -> CtlResult<bool> {
    let (_, newest) = find(store, attempt, &manifest.prefix).await?;
    let is_plain = store.writing_key().is_none() && newest.tables.is_empty() && newest.topics.is_empty();
    Ok(is_plain && !newest.group.contains('/') && store.has_first_journal_format(&newest).await == Ok(true))
}

fn is_outdated(error: &CallError) -> bool {
    matches!(error, CallError::Refused(it) if matches!(it.code, RefusalCode::UpgradeRequired | RefusalCode::BadRequest))
}

/// Imports the backup of the checkpoint's cluster, unless that is this one or was imported before.
pub(super) async fn restore(
    app: &App,
    cluster: &Cluster,
    (store, location): (&Store, &Location),
    (attempt, manifest): (&str, &CheckpointManifest),
    args: &SecurityArgs,
) -> CtlResult {
    let ask = async |verb| cluster.client.security(verb, app.global.deadline).await;
    let can_import = match ask(SecurityVerb::KnowsFolder(manifest.prefix.clone())).await {
        Ok(SecurityAnswer::KnowsFolder(true)) => return Ok(()),
        Ok(_) => true,
        Err(error) if is_outdated(&error) => false,
        Err(error) => return Err(call_error(attempt, &error)),
    };
    let found = store.find_backup(&manifest.cluster, &manifest.prefix).await;
    let FoundBackup { backup, damaged } = found.map_err(|error| store_error(attempt, &error))?;
    let (folder, time_ms) = (manifest.prefix.clone(), app.env.wall_ms());
    let (mut import, mut logs) = (Import { folder, last_ms: manifest.time_ms, time_ms, ..Import::default() }, None);
    match (&backup, damaged.first()) {
        (Some(_), _) if !can_import => {
            args.require_without_all(attempt, "the coordinators need an upgrade to import the security backup")?;
        }
        (Some(backup), _) => {
            let (as_of, stale) = (groups::timestamp(backup.time_ms), staleness(backup, &damaged));
            if let Some(cause) = stale.as_ref().filter(|_| !args.allow_stale && !args.wanted().is_empty()) {
                let cause = format!(
                    "the security backup ends at {as_of}, and {cause}; it may lack revocations and other changes, so nothing was restored. To use it, give --allow-stale"
                );
                return Err(CtlError::refused(attempt, cause));
            }
            import = Import::of(backup, &manifest.prefix, time_ms);
            import.may_be_short = stale.is_some() || backup.location != location.to_string();
            args.leave_out(&mut import.policy);
            if args.wants(Kind::Audit) {
                let advise = |error| CtlError::failed(attempt, format!("{error}; repair it, or give --without audit"));
                logs = Some(store.read_audit_logs(backup).await.map_err(advise)?);
            }
        }
        (None, Some(error)) => {
            args.require_without_all(attempt, &format!("no security backup can be read ({error})"))?
        }
        (None, None) if predates_backups(store, attempt, manifest).await? => {
            out::say("the checkpoint is of a release without revocations, tenants and audit log");
            return Ok(());
        }
        (None, None) => {
            args.require_without_all(attempt, "the store has no security backup of the checkpoint's cluster")?
        }
    }
    import.without = args.without.iter().map(|kind| kind.name()).collect();
    let summary = backup.as_ref().filter(|_| !args.wanted().is_empty()).map(|backup| summary(backup, &import, args));
    for step in import.steps(logs).into_iter().filter(|_| can_import) {
        match ask(SecurityVerb::Import(step)).await {
            Ok(_) => {}
            // Nothing is imported, and a cluster under earlier rules cannot record the decision.
            Err(CallError::Refused(it)) if it.code == RefusalCode::UpgradeRequired && summary.is_none() => {}
            Err(error) => return Err(call_error(attempt, &error)),
        }
    }
    summary.into_iter().for_each(out::say);
    Ok(())
}

fn summary(backup: &Backup, import: &Import, args: &SecurityArgs) -> String {
    let Policy { revocations, rate_limits, tenants, grants, quotas, .. } = &import.policy;
    let audit = if args.wants(Kind::Audit) {
        format!(", audit log to entry {}", backup.version.changes)
    } else {
        String::new()
    };
    let caveat =
        if import.may_be_short { "; repeat the revocations and other changes that were made after that" } else { "" };
    format!(
        "imported the security backup of {} (revocations: {}, tenants: {}, grants: {}, limits of credentials: {}{audit}){caveat}",
        groups::timestamp(backup.time_ms),
        revocations.len(),
        tenants.len(),
        grants.len(),
        quotas.len() + rate_limits.len(),
    )
}
