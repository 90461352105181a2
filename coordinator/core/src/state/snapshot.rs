//! The state as bytes: magic, version, digest, encoded state.
//!
//! ```text
//!   0..4 magic `RFS1`   4..6 version   6..8 zero   8..16 digest (FNV-1a of the archive)   16.. archive
//! ```

use crate::operations::Operations;
use crate::rules::Rules;
use crate::state::ClusterState;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_control::encoding::{self, Root};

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

impl ClusterState {
    /// The state as bytes. Equal states give equal bytes.
    ///
    /// # Errors
    /// [`SnapshotError::Archive`].
    pub fn to_snapshot(&self) -> Result<Vec<u8>, SnapshotError> {
        let (version, archive) = if self.rules == Rules::V1 {
            (PREVIOUS_VERSION, encoding::write_archive(Root::ClusterState, self))
        } else {
            (VERSION, encoding::write(self, INFLATED_BYTES_MAX))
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
