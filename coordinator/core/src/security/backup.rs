//! What goes into a security backup, and how a cluster takes one over.

use super::{Context, Security};
use crate::placement::Sets;
use ringfleet_control::audit::{AuditLog, AuditPage, TEXT_BYTES_MAX};
use ringfleet_control::backup::{Import, Policy};
use ringfleet_control::credentials::{CredentialChange, Revocation};
use ringfleet_control::{Refusal, RefusalCode, Role};

impl Security {
    pub(crate) fn policy(&self, sets: &Sets) -> Policy {
        let (revocations, rate_limits) = (self.credentials.revocations(), self.credentials.view().rate_limits.clone());
        Policy { revocations, rate_limits, ..self.tenants.policy(sets) }
    }

    pub(crate) fn stage(&mut self, log: AuditLog, page: &AuditPage) -> Result<(), Refusal> {
        self.audit.stage(log, page)
    }

    pub(crate) fn unstage(&mut self) {
        self.audit.unstage();
    }

    /// The caller undoes all on a refusal.
    pub(crate) fn import(&mut self, import: &Import, cx: &mut Context<'_>) -> Result<(), Refusal> {
        let policy = &import.policy;
        if import.folder.len() > TEXT_BYTES_MAX {
            return Err(Refusal::new(RefusalCode::BadRequest, "the folder is not one that a cluster writes"));
        }
        if *policy != Policy::default() {
            cx.placement.members().check_enforced()?;
        }
        // First, because a tenant that is created forgets the revocations of a deleted one.
        self.tenants.import(policy, &mut self.credentials, cx)?;
        for revocation @ Revocation { credential, .. } in &policy.revocations {
            let (holder, mut nodes) = (&credential.holder, cx.placement.members().alive());
            if holder.role == Role::Node && credential.key.is_none() && nodes.any(|node| node.name == holder.name) {
                let message = format!("{holder} was revoked, and runs here; stop it, or give --without revocations");
                return Err(Refusal::new(RefusalCode::BadRequest, message));
            }
            self.credentials.change(cx.index, &CredentialChange::Revoke(revocation.clone()))?;
        }
        for (holder, rate) in &policy.rate_limits {
            let messages_per_s = self.credentials.view().rate_limit(holder).or(Some(*rate));
            self.credentials.change(cx.index, &CredentialChange::Limit { holder: holder.clone(), messages_per_s })?;
        }
        self.audit.resume(import)
    }
}
