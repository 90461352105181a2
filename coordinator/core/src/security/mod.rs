//! Who may do what, and who did (C11).
//!
//! | module | job |
//! |---|---|
//! | `sessions` | client sessions and whose they are |
//! | `credentials` | revocations and rate limits |
//! | `tenants` | tenants, grants and quotas |
//! | `audit` | the audit logs |
//! | `backup` | all but the sessions, for a restore in another cluster |

mod audit;
mod backup;
mod credentials;
pub mod sessions;
mod tenants;

pub(crate) use audit::Audit;
pub(crate) use credentials::Credentials;
pub use sessions::{Session, Sessions};
pub(crate) use tenants::{Growth, TableSizes, Tenants};

use crate::changes::Changes;
use crate::outcome::Outcome;
use crate::placement::{Join, Placement, Sets};
use crate::rules::Rules;
use ringfleet_control::Refusal;
use ringfleet_control::audit::{AuditLog, Origin, Refused};
use ringfleet_control::credentials::CredentialChange;
use ringfleet_control::tenants::TenantChange;
use std::hash::{Hash, Hasher};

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

/// Sessions, credentials, tenants and the audit logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Security {
    /// No number is given twice.
    last_session: u32,
    sessions: Sessions,
    credentials: Credentials,
    audit: Audit,
    tenants: Tenants,
}

/// What security borrows to apply the record at `index`.
pub(crate) struct Context<'a> {
    pub(crate) index: u64,
    pub(crate) rules: Rules,
    /// When it was requested; 0 before [`Rules::V4`].
    pub(crate) request_ms: u64,
    pub(crate) changes: &'a mut Changes,
    pub(crate) placement: &'a Placement,
    /// The names of all topics and tables. A tenant that has some cannot be deleted.
    pub(crate) names: Vec<&'a str>,
}

impl Security {
    /// From the fields of a snapshot.
    pub(crate) fn new(
        last_session: u32,
        sessions: Sessions,
        credentials: Credentials,
        audit: Audit,
        tenants: Tenants,
    ) -> Self {
        Self { last_session, sessions, credentials, audit, tenants }
    }

    pub(crate) const fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    pub(crate) const fn audit(&self) -> &Audit {
        &self.audit
    }

    pub(crate) const fn tenants(&self) -> &Tenants {
        &self.tenants
    }

    /// For the changes of tenants that follow from those of sets.
    pub(crate) const fn tenants_mut(&mut self) -> &mut Tenants {
        &mut self.tenants
    }

    pub(crate) const fn last_session(&self) -> u32 {
        self.last_session
    }

    pub(crate) fn execute(&mut self, command: &SecurityCommand, cx: &mut Context<'_>) -> Result<Outcome, Refusal> {
        match command {
            SecurityCommand::Change(change) => {
                cx.placement.members().check_enforced()?;
                self.credentials.change(cx.index, change)
            }
            SecurityCommand::Tenant(change) => {
                cx.placement.members().check_enforced()?;
                let change = self.tenants.change(change, &mut self.credentials, cx)?;
                Ok(Outcome::Set { set: 0, change, index: cx.index })
            }
            SecurityCommand::Started | SecurityCommand::Ended { refusal: None } => Ok(Outcome::Done),
            SecurityCommand::Ended { refusal: Some(refusal) } => Err(refusal.clone()),
            SecurityCommand::Denied { via, refusals } => {
                refusals.iter().for_each(|refused| self.audit.denied(via, refused.clone()));
                Ok(Outcome::Done)
            }
        }
    }

    /// Appends what came of an administrative request to the audit log. `has_started`: the command is [`SecurityCommand::Started`].
    pub(crate) fn record(&mut self, origin: &Origin, outcome: &Outcome, has_started: bool) {
        self.audit.changed(origin, outcome, has_started);
    }

    /// Refuses a node of an earlier release, if there is anything that it would not enforce.
    pub(crate) fn check_join(&self, join: &Join<'_>, sets: &Sets) -> Result<(), Refusal> {
        self.credentials.check_join(join.name, join.is_current)?;
        self.tenants.check_join(join.name, join.is_current, sets)?;
        self.tenants.check_knows_generations(join.name, join.is_upgraded)
    }

    /// Without sessions and audit logs, which only grow.
    pub(crate) fn without_tails(&self) -> Self {
        Self { credentials: self.credentials.clone(), tenants: self.tenants.clone(), ..Self::default() }
    }

    pub(crate) fn differs_in_tails_only(&self, other: &Self) -> bool {
        let Self { last_session: _, sessions: _, credentials, audit: _, tenants } = other;
        self.credentials == *credentials && self.tenants == *tenants
    }

    /// Hashes the youngest `kept` sessions, and the ends of the audit logs.
    pub(crate) fn hash_tails(&self, kept: usize, hasher: &mut impl Hasher) {
        self.last_session.hash(hasher);
        self.sessions.hash_recent(kept, hasher);
        AuditLog::ALL.map(|log| self.audit.range(log)).hash(hasher);
    }
}
