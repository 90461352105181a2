//! The check that keeps `ca` and local clusters from overwriting keys and data.

use std::fmt;
use std::path::PathBuf;

use crate::error::{CtlError, CtlResult};

/// Refuses to make what is there already: it may be somebody else's, or a key that nobody could make again.
pub fn refuse_existing(attempted: impl fmt::Display, paths: impl IntoIterator<Item = PathBuf>) -> CtlResult {
    // A link that leads nowhere is there, too.
    match paths.into_iter().find(|path| path.symlink_metadata().is_ok()) {
        Some(path) => Err(CtlError::failed(attempted, format!("{} exists already", path.display()))),
        None => Ok(()),
    }
}
