//! Revocations and rate limits, and the commands that only write to an audit log (C11).
//!
//! Nodes of earlier releases enforce neither, so none of them is a member while there is one.

use crate::command::Outcome;
use crate::state::ClusterState;
use crate::validate;
use ringfleet_control::audit::Refused;
use ringfleet_control::credentials::{
    Credential, CredentialChange, CredentialView, Holder, MESSAGES_PER_S_MIN, RATE_LIMITS_MAX, REASON_BYTES_MAX,
    REVOCATIONS_MAX, Revocation,
};
use ringfleet_control::tenants::TenantChange;
use ringfleet_control::{Refusal, RefusalCode, Role, SetChange, Verb, allowed};

record! {
    /// A command about credentials or the audit log.
    pub enum SecurityCommand {
        /// Change a credential.
        Change(CredentialChange),
        /// The origin of the command is about to make a change that is no record of this kind.
        Started,
        /// That change has ended.
        Ended {
            /// Why it was not made.
            refusal: Option<Refusal>,
        },
        /// Access was refused.
        Denied {
            /// By whom.
            via: String,
            /// To whom.
            refusals: Vec<Refused>,
        },
        /// Change a tenant, a grant or a quota.
        Tenant(TenantChange),
    }
}

record! {
    /// What the cluster says about credentials.
    #[derive(Default)]
    pub(crate) struct Credentials {
        view: CredentialView,
        /// The time and reason of each of `view.revoked`.
        causes: Vec<(u64, String)>,
    }
}

fn bad<T>(message: String) -> Result<T, Refusal> {
    Err(Refusal::new(RefusalCode::BadRequest, message))
}

fn full<T>(limit: usize, what: &str) -> Result<T, Refusal> {
    let message = format!("the cluster has reached its limit of {limit} {what}; remove those of expired certificates");
    Err(Refusal::new(RefusalCode::LimitExceeded, message))
}

pub(crate) fn check_rate(messages_per_s: Option<u64>) -> Result<(), Refusal> {
    if messages_per_s.is_some_and(|rate| rate < MESSAGES_PER_S_MIN) {
        return bad(format!("the lowest rate limit is {MESSAGES_PER_S_MIN} messages per second"));
    }
    Ok(())
}

pub(crate) fn check_holder(holder: &Holder) -> Result<(), Refusal> {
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

    pub(crate) fn limit_tenant(&mut self, index: u64, tenant: &str, messages_per_s: Option<u64>) {
        if self.view.tenant_rate(tenant) != messages_per_s {
            let rates = &mut self.view.tenant_rates;
            rates.retain(|(limited, _)| limited != tenant);
            rates.extend(messages_per_s.map(|rate| (tenant.to_owned(), rate)));
            rates.sort();
            self.view.version = index;
        }
    }
}

impl ClusterState {
    /// What nodes and gateways enforce.
    #[must_use]
    pub const fn credential_view(&self) -> &CredentialView {
        &self.credentials.view
    }

    /// The revocations, by holder.
    #[must_use]
    pub fn revocations(&self) -> Vec<Revocation> {
        let all = self.credentials.view.revoked.iter().cloned().zip(self.credentials.causes.iter().cloned());
        all.map(|(credential, (time_ms, reason))| Revocation { credential, time_ms, reason }).collect()
    }

    pub(crate) fn execute_security(&mut self, index: u64, command: &SecurityCommand) -> Result<Outcome, Refusal> {
        match command {
            SecurityCommand::Change(change) => self.change_credential(index, change),
            SecurityCommand::Tenant(change) => self.change_tenants(index, change),
            SecurityCommand::Started | SecurityCommand::Ended { refusal: None } => Ok(Outcome::Done),
            SecurityCommand::Ended { refusal: Some(refusal) } => Err(refusal.clone()),
            SecurityCommand::Denied { via, refusals } => {
                refusals.iter().for_each(|refused| self.audit.denied(via, refused.clone()));
                Ok(Outcome::Done)
            }
        }
    }

    fn change_credential(&mut self, index: u64, change: &CredentialChange) -> Result<Outcome, Refusal> {
        self.check_enforced()?;
        let is_changed = match change {
            CredentialChange::Revoke(revocation) => self.credentials.revoke(revocation),
            CredentialChange::Reinstate(credential) => self.credentials.reinstate(credential),
            CredentialChange::Limit { holder, messages_per_s } => self.credentials.limit(holder, *messages_per_s),
        }?;
        if is_changed {
            self.credentials.view.version = index;
        }
        Ok(Outcome::Set { set: 0, change: if is_changed { SetChange::Changed } else { SetChange::Unchanged }, index })
    }

    /// Refuses a node that would not enforce what there is.
    pub(crate) fn check_enforcing_join(&self, node: &str, is_current: bool) -> Result<(), Refusal> {
        let CredentialView { revoked, rate_limits, .. } = &self.credentials.view;
        if is_current || revoked.is_empty() && rate_limits.is_empty() {
            return Ok(());
        }
        let message = format!("the cluster has revocations or rate limits, which node `{node}` ignores; upgrade it");
        Err(Refusal::new(RefusalCode::UpgradeRequired, message))
    }
}
