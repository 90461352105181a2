//! Errors of the store.

/// Why an operation on the store failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store failed or did not answer. A write may have happened anyway. Retry.
    #[error("cannot {action} {key} in the store: {reason}")]
    Unavailable {
        /// What was attempted.
        action: &'static str,
        /// The object or folder.
        key: String,
        /// The cause.
        reason: String,
    },
    /// An object that must exist does not.
    #[error("object {key} is missing from the store")]
    Missing {
        /// The object.
        key: String,
    },
    /// An object is not what was written.
    #[error("object {key} in the store is corrupt: {reason}")]
    Corrupt {
        /// The object.
        key: String,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// A later release wrote the object.
    #[error("object {key} has format {version}, which is newer than this build reads; upgrade Ringfleet")]
    TooNew {
        /// The object.
        key: String,
        /// Its format version.
        version: u32,
    },
    /// A reader has ended this journal stream. Its writer can add nothing.
    #[error("journal stream {stream} was sealed by a recovery")]
    Sealed {
        /// The stream.
        stream: u64,
    },
    /// The store is misconfigured, or lacks a feature that Ringfleet needs.
    #[error("{0}")]
    Unusable(String),
}

impl StoreError {
    pub(crate) fn corrupt(key: &str, reason: &'static str) -> Self {
        Self::Corrupt { key: key.to_owned(), reason }
    }
}
