//! Revocations and rate limits (C11).
//!
//! Nodes of earlier releases enforce neither, so none of them is a member while there is one.

use crate::outcome::{Outcome, bad, refuse};
use crate::validate;
use ringfleet_control::credentials::{
    Credential, CredentialChange, CredentialView, Holder, MESSAGES_PER_S_MIN, RATE_LIMITS_MAX, REASON_BYTES_MAX,
    REVOCATIONS_MAX, Revocation,
};
use ringfleet_control::identity::TenantIdentity;
use ringfleet_control::tenants::tenant_of;
use ringfleet_control::{Refusal, RefusalCode, Role, SetChange, Verb, allowed};

record! {
    /// What the cluster says about credentials.
    #[derive(Default)]
    pub(crate) struct Credentials {
        view: CredentialView,
        /// The time and reason of each of `view.revoked`.
        causes: Vec<(u64, String)>,
    }
}

fn full<T>(limit: usize, what: &str) -> Result<T, Refusal> {
    let message = format!("the cluster has reached its limit of {limit} {what}; remove those of expired certificates");
    refuse(RefusalCode::LimitExceeded, message)
}

pub(super) fn check_rate(messages_per_s: Option<u64>) -> Result<(), Refusal> {
    if messages_per_s.is_some_and(|rate| rate < MESSAGES_PER_S_MIN) {
        return bad(format!("the lowest rate limit is {MESSAGES_PER_S_MIN} messages per second"));
    }
    Ok(())
}

pub(super) fn check_holder(holder: &Holder) -> Result<(), Refusal> {
    validate::full_name("the name", &holder.name)?;
    if holder.name.contains(char::is_uppercase) {
        return bad(format!("no certificate has the name `{}`: names are in lower case", holder.name));
    }
    Ok(())
}

impl Credentials {
    pub(crate) fn is_unused(&self) -> bool {
        self.view.version == 0
    }

    fn revoke(&mut self, Revocation { credential, time_ms, reason }: &Revocation) -> Result<bool, Refusal> {
        check_holder(&credential.holder)?;
        let is_digest =
            |key: &str| key.len() == 64 && key.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        if !credential.key.as_deref().is_none_or(is_digest) {
            return bad("a key is named by its SHA-256, as 64 lower-case hex digits".to_owned());
        }
        if credential.holder.role == Role::Coordinator {
            return bad("a coordinator's certificate cannot be revoked; replace the CA instead".to_owned());
        }
        if reason.len() > REASON_BYTES_MAX {
            return bad(format!("the reason has {} bytes; the limit is {REASON_BYTES_MAX}", reason.len()));
        }
        let Err(at) = self.view.revoked.binary_search(credential) else { return Ok(false) };
        if self.view.revoked.len() >= REVOCATIONS_MAX {
            return full(REVOCATIONS_MAX, "revocations");
        }
        self.view.revoked.insert(at, credential.clone());
        self.causes.insert(at, (*time_ms, reason.clone()));
        Ok(true)
    }

    fn reinstate(&mut self, credential: &Credential) -> Result<bool, Refusal> {
        let Ok(at) = self.view.revoked.binary_search(credential) else {
            let how = if credential.key.is_some() { "with this key" } else { "by name" };
            return bad(format!("{} is not revoked {how}; see `ringfleet credential list`", credential.holder));
        };
        self.view.revoked.remove(at);
        self.causes.remove(at);
        Ok(true)
    }

    fn limit(&mut self, holder: &Holder, messages_per_s: Option<u64>) -> Result<bool, Refusal> {
        check_holder(holder)?;
        if !allowed(holder.role, Verb::Tell) {
            return bad(format!("only clients and operators have rate limits, not a {}", holder.role));
        }
        check_rate(messages_per_s)?;
        let before = self.view.rate_limit(holder);
        let limits = &mut self.view.rate_limits;
        match (limits.binary_search_by(|(limited, _)| limited.cmp(holder)), messages_per_s) {
            (Ok(at), Some(rate)) => limits[at].1 = rate,
            (Ok(at), None) => drop(limits.remove(at)),
            (Err(_), Some(_)) if limits.len() >= RATE_LIMITS_MAX => return full(RATE_LIMITS_MAX, "rate limits"),
            (Err(at), Some(rate)) => limits.insert(at, (holder.clone(), rate)),
            (Err(_), None) => {}
        }
        Ok(before != messages_per_s)
    }

    pub(super) fn limit_tenant(&mut self, index: u64, tenant: &str, messages_per_s: Option<u64>) {
        if self.view.tenant_rate(tenant) != messages_per_s {
            let rates = &mut self.view.tenant_rates;
            rates.retain(|(limited, _)| limited != tenant);
            rates.extend(messages_per_s.map(|rate| (tenant.to_owned(), rate)));
            rates.sort();
            self.view.version = index;
        }
    }

    pub(super) fn set_deleted_tenants(&mut self, index: u64, deleted: Vec<TenantIdentity>) {
        if self.view.deleted_tenants != deleted {
            (self.view.deleted_tenants, self.view.version) = (deleted, index);
        }
    }

    /// Drops the limits and revocations of a deleted tenant's holders, whose names are a new tenant's now. Their certificates are refused
    /// by their age. A key that was revoked after the deletion may be that of a new certificate, and stays.
    pub(super) fn forget_tenant(&mut self, index: u64, tenant: &str, deleted_ms: u64) {
        let is_other = |holder: &Holder| tenant_of(&holder.name) != tenant;
        let stays = |(credential, (time_ms, _)): &(Credential, (u64, String))| {
            is_other(&credential.holder) || (credential.key.is_some() && *time_ms > deleted_ms)
        };
        let all = std::mem::take(&mut self.view.revoked).into_iter().zip(std::mem::take(&mut self.causes));
        (self.view.revoked, self.causes) = all.filter(stays).unzip();
        self.view.rate_limits.retain(|(holder, _)| is_other(holder));
        self.view.version = index;
    }

    /// What nodes and gateways enforce.
    pub(crate) const fn view(&self) -> &CredentialView {
        &self.view
    }

    /// The revocations, by holder.
    pub(crate) fn revocations(&self) -> Vec<Revocation> {
        let all = self.view.revoked.iter().cloned().zip(self.causes.iter().cloned());
        all.map(|(credential, (time_ms, reason))| Revocation { credential, time_ms, reason }).collect()
    }

    pub(super) fn change(&mut self, index: u64, change: &CredentialChange) -> Result<Outcome, Refusal> {
        let is_changed = match change {
            CredentialChange::Revoke(revocation) => self.revoke(revocation),
            CredentialChange::Reinstate(credential) => self.reinstate(credential),
            CredentialChange::Limit { holder, messages_per_s } => self.limit(holder, *messages_per_s),
        }?;
        if is_changed {
            self.view.version = index;
        }
        Ok(Outcome::Set { set: 0, change: if is_changed { SetChange::Changed } else { SetChange::Unchanged }, index })
    }

    /// Refuses a node that would not enforce what there is.
    pub(super) fn check_join(&self, node: &str, is_current: bool) -> Result<(), Refusal> {
        let CredentialView { revoked, rate_limits, .. } = &self.view;
        if is_current || revoked.is_empty() && rate_limits.is_empty() {
            return Ok(());
        }
        let message = format!("the cluster has revocations or rate limits, which node `{node}` ignores; upgrade it");
        refuse(RefusalCode::UpgradeRequired, message)
    }
}
