//! What the cluster says about single credentials: which are revoked, and how fast they may send (C11).

use super::audit::{AuditLog, AuditPage, Refused};
use super::backup::ImportStep;
use super::identity::TenantIdentity;
use super::tenants::{TenantChange, TenantInfo, tenant_of};
use super::upkeep::StoreInfo;
use super::{Role, Verb};
use std::fmt;

/// Revocations of a cluster. One more is refused. Each node gets all of them with one renewal of its lease.
pub const REVOCATIONS_MAX: usize = 1024;
/// Rate limits of a cluster. One more is refused.
pub const RATE_LIMITS_MAX: usize = 1024;
/// The longest reason of a revocation.
pub const REASON_BYTES_MAX: usize = 200;
/// The lowest rate limit. A node admits a frame whole, so a lower rate would hold the next one back for too long.
pub const MESSAGES_PER_S_MIN: u64 = 100;

wire! {
    /// Whom a certificate names.
    #[derive(PartialOrd, Ord)]
    pub struct Holder {
        /// The role.
        pub role: Role,
        /// The full name, which has the tenant.
        pub name: String,
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.role, self.name)
    }
}

impl std::str::FromStr for Holder {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let holder = text
            .split_once('/')
            .and_then(|(role, name)| Some(Self { role: Role::from_name(role)?, name: name.into() }));
        holder.ok_or_else(|| "expected ROLE/NAME, such as client/ingest".to_owned())
    }
}

wire! {
    /// One certificate, or all certificates of a holder.
    #[derive(PartialOrd, Ord)]
    pub struct Credential {
        /// Whose.
        pub holder: Holder,
        /// The SHA-256 of the certificate's public key, in hex. A digest of the certificate would not do: its holder can change an ECDSA
        /// signature and keep it valid.
        pub key: Option<String>,
    }
}

impl Credential {
    /// Whether revoking this one revokes `presented`.
    #[must_use]
    pub fn covers(&self, presented: &Self) -> bool {
        self.holder == presented.holder && (self.key.is_none() || self.key == presented.key)
    }

    /// What its holder is told once it is revoked.
    #[must_use]
    pub fn revoked(&self) -> String {
        format!("the certificate of {} `{}` is revoked", self.holder.role, self.holder.name)
    }
}

wire! {
    /// A revoked credential.
    pub struct Revocation {
        /// Which.
        pub credential: Credential,
        /// When, in milliseconds since 1970.
        pub time_ms: u64,
        /// The operator's words.
        pub reason: String,
    }
}

wire! {
    /// What nodes and gateways enforce.
    #[derive(Default)]
    pub struct CredentialView {
        /// The log index of the last change; 0 if there was none.
        pub version: u64,
        /// Sorted.
        pub revoked: Vec<Credential>,
        /// Messages per second that each node, and each gateway, takes from a holder. Sorted.
        pub rate_limits: Vec<(Holder, u64)>,
        /// The same for all clients of a tenant together. Sorted.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub tenant_rates: Vec<(String, u64)>,
        /// The names of deleted tenants that are in use again, and the latest others. Sorted.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub deleted_tenants: Vec<TenantIdentity>,
    }
}

impl CredentialView {
    /// Whether a certificate is revoked.
    #[must_use]
    pub fn is_revoked(&self, presented: &Credential) -> bool {
        let first = self.revoked.partition_point(|revoked| revoked.holder < presented.holder);
        let mut of_holder = self.revoked[first..].iter().take_while(|revoked| revoked.holder == presented.holder);
        of_holder.any(|revoked| revoked.covers(presented))
    }

    /// What is known of a name that a deleted tenant has had.
    #[must_use]
    pub fn deleted_tenant(&self, tenant: &str) -> Option<&TenantIdentity> {
        let found = self.deleted_tenants.binary_search_by(|deleted| deleted.name.as_str().cmp(tenant));
        found.ok().map(|at| &self.deleted_tenants[at])
    }

    /// Why a certificate that was issued at this time is refused: it is revoked, or its tenant was deleted since.
    #[must_use]
    pub fn refusal(&self, presented: &Credential, issued_ms: Option<u64>) -> Option<String> {
        if self.is_revoked(presented) {
            return Some(presented.revoked());
        }
        let Holder { role, name } = &presented.holder;
        let deleted = self.deleted_tenant(tenant_of(name))?;
        (issued_ms? <= deleted.deleted_ms).then(|| {
            format!(
                "the certificate of {role} `{name}` was issued before tenant `{}` was deleted; a new tenant of that name needs new certificates",
                deleted.name
            )
        })
    }

    /// A tenant's messages per second, if they are limited.
    #[must_use]
    pub fn tenant_rate(&self, tenant: &str) -> Option<u64> {
        let found = self.tenant_rates.binary_search_by(|(limited, _)| limited.as_str().cmp(tenant));
        found.ok().map(|at| self.tenant_rates[at].1)
    }

    /// A holder's messages per second, if they are limited.
    #[must_use]
    pub fn rate_limit(&self, holder: &Holder) -> Option<u64> {
        let found = self.rate_limits.binary_search_by(|(limited, _)| limited.cmp(holder));
        found.ok().map(|at| self.rate_limits[at].1)
    }
}

wire! {
    /// A change of what the cluster says about a credential.
    pub enum CredentialChange {
        /// Refuse it from now on, and end its connections.
        Revoke(Revocation),
        /// Undo exactly this revocation.
        Reinstate(Credential),
        /// Set a rate limit, or lift it.
        Limit {
            /// Whose.
            holder: Holder,
            /// Absent: no limit.
            messages_per_s: Option<u64>,
        },
    }
}

wire! {
    /// A request about credentials, tenants or the audit log.
    pub enum SecurityVerb {
        /// Change a credential.
        Change(CredentialChange),
        /// What is to be enforced, unless the caller has it.
        View {
            /// The version at hand.
            have_version: Option<u64>,
        },
        /// The revocations with their times and reasons.
        Revocations,
        /// A page of an audit log.
        Audit {
            /// Which.
            log: AuditLog,
            /// The page begins behind this entry, or with the oldest one that is kept.
            after: u64,
        },
        /// Record a change that the caller is about to make without the coordinators.
        Announce {
            /// What it does.
            action: String,
            /// To what.
            target: String,
        },
        /// Record refusals that the caller has made. Coordinators may ask this too.
        Report(Vec<Refused>),
        /// Change a tenant, a grant or a quota.
        Tenant(TenantChange),
        /// The tenants.
        Tenants,
        /// The stores, and how far their security backups are. Only administrators are told of any.
        Stores,
        /// Whether a restore from this folder needs no import.
        KnowsFolder(String),
        /// Take over another cluster's security backup.
        Import(ImportStep),
    }
}

impl SecurityVerb {
    /// The verb whose roles may ask this.
    #[must_use]
    pub const fn verb(&self) -> Verb {
        match self {
            Self::Change(_) | Self::Announce { .. } | Self::Tenant(_) => Verb::Apply,
            Self::View { .. } | Self::Tenants => Verb::Types,
            Self::Revocations | Self::Audit { .. } | Self::Stores => Verb::Status,
            Self::KnowsFolder(_) | Self::Import(_) => Verb::Restore,
            Self::Report(_) => Verb::OpenSession,
        }
    }
}

wire! {
    /// The answer to a [`SecurityVerb`].
    pub enum SecurityAnswer {
        /// It is in the log.
        Done {
            /// False if it was like that already.
            changed: bool,
        },
        /// Absent if the caller has it.
        View(Option<CredentialView>),
        /// The revocations.
        Revocations(Vec<Revocation>),
        /// The page.
        Audit(AuditPage),
        /// By name.
        Tenants(Vec<TenantInfo>),
        /// By identity.
        Stores(Vec<StoreInfo>),
        /// Whether the cluster knows the folder.
        KnowsFolder(bool),
    }
}
