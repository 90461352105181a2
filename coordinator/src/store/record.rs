//! One record: `version, digest, payload`.

use ringfleet_abi::hash::fnv1a64;

/// The newest version of a record.
pub const VERSION: u8 = 5;
/// Marks the records that release d847c48 can read. That release refuses a folder with any other.
const PREVIOUS_VERSION: u8 = 4;
const HEADER_BYTES: usize = 9;

/// The record of a payload.
#[must_use]
pub fn seal(payload: &[u8]) -> Vec<u8> {
    seal_compatible(payload, false)
}

/// The record of a payload, marked as readable by release d847c48 if it is `compatible`.
pub(crate) fn seal_compatible(payload: &[u8], compatible: bool) -> Vec<u8> {
    let mut record = Vec::with_capacity(HEADER_BYTES + payload.len());
    record.push(if compatible { PREVIOUS_VERSION } else { VERSION });
    record.extend_from_slice(&fnv1a64(payload).to_le_bytes());
    record.extend_from_slice(payload);
    record
}

/// Why a record cannot be read; to follow its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// Shorter than a header.
    #[error("is too short")]
    TooShort,
    /// Another version wrote it.
    #[error("has format version {found}, this build reads versions {PREVIOUS_VERSION} and {VERSION}")]
    OtherVersion {
        /// The version in its header.
        found: u8,
    },
    /// It is not what was written.
    #[error("fails its checksum")]
    Digest,
}

/// The payload of a record.
///
/// # Errors
/// [`RecordError`].
pub fn unseal(record: &[u8]) -> Result<&[u8], RecordError> {
    let Some((header, payload)) = record.split_first_chunk::<HEADER_BYTES>() else {
        return Err(RecordError::TooShort);
    };
    let [version, digest @ ..] = *header;
    if version != VERSION && version != PREVIOUS_VERSION {
        return Err(RecordError::OtherVersion { found: version });
    }
    if fnv1a64(payload) != u64::from_le_bytes(digest) {
        return Err(RecordError::Digest);
    }
    Ok(payload)
}
