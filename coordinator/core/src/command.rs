//! What can be in the log.

use crate::groups::GroupCommand;
use crate::packages::PackageCommand;
use crate::placement::{Join, PlacementCommand};
use crate::rules::Rules;
use crate::security::SecurityCommand;
use crate::tables::TableCommand;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_control::audit::Origin;
use ringfleet_control::backup::ImportStep;
use ringfleet_control::durability::{GroupEvent, StoreReport};
use ringfleet_control::encoding::{self, INFLATED_BYTES_MAX, Root};
use ringfleet_control::node::Released;
use ringfleet_control::tables::TypeTables;
use ringfleet_control::topics::TopicVerb;
use ringfleet_control::upkeep::UpkeepReport;
use ringfleet_control::{ActorSet, DeviceReport, PlacementPolicy, Role, SetDefinition, TypeReport};

record! {
    /// One record of the log.
    pub struct Command {
        /// The caller's operation id: a record with an id seen before is answered from memory. `None` for commands that
        /// are idempotent by themselves.
        pub operation: Option<u128>,
        /// What to do.
        pub body: CommandBody,
        /// Who asks, if it is an administrative change. Absent before [`Rules::V3`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub origin: Option<Box<Origin>>,
    }
}

record! {
    /// What to do.
    pub enum CommandBody {
        /// Name the cluster and fix its lease. The first one counts.
        InitCluster {
            /// The name.
            cluster: String,
            /// How long a lease lasts.
            lease_ms: u32,
        },
        /// Apply later records by these rules. Proposed once every coordinator implements them.
        SetRules {
            /// The version.
            rules: Rules,
        },
        /// A node becomes a member.
        Join {
            /// Its name.
            name: String,
            /// The random number of this start: the same again is the same join.
            boot: u128,
            /// Where nodes and clients reach it.
            data_addr: String,
            /// Where it serves health and metrics.
            http_addr: String,
            /// Its devices.
            devices: Vec<DeviceReport>,
            /// Its actor types.
            types: Vec<TypeReport>,
            /// Its checkpoint store.
            #[serde(default)]
            store: Option<StoreReport>,
            /// Whether it supports more shards and sets than release d847c48.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            large_clusters: bool,
            /// Whether it reads journal segments of format 2. Ignored before [`Rules::V3`].
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            packed_journal: bool,
            /// The tables that its types read. Ignored before [`Rules::V3`].
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            tables: Vec<TypeTables>,
            /// Its wide actor types. Ignored before [`Rules::V3`], and without `packed_journal`.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            wide_types: Vec<TypeReport>,
            /// The newest rules whose features it implements. Ignored before [`Rules::V4`], and without `packed_journal`.
            #[serde(default, skip_serializing_if = "crate::rules::is_zero")]
            rules: u16,
        },
        /// The leases of these incarnations have ended. What ends together is lost together: nothing is placed on one that is the next to go.
        MembersLost {
            /// Which.
            incarnations: Vec<u64>,
        },
        /// Pending shards have waited for nodes that join for long enough.
        PlacePending,
        /// The clock of this incarnation is off, or right again (C6). What it owns stays where it is; it gets nothing new meanwhile.
        Quarantine {
            /// Which.
            incarnation: u64,
            /// Its clock minus the cluster's; `None`: right again.
            offset_ms: Option<i64>,
        },
        /// This incarnation executes nothing any more, by its own word.
        Leave {
            /// Which.
            incarnation: u64,
        },
        /// Create a set, or change what may change of one.
        ApplySet {
            /// The document.
            document: ActorSet,
        },
        /// Change the most workers that a set may occupy.
        ScaleSet {
            /// The set's name.
            set: String,
            /// The bound.
            workers: u32,
            /// Whether moved shards may lose their state.
            discard_state: bool,
        },
        /// Delete a set.
        DeleteSet {
            /// The set's name.
            set: String,
        },
        /// Its owner has released these shards.
        ShardsReleased {
            /// The owner.
            incarnation: u64,
            /// Which.
            shards: Vec<Released>,
        },
        /// A device of a member was lost, or is back.
        DeviceChanged {
            /// Whose.
            incarnation: u64,
            /// Which.
            device: u16,
            /// Its start within the incarnation.
            generation: u32,
            /// Whether it is up.
            up: bool,
        },
        /// A new client session.
        OpenSession {
            /// Role in the client's certificate.
            role: Role,
            /// Name in the client's certificate.
            name: String,
            /// Whether it takes the layouts of messages from the cluster. Only from [`Rules::V5`] on.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            by_name: bool,
        },
        /// The client of a session lives: others are forgotten before it.
        KeepSession {
            /// Which.
            session: u32,
        },
        /// The client of a session has ended.
        CloseSession {
            /// Which.
            session: u32,
        },
        /// `ApplySet` with a placement policy.
        ApplySetWithPolicy {
            /// The document.
            document: ActorSet,
            /// The policy.
            policy: PlacementPolicy,
        },
        /// Migrations, cordons and rebalancing.
        Placement(PlacementCommand),
        /// Checkpoints and recovery.
        Group(GroupCommand),
        /// Shared tables.
        Table(TableCommand),
        /// Uploaded actor types.
        Package(PackageCommand),
        /// Durable topics.
        Topic(TopicVerb),
        /// Credentials and the audit log.
        Security(SecurityCommand),
        /// A node has done a job on the store.
        Upkeep(UpkeepReport),
        /// An operator imports another cluster's security backup.
        Import(ImportStep),
    }
}

impl CommandBody {
    /// Whether coordinators that implement only `rules` can decode it. For [`Rules::V1`], see [`Command::to_archive`].
    #[must_use]
    pub fn exists_under(&self, rules: Rules) -> bool {
        let is_of_v3 = matches!(
            self,
            Self::Group(
                GroupCommand::Evacuate { .. }
                    | GroupCommand::Move { .. }
                    | GroupCommand::Reported { event: GroupEvent::Opened { .. } | GroupEvent::Published { .. }, .. }
            ) | Self::Placement(PlacementCommand::EndHold { .. } | PlacementCommand::ForgetLosses { .. })
                | Self::Table(_)
                | Self::Topic(_)
                | Self::Security(_)
        );
        // Older coordinators would skip these fields, and arrive at another state.
        let has_fields_of_v3 = || match self {
            Self::Group(GroupCommand::Restore(request)) => {
                request.sets.iter().any(|set| needs_v3(&SetDefinition::of_stored(set)))
            }
            _ => self.definition().is_some_and(|definition| needs_v3(&definition)),
        };
        (rules >= Rules::V5 || !self.is_of_v5())
            && (rules >= Rules::V4 || !self.is_of_v4())
            && (rules >= Rules::V3 || !(is_of_v3 || has_fields_of_v3()))
    }

    fn is_of_v5(&self) -> bool {
        // Older coordinators would skip key columns, and refuse the policy `skip`.
        let needs_v5 = |set: SetDefinition| !set.key_columns.is_empty() || set.failures().skips();
        let has_new_set = match self {
            Self::Group(GroupCommand::Restore(request)) | Self::Topic(TopicVerb::Restore { request, .. }) => {
                request.sets.iter().map(SetDefinition::of_stored).any(needs_v5)
            }
            _ => self.definition().is_some_and(needs_v5),
        };
        has_new_set
            || matches!(self, Self::Package(PackageCommand::Converted(_)) | Self::OpenSession { by_name: true, .. })
            || matches!(self, Self::Placement(PlacementCommand::Implements { .. } | PlacementCommand::Routed { .. }))
            || matches!(self, Self::Package(PackageCommand::Requested(verb)) if verb.is_of_v5())
    }

    fn is_of_v4(&self) -> bool {
        // Older coordinators would skip it.
        let has_lineage = match self {
            Self::Group(GroupCommand::Restore(request)) | Self::Topic(TopicVerb::Restore { request, .. }) => {
                request.sets.iter().any(|set| !set.policy.lineage.is_default())
            }
            Self::ApplySetWithPolicy { policy, .. } => !policy.lineage.is_default(),
            _ => false,
        };
        has_lineage
            || matches!(self, Self::Placement(PlacementCommand::Upgraded { .. }) | Self::Upkeep(_) | Self::Import(_))
            || matches!(self, Self::Group(GroupCommand::Delete { .. }) | Self::Package(_))
    }

    /// The join as these rules read it. `None` if the command is no join.
    pub(crate) fn join(&self, rules: Rules) -> Option<Join<'_>> {
        let Self::Join {
            name,
            boot,
            data_addr,
            http_addr,
            devices,
            types,
            store,
            large_clusters,
            packed_journal,
            tables,
            wide_types,
            rules: implemented,
        } = self
        else {
            return None;
        };
        let is_current = *packed_journal && rules >= Rules::V3;
        let mut types = types.clone();
        if is_current && !wide_types.is_empty() {
            types.extend_from_slice(wide_types);
            types.sort_by(|one, other| one.name.cmp(&other.name));
        }
        let (boot, store, large_clusters) = (*boot, store.as_ref(), *large_clusters);
        let tables = if rules >= Rules::V3 { &tables[..] } else { &[] };
        let is_upgraded = is_current && rules >= Rules::V4 && *implemented >= Rules::V4 as u16;
        Some(Join {
            name,
            boot,
            data_addr,
            http_addr,
            devices,
            types,
            store,
            tables,
            large_clusters,
            is_current,
            is_upgraded,
            rules: if is_upgraded && rules >= Rules::V5 { *implemented } else { 0 },
        })
    }

    /// The set that it applies.
    pub(crate) fn definition(&self) -> Option<SetDefinition> {
        match self {
            Self::ApplySet { document } => {
                Some(SetDefinition::from_parts(document.clone(), PlacementPolicy::default()))
            }
            Self::ApplySetWithPolicy { document, policy } => {
                Some(SetDefinition::from_parts(document.clone(), policy.clone()))
            }
            _ => None,
        }
    }
}

fn needs_v3(definition: &SetDefinition) -> bool {
    definition.expire_after_ms.is_some()
        || definition.max_actors.is_some()
        || definition.provenance_ms.is_some()
        || definition.key_type.has_texts()
}

/// The first two bytes of a command as bytes; the second is the version of the encoding.
const RECORD_MAGIC: [u8; 2] = [b'C', 3];
/// The same in release d847c48.
const ARCHIVE_MAGIC: [u8; 2] = [b'C', 2];

fn with_header(magic: [u8; 2], body: &[u8]) -> Vec<u8> {
    [&magic[..], &fnv1a64(body).to_le_bytes(), body].concat()
}

/// Why bytes are not a command.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// Another magic or version.
    #[error("not a command of this version")]
    Magic,
    /// The archive is not the one that was written.
    #[error("command is corrupt: checksum mismatch")]
    Damaged,
    /// The archive cannot be written or read.
    #[error("archiving a command")]
    Archive(#[source] encoding::Error),
}

// The codecs are `#[inline]` for the same reason as those of snapshots.
impl Command {
    /// The command as bytes, for the log.
    ///
    /// # Errors
    /// [`CommandError::Archive`].
    #[inline]
    pub fn to_bytes(&self) -> Result<Vec<u8>, CommandError> {
        let body = encoding::write(self, INFLATED_BYTES_MAX).map_err(CommandError::Archive)?;
        Ok(with_header(RECORD_MAGIC, &body))
    }

    /// The command as release d847c48 writes it, for a log under [`Rules::V1`]. `None` if that would change its meaning.
    ///
    /// A join may lose its newer fields: the node then counts as one of that release.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn to_archive(&self) -> Option<Vec<u8>> {
        let bytes = with_header(ARCHIVE_MAGIC, &encoding::write_archive(Root::Command, self).ok()?);
        let is_join = matches!(self.body, CommandBody::Join { .. });
        (is_join || Self::from_bytes(&bytes).ok()? == *self).then_some(bytes)
    }

    /// Whether `bytes` are in the format of [`Self::to_archive`].
    #[doc(hidden)]
    #[must_use]
    pub fn is_archive(bytes: &[u8]) -> bool {
        bytes.starts_with(&ARCHIVE_MAGIC)
    }

    /// The command in `bytes`. Never panics, whatever they are.
    ///
    /// The digest is checked first: an archive's root lies at its end, so a truncated one may be the archive of another command.
    ///
    /// # Errors
    /// Every variant of [`CommandError`].
    #[inline]
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CommandError> {
        let rest =
            bytes.strip_prefix(&RECORD_MAGIC).or(bytes.strip_prefix(&ARCHIVE_MAGIC)).ok_or(CommandError::Magic)?;
        let (digest, body) = rest.split_first_chunk().ok_or(CommandError::Damaged)?;
        if u64::from_le_bytes(*digest) != fnv1a64(body) {
            return Err(CommandError::Damaged);
        }
        let command = if Self::is_archive(bytes) {
            encoding::read_archive(Root::Command, body)
        } else {
            encoding::read(body, INFLATED_BYTES_MAX)
        };
        command.map_err(CommandError::Archive)
    }

    /// A command that is idempotent by itself.
    #[must_use]
    pub const fn plain(body: CommandBody) -> Self {
        Self { operation: None, body, origin: None }
    }

    /// A command of an operation.
    #[must_use]
    pub const fn operation(operation: u128, body: CommandBody) -> Self {
        Self { operation: Some(operation), body, origin: None }
    }
}

impl std::fmt::Display for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.body {
            CommandBody::InitCluster { cluster, .. } => write!(f, "init_cluster {cluster}"),
            CommandBody::SetRules { rules } => write!(f, "set_rules {rules:?}"),
            CommandBody::Join { name, .. } => write!(f, "join {name}"),
            CommandBody::MembersLost { incarnations } => write!(f, "members_lost {incarnations:?}"),
            CommandBody::PlacePending => f.write_str("place_pending"),
            CommandBody::Quarantine { incarnation, offset_ms: Some(offset_ms) } => {
                write!(f, "quarantine {incarnation} for {offset_ms} ms")
            }
            CommandBody::Quarantine { incarnation, offset_ms: None } => write!(f, "let {incarnation} go"),
            CommandBody::Leave { incarnation } => write!(f, "leave {incarnation}"),
            CommandBody::Group(command) => f.write_str(command.name()),
            CommandBody::Table(TableCommand::Requested(_)) => f.write_str("a change of a table"),
            CommandBody::Table(TableCommand::Reported { incarnation, .. }) => write!(f, "tables of {incarnation}"),
            CommandBody::Topic(_) => f.write_str("a change of a durable topic"),
            CommandBody::Security(SecurityCommand::Change(_)) => f.write_str("a change of a credential"),
            CommandBody::Security(SecurityCommand::Tenant(_)) => f.write_str("a change of a tenant"),
            CommandBody::Security(_) => f.write_str("an entry of the audit log"),
            CommandBody::Package(PackageCommand::Requested(_)) => f.write_str("a change of an uploaded actor type"),
            CommandBody::Package(PackageCommand::Reported { incarnation, .. }) => {
                write!(f, "packages of {incarnation}")
            }
            CommandBody::Package(PackageCommand::Converted(_)) => f.write_str("a report on a checkpoint's conversion"),
            CommandBody::Upkeep(_) => f.write_str("a report on the store"),
            CommandBody::Import(_) => f.write_str("the import of a security backup"),
            CommandBody::Placement(command) => f.write_str(command.name()),
            CommandBody::ApplySet { document } | CommandBody::ApplySetWithPolicy { document, .. } => {
                write!(f, "apply_set {}", document.metadata.name)
            }
            CommandBody::ScaleSet { set, workers, .. } => write!(f, "scale_set {set} to {workers}"),
            CommandBody::DeleteSet { set } => write!(f, "delete_set {set}"),
            CommandBody::ShardsReleased { incarnation, shards } => {
                write!(f, "shards_released {} by {incarnation}", shards.len())
            }
            CommandBody::DeviceChanged { incarnation, device, generation, up } => {
                let what = if *up { "back" } else { "lost" };
                write!(f, "device {device} of {incarnation} is {what}, generation {generation}")
            }
            CommandBody::OpenSession { role, name, .. } => write!(f, "open_session {role}/{name}"),
            CommandBody::KeepSession { session } => write!(f, "keep_session {session}"),
            CommandBody::CloseSession { session } => write!(f, "close_session {session}"),
        }
    }
}
