//! A connection to a store: its identity, and requests with timeouts.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfleet_env::Env;
use serde::{Deserialize, Serialize};

use crate::backend::{Backend, BackendFuture, PutMode};
use crate::frame::VERSION;
use crate::{StoreError, keys};

/// How long one request may take before it fails as [`StoreError::Unavailable`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Objects deleted by one request.
const DELETE_BATCH: usize = 1_000;

#[derive(Serialize, Deserialize)]
struct Identity {
    format: u32,
    id: String,
}

/// An open store. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Store {
    pub(crate) env: Env,
    backend: Arc<dyn Backend>,
    id: Arc<str>,
}

impl Store {
    /// Opens a store for writing, and gives it an identity if it is new.
    ///
    /// # Errors
    /// [`StoreError::Unusable`] if it ignores conditional writes, on which fencing depends.
    pub async fn open(env: &Env, backend: Arc<dyn Backend>) -> Result<Self, StoreError> {
        let mut store = Self { env: env.clone(), backend, id: "".into() };
        let id = format!("{:016x}{:016x}", env.random_u64(), env.random_u64());
        let fresh = serde_json::to_vec(&Identity { format: VERSION, id }).expect("plain data encodes into memory");
        let stored = match store.get(keys::IDENTITY, None).await {
            Ok(stored) => stored,
            Err(_) => {
                store.create(keys::IDENTITY, fresh.into()).await?;
                store.get(keys::IDENTITY, None).await?
            }
        };
        store.id = parse_identity(&stored)?;
        if store.create(keys::IDENTITY, stored).await? {
            let reason = "the store ignores conditional writes (If-None-Match), so it cannot fence a failed node";
            return Err(StoreError::Unusable(reason.to_owned()));
        }
        Ok(store)
    }

    /// Opens an existing store without writing to it.
    ///
    /// # Errors
    /// [`StoreError`] if there is none.
    pub async fn attach(env: &Env, backend: Arc<dyn Backend>) -> Result<Self, StoreError> {
        let mut store = Self { env: env.clone(), backend, id: "".into() };
        store.id = parse_identity(&store.get(keys::IDENTITY, None).await?)?;
        Ok(store)
    }

    /// The store's random identity. Nodes that report different ones do not share a store.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    async fn request<T>(&self, request: BackendFuture<'_, T>) -> io::Result<T> {
        let timed_out = |_| io::Error::other(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()));
        self.env.timeout(REQUEST_TIMEOUT, request).await.map_err(timed_out)?
    }

    pub(crate) async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.request(self.backend.put(key, bytes, PutMode::Overwrite)).await.map_err(unavailable("write", key))
    }

    /// Writes an object unless it exists. Returns whether it did.
    pub(crate) async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, StoreError> {
        match self.request(self.backend.put(key, bytes, PutMode::Create)).await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            written => written.map(|()| true).map_err(unavailable("write", key)),
        }
    }

    pub(crate) async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        match self.request(self.backend.get(key, range)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(StoreError::Missing { key: key.to_owned() }),
            read => read.map_err(unavailable("read", key)),
        }
    }

    /// The keys below a folder, sorted.
    pub(crate) async fn keys(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let mut keys = self.request(self.backend.list(folder)).await.map_err(unavailable("list", folder))?;
        keys.sort_unstable();
        Ok(keys)
    }

    pub(crate) async fn delete(&self, keys: &[String]) -> Result<usize, StoreError> {
        for batch in keys.chunks(DELETE_BATCH) {
            self.request(self.backend.delete(batch.to_vec())).await.map_err(unavailable("delete", &batch[0]))?;
        }
        Ok(keys.len())
    }
}

fn unavailable(action: &'static str, key: &str) -> impl FnOnce(io::Error) -> StoreError {
    move |error| StoreError::Unavailable { action, key: key.to_owned(), reason: error.to_string() }
}

fn parse_identity(bytes: &[u8]) -> Result<Arc<str>, StoreError> {
    match serde_json::from_slice(bytes) {
        Ok(Identity { format: VERSION, id }) => Ok(id.into()),
        Ok(Identity { format, .. }) => Err(StoreError::TooNew { key: keys::IDENTITY.to_owned(), version: format }),
        Err(_) => Err(StoreError::corrupt(keys::IDENTITY, "it does not hold a store's identity")),
    }
}
