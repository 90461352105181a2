//! Where a store is.

use std::cell::RefCell;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use crate::backend::{Backend, Folder, Keyed};
use crate::{KEYS_VARIABLE, StoreError};

/// A store as users name it: a path, `file:///path` or `s3://bucket/prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A local or mounted folder.
    Folder(PathBuf),
    /// An S3-compatible bucket. The `AWS_*` environment variables give the endpoint, region and credentials.
    S3 {
        /// The bucket.
        bucket: String,
        /// The folder within it; may be empty.
        prefix: String,
    },
}

type Opener = Box<dyn Fn(&Location) -> Arc<dyn Backend>>;

thread_local! {
    static SIMULATED: RefCell<Option<Opener>> = const { RefCell::new(None) };
}

impl Location {
    /// For the simulator: on this thread, every location has the backend that `open` gives. `None` ends that.
    #[doc(hidden)]
    pub fn simulate(open: Option<Opener>) {
        SIMULATED.set(open);
    }

    /// The backend for this location, with the key file in [`KEYS_VARIABLE`]. Sends no request.
    ///
    /// # Errors
    /// [`StoreError::Unusable`] if the settings are incomplete.
    pub fn backend(&self) -> Result<Arc<dyn Backend>, StoreError> {
        if let Some(backend) = SIMULATED.with_borrow(|open| open.as_ref().map(|open| open(self))) {
            return Ok(backend);
        }
        let backend = match self {
            Self::Folder(root) => {
                Folder::new(root).map(|folder| Arc::new(folder) as _).map_err(|error| error.to_string())
            }
            #[cfg(feature = "s3")]
            Self::S3 { bucket, prefix } => crate::backend::s3::connect(std::env::vars_os(), bucket, prefix),
            #[cfg(not(feature = "s3"))]
            Self::S3 { .. } => Err("this program was built without the feature `s3`".to_owned()),
        };
        let backend =
            backend.map_err(|reason| StoreError::Unusable(format!("cannot use the store {self}: {reason}")))?;
        Ok(match std::env::var_os(KEYS_VARIABLE).filter(|path| !path.is_empty()) {
            Some(path) => Arc::new(Keyed { backend, key_file: path.into() }),
            None => backend,
        })
    }
}

impl FromStr for Location {
    type Err = StoreError;

    fn from_str(text: &str) -> Result<Self, StoreError> {
        match text.split_once("://") {
            None if !text.is_empty() => Ok(Self::Folder(text.into())),
            Some(("file", path)) if path.starts_with('/') => Ok(Self::Folder(path.into())),
            Some(("s3", rest)) if rest.starts_with(|first: char| first.is_ascii_alphanumeric()) => {
                let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                Ok(Self::S3 { bucket: bucket.to_owned(), prefix: prefix.trim_matches('/').to_owned() })
            }
            _ => Err(StoreError::Unusable(format!(
                "'{text}' is not a store; expected a folder, file:///FOLDER or s3://BUCKET/PREFIX"
            ))),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(root) => root.display().fmt(f),
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}
