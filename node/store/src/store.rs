//! A connection to a store: its identity, and requests with timeouts and retries.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfleet_env::Env;
use serde::{Deserialize, Serialize};

use crate::backend::{Backend, BackendFuture, Page, PutMode};
use crate::frame::VERSION;
use crate::retry::Retries;
use crate::{StoreError, keys};

/// How long one request may take before it fails as [`StoreError::Unavailable`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a failing request is repeated, unless [`Store::with_retries`] says otherwise.
const RETRY_FOR: Duration = Duration::from_secs(10);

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
    retries: Retries,
}

impl Store {
    /// Opens a store for writing, and gives it an identity if it is new. Repeats no request.
    ///
    /// # Errors
    /// [`StoreError::Unusable`] if a setting is wrong, or if the store ignores conditional writes, on which fencing depends.
    pub async fn open(env: &Env, backend: Arc<dyn Backend>) -> Result<Self, StoreError> {
        let store = Self::unopened(env, backend);
        let id = format!("{:016x}{:016x}", env.random_u64(), env.random_u64());

        let stored = match store.get(keys::IDENTITY, None).await {
            Ok(stored) => stored,
            Err(_) => {
                store.create(keys::IDENTITY, identity(&id)).await?;
                store.get(keys::IDENTITY, None).await?
            }
        };
        let id = parse_identity(&stored)?;
        if store.create(keys::IDENTITY, stored).await? {
            let reason = "the store ignores conditional writes (If-None-Match), so it cannot fence a failed node";
            return Err(StoreError::Unusable(reason.to_owned()));
        }
        Ok(store.opened(id))
    }

    /// Opens an existing store without writing to it. Repeats no request.
    ///
    /// # Errors
    /// [`StoreError`] if there is none.
    pub async fn attach(env: &Env, backend: Arc<dyn Backend>) -> Result<Self, StoreError> {
        let store = Self::unopened(env, backend);
        let id = parse_identity(&store.get(keys::IDENTITY, None).await?)?;
        Ok(store.opened(id))
    }

    fn unopened(env: &Env, backend: Arc<dyn Backend>) -> Self {
        Self { env: env.clone(), backend, id: "".into(), retries: Retries::lasting(Duration::ZERO) }
    }

    fn opened(self, id: Arc<str>) -> Self {
        Self { id, retries: Retries::lasting(RETRY_FOR), ..self }
    }

    /// A clone that repeats a request until `limit` has passed since its first failure.
    /// Before each repetition, `observer` gets the error and the time since the first attempt began.
    #[must_use]
    pub fn with_retries(
        &self,
        limit: Duration,
        observer: impl Fn(&StoreError, Duration) + Send + Sync + 'static,
    ) -> Self {
        Self { retries: Retries::lasting(limit).observed_by(observer), ..self.clone() }
    }

    /// A clone that repeats no request.
    #[must_use]
    pub fn without_retries(&self) -> Self {
        Self { retries: Retries::lasting(Duration::ZERO), ..self.clone() }
    }

    /// The store's random identity. Nodes that report different ones do not share a store.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Sends a request until it succeeds. Returns `None` if it fails as `answer`, which is no fault of the store.
    async fn request<'a, T>(
        &self,
        (action, key): (&'static str, &str),
        answer: Option<ErrorKind>,
        send: impl Fn() -> BackendFuture<'a, T>,
    ) -> Result<Option<T>, StoreError> {
        let mut attempts = self.retries.begin(&self.env);
        loop {
            let reason = match self.env.timeout(REQUEST_TIMEOUT, send()).await {
                Ok(Ok(value)) => return Ok(Some(value)),
                Ok(Err(error)) if Some(error.kind()) == answer => return Ok(None),
                // Only while the store is opened. Settings that have worked may work again, as after a change of keys.
                Ok(Err(error)) if error.kind() == ErrorKind::InvalidInput && key == keys::IDENTITY => {
                    return Err(StoreError::Unusable(error.to_string()));
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {} s", REQUEST_TIMEOUT.as_secs()),
            };
            attempts.failed(StoreError::Unavailable { action, key: key.to_owned(), reason }).await?;
        }
    }

    /// An attempt that has failed may still take effect later, so a key must never be given other bytes.
    pub(crate) async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.request(("write", key), None, || self.backend.put(key, bytes.clone(), PutMode::Overwrite)).await.map(drop)
    }

    /// [`Store::put`] of several byte strings as one object.
    pub(crate) async fn put_joined(&self, key: &str, parts: &[Bytes]) -> Result<(), StoreError> {
        self.request(("write", key), None, || self.backend.put_joined(&self.env, key, parts)).await.map(drop)
    }

    /// Writes an object unless it exists. Returns whether it did; if not, the object may be that of an attempt whose answer was lost.
    pub(crate) async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, StoreError> {
        let send = || self.backend.put(key, bytes.clone(), PutMode::Create);
        Ok(self.request(("write", key), Some(ErrorKind::AlreadyExists), send).await?.is_some())
    }

    pub(crate) async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let send = || self.backend.get(key, range.clone());
        let read = self.request(("read", key), Some(ErrorKind::NotFound), send).await?;
        read.ok_or_else(|| StoreError::Missing { key: key.to_owned() })
    }

    /// The first keys below a folder that sort after `after`.
    pub(crate) async fn page(&self, folder: &str, after: &str) -> Result<Page, StoreError> {
        let page = self.request(("list", folder), None, || self.backend.list_page(folder, after)).await?;
        Ok(page.expect("no error counts as an answer"))
    }

    /// Deletes objects in one request.
    pub(crate) async fn delete(&self, keys: &[String]) -> Result<(), StoreError> {
        let Some(first) = keys.first() else { return Ok(()) };
        self.request(("delete", first), None, || self.backend.delete(keys.to_vec())).await.map(drop)
    }
}

/// The content of `store.json`.
pub(crate) fn identity(id: &str) -> Bytes {
    serde_json::to_vec(&Identity { format: VERSION, id: id.to_owned() }).expect("plain data encodes into memory").into()
}

fn parse_identity(bytes: &[u8]) -> Result<Arc<str>, StoreError> {
    match serde_json::from_slice(bytes) {
        Ok(Identity { format: VERSION, id }) => Ok(id.into()),
        Ok(Identity { format, .. }) => Err(StoreError::TooNew { key: keys::IDENTITY.to_owned(), version: format }),
        Err(_) => Err(StoreError::corrupt(keys::IDENTITY, "it does not hold a store's identity")),
    }
}
