//! The state as bytes: magic, version, digest, encoded state.
//!
//! ```text
//!   0..4 magic `RFS1`   4..6 version   6..8 zero   8..16 digest (FNV-1a of the archive)   16.. archive
//! ```

use super::ClusterState;
use crate::changes::Changes;
use crate::groups::Groups;
use crate::operations::Operations;
use crate::packages::Packages;
use crate::placement::{self, Member, Migrations, SetRecord, ShardRecord};
use crate::rules::Rules;
use crate::security::{Audit, Credentials, Security, Sessions, Tenants};
use crate::tables::Tables;
use crate::topics::Topics;
use crate::upkeep::Upkeep;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_control::CoordinatorView;
use ringfleet_control::encoding::{self, Root};
use serde::{Deserialize, Deserializer, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The first four bytes.
pub const MAGIC: [u8; 4] = *b"RFS1";
/// The newest format: CBOR with field names.
pub const VERSION: u16 = 6;
/// The format of release d847c48, written for as long as its rules are in effect.
pub const PREVIOUS_VERSION: u16 = 5;
/// The longest state before compression.
const INFLATED_BYTES_MAX: usize = 1 << 30;
const HEADER_BYTES: usize = 16;

/// Why bytes are not a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// Too short, or another magic.
    #[error("not a snapshot of cluster state")]
    Magic,
    /// Written by another version.
    #[error("snapshot of format version {found}; this build reads versions {PREVIOUS_VERSION} and {VERSION}")]
    Version {
        /// The version in the header.
        found: u16,
    },
    /// The archive is not the one that was written.
    #[error("snapshot is corrupt: its checksum is {found:016x}, the header says {expected:016x}")]
    Digest {
        /// Of the archive.
        found: u64,
        /// In the header.
        expected: u64,
    },
    /// The archive cannot be written or read.
    #[error("archiving cluster state")]
    Archive(#[source] encoding::Error),
}

/// Whether a snapshot is in the format of [`PREVIOUS_VERSION`].
#[doc(hidden)]
#[must_use]
pub fn is_previous(bytes: &[u8]) -> bool {
    bytes.get(4..6) == Some(&PREVIOUS_VERSION.to_le_bytes())
}

/// The state as a snapshot has it: one flat map, whose keys keep this order.
#[derive(Serialize, Deserialize)]
struct Stored<'a> {
    cluster: Cow<'a, str>,
    lease_ms: u32,
    #[serde(default)]
    rules: Rules,
    applied_index: u64,
    view_index: u64,
    changes: Cow<'a, Changes>,
    last_node: u32,
    last_set: u16,
    last_session: u32,
    coordinators: Cow<'a, BTreeMap<u64, CoordinatorView>>,
    members: Cow<'a, BTreeMap<u32, Member>>,
    gathering: Option<u64>,
    sets: Cow<'a, BTreeMap<u16, SetRecord>>,
    shards: Cow<'a, BTreeMap<u32, ShardRecord>>,
    sessions: Cow<'a, Sessions>,
    operations: Cow<'a, Operations>,
    #[serde(default)]
    migrations: Cow<'a, Migrations>,
    #[serde(default)]
    shards_lost: u64,
    #[serde(default)]
    groups: Cow<'a, Groups>,
    #[serde(default, skip_serializing_if = "Tables::is_empty")]
    tables: Cow<'a, Tables>,
    #[serde(default, skip_serializing_if = "Packages::is_unused")]
    packages: Cow<'a, Packages>,
    #[serde(default, skip_serializing_if = "Topics::is_unused")]
    topics: Cow<'a, Topics>,
    #[serde(default, skip_serializing_if = "Credentials::is_unused")]
    credentials: Cow<'a, Credentials>,
    #[serde(default, skip_serializing_if = "Audit::is_empty")]
    audit: Cow<'a, Audit>,
    #[serde(default, skip_serializing_if = "Tenants::is_unused")]
    tenants: Cow<'a, Tenants>,
    #[serde(default, skip_serializing_if = "Upkeep::is_unused")]
    upkeep: Cow<'a, Upkeep>,
}

impl<'a> From<&'a ClusterState> for Stored<'a> {
    fn from(state: &'a ClusterState) -> Self {
        let placement::Stored { last_node, last_set, members, gathering, sets, shards, migrations, shards_lost } =
            (&state.placement).into();
        Self {
            cluster: Cow::Borrowed(&state.cluster),
            lease_ms: state.lease_ms,
            rules: state.rules,
            applied_index: state.applied_index,
            view_index: state.view_index(),
            changes: Cow::Borrowed(&state.changes),
            coordinators: Cow::Borrowed(&state.coordinators),
            operations: Cow::Borrowed(&state.operations),
            groups: Cow::Borrowed(&state.groups),
            tables: Cow::Borrowed(&state.tables),
            packages: Cow::Borrowed(&state.packages),
            topics: Cow::Borrowed(&state.topics),
            upkeep: Cow::Borrowed(&state.upkeep),
            last_node,
            last_set,
            members,
            gathering,
            sets,
            shards,
            migrations,
            shards_lost,
            last_session: state.security.last_session(),
            sessions: Cow::Borrowed(state.security.sessions()),
            credentials: Cow::Borrowed(state.security.credentials()),
            audit: Cow::Borrowed(state.security.audit()),
            tenants: Cow::Borrowed(state.security.tenants()),
        }
    }
}

impl From<Stored<'_>> for ClusterState {
    fn from(stored: Stored<'_>) -> Self {
        let Stored { last_node, last_set, members, gathering, sets, shards, migrations, shards_lost, .. } = stored;
        let placement =
            placement::Stored { last_node, last_set, members, gathering, sets, shards, migrations, shards_lost };
        let (sessions, credentials) = (stored.sessions.into_owned(), stored.credentials.into_owned());
        let (audit, tenants) = (stored.audit.into_owned(), stored.tenants.into_owned());
        Self {
            cluster: stored.cluster.into_owned(),
            lease_ms: stored.lease_ms,
            rules: stored.rules,
            applied_index: stored.applied_index,
            request_ms: 0,
            coordinators: stored.coordinators.into_owned(),
            changes: stored.changes.into_owned().at(stored.view_index),
            operations: stored.operations.into_owned(),
            placement: placement.into(),
            groups: stored.groups.into_owned(),
            tables: stored.tables.into_owned(),
            packages: stored.packages.into_owned(),
            topics: stored.topics.into_owned(),
            upkeep: stored.upkeep.into_owned(),
            security: Security::new(stored.last_session, sessions, credentials, audit, tenants),
        }
    }
}

/// Reads the form of a snapshot from any self-describing format.
impl<'de> Deserialize<'de> for ClusterState {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Stored::deserialize(from).map(Self::from)
    }
}

// `#[inline]` leaves serde's code to the caller's crate, which compiles it faster than this fully optimised one, and shares much of it
// with `ringfleet-control`.
impl ClusterState {
    /// The state as bytes. Equal states give equal bytes.
    ///
    /// # Errors
    /// [`SnapshotError::Archive`].
    #[inline]
    pub fn to_snapshot(&self) -> Result<Vec<u8>, SnapshotError> {
        let stored = Stored::from(self);
        let (version, archive) = if self.rules == Rules::V1 {
            (PREVIOUS_VERSION, encoding::write_archive(Root::ClusterState, &stored))
        } else {
            (VERSION, encoding::write(&stored, INFLATED_BYTES_MAX))
        };
        let archive = archive.map_err(SnapshotError::Archive)?;
        let mut bytes = Vec::with_capacity(HEADER_BYTES + archive.len());
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&version.to_le_bytes());
        bytes.extend_from_slice(&[0; 2]);
        bytes.extend_from_slice(&fnv1a64(&archive).to_le_bytes());
        bytes.extend_from_slice(&archive);
        Ok(bytes)
    }

    /// The state in `bytes`. Never panics, whatever they are.
    ///
    /// # Errors
    /// Every variant of [`SnapshotError`].
    #[inline]
    pub fn from_snapshot(bytes: &[u8]) -> Result<Self, SnapshotError> {
        let Some((header, body)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
            return Err(SnapshotError::Magic);
        };
        let [m0, m1, m2, m3, v0, v1, _, _, digest @ ..] = *header;
        if [m0, m1, m2, m3] != MAGIC {
            return Err(SnapshotError::Magic);
        }
        let version = u16::from_le_bytes([v0, v1]);
        if version != VERSION && version != PREVIOUS_VERSION {
            return Err(SnapshotError::Version { found: version });
        }
        let (found, expected) = (fnv1a64(body), u64::from_le_bytes(digest));
        if found != expected {
            return Err(SnapshotError::Digest { found, expected });
        }
        let state = if version == PREVIOUS_VERSION {
            encoding::read_archive(Root::ClusterState, body)
        } else {
            encoding::read(body, INFLATED_BYTES_MAX)
        };
        let mut state: Self = state.map_err(SnapshotError::Archive)?;
        if is_on(Mutant::SnapshotIncomplete) {
            state.operations = Operations::default();
        }
        Ok(state)
    }
}
