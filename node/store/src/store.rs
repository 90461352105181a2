//! A connection to a store: its identity, and requests with timeouts and retries.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringfleet_env::Env;

use crate::backend::{Backend, BackendFuture, Page, PutMode};
use crate::encryption::Encryption;
use crate::identity::Identity;
use crate::retry::Retries;
use crate::{StoreError, keys};

/// How long one request may take before it fails as [`StoreError::Unavailable`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a failing request is repeated, unless [`Store::with_retries`] says otherwise.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// Objects deleted by one request.
pub(crate) const DELETE_BATCH: usize = 1_000;

/// An open store. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Store {
    pub(crate) env: Env,
    backend: Arc<dyn Backend>,
    id: Arc<str>,
    pub(crate) encryption: Arc<Encryption>,
    retries: Retries,
}

impl Store {
    /// Opens a store for writing, and gives it an identity if it is new. A new store is encrypted if there is a key file. Repeats no request.
    ///
    /// # Errors
    /// [`StoreError::Unusable`] if a setting or a key is wrong, or if the store ignores conditional writes, on which fencing depends.
    pub async fn open(env: &Env, backend: Arc<dyn Backend>) -> Result<Self, StoreError> {
        let store = Self::open_with_any_keys(env, backend).await?;
        store.check_keys().map(|()| store)
    }

    /// [`Store::open`] for a process that only keeps files of its own beside the store's objects, and so needs no key.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub async fn prepare(env: &Env, backend: Arc<dyn Backend>) -> Result<(), StoreError> {
        Self::open_with_any_keys(env, backend).await.map(drop)
    }

    async fn open_with_any_keys(env: &Env, backend: Arc<dyn Backend>) -> Result<Self, StoreError> {
        let store = Self::unopened(env, backend).await?;
        let id = format!("{:016x}{:016x}", env.random_u64(), env.random_u64());

        let stored = match store.get_stored(keys::IDENTITY, None).await {
            Ok(stored) => stored,
            Err(_) => {
                let identity = Identity::new(&id, store.keyring().and_then(|keyring| keyring.ids().pop()));
                store.put_stored(keys::IDENTITY, identity.encode(), PutMode::Create).await?;
                store.get_stored(keys::IDENTITY, None).await?
            }
        };
        let identity = Identity::parse(&stored)?;
        if store.put_stored(keys::IDENTITY, stored, PutMode::Create).await? {
            let reason = "the store ignores conditional writes (If-None-Match), so it cannot fence a failed node";
            return Err(StoreError::Unusable(reason.to_owned()));
        }
        Ok(store.opened(&identity))
    }

    /// Opens an existing store without writing to it. Repeats no request.
    ///
    /// # Errors
    /// [`StoreError`] if there is none.
    pub async fn attach(env: &Env, backend: Arc<dyn Backend>) -> Result<Self, StoreError> {
        let store = Self::unopened(env, backend).await?;
        let identity = Identity::parse(&store.get_stored(keys::IDENTITY, None).await?)?;
        Ok(store.opened(&identity))
    }

    async fn unopened(env: &Env, backend: Arc<dyn Backend>) -> Result<Self, StoreError> {
        let encryption = Arc::new(Encryption::load(env, backend.key_file().map(Path::to_owned)).await?);
        Ok(Self { env: env.clone(), backend, id: "".into(), encryption, retries: Retries::lasting(Duration::ZERO) })
    }

    fn opened(self, identity: &Identity) -> Self {
        self.encryption.follow(identity);
        Self { id: identity.id.as_str().into(), retries: Retries::lasting(RETRY_FOR), ..self }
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
        self.write(key, bytes, PutMode::Overwrite).await.map(drop)
    }

    /// [`Store::put`] of several byte strings as one object.
    pub(crate) async fn put_joined(&self, key: &str, parts: &[Bytes]) -> Result<(), StoreError> {
        let outgoing = self.encrypt(key, parts).await?;
        let parts = outgoing.encrypted.as_ref().map_or(parts, std::slice::from_ref);
        self.request(("write", key), None, || self.backend.put_joined(&self.env, key, parts)).await.map(drop)
    }

    /// Writes an object unless it exists. Returns whether it did; if not, the object may be that of an attempt whose answer was lost.
    pub(crate) async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, StoreError> {
        self.write(key, bytes, PutMode::Create).await
    }

    /// [`Store::create`] of an object that is unlikely to be read.
    pub(crate) async fn create_uncached(&self, key: &str, bytes: Bytes) -> Result<bool, StoreError> {
        let outgoing = self.encrypt(key, std::slice::from_ref(&bytes)).await?;
        let send =
            || self.backend.create_uncached(&self.env, key, outgoing.encrypted.as_ref().unwrap_or(&bytes).clone());
        Ok(self.request(("write", key), Some(ErrorKind::AlreadyExists), send).await?.is_some())
    }

    async fn write(&self, key: &str, bytes: Bytes, mode: PutMode) -> Result<bool, StoreError> {
        let outgoing = self.encrypt(key, std::slice::from_ref(&bytes)).await?;
        self.put_stored(key, outgoing.encrypted.clone().unwrap_or(bytes), mode).await
    }

    /// Writes these very bytes, without encrypting them. Returns whether it did.
    pub(crate) async fn put_stored(&self, key: &str, bytes: Bytes, mode: PutMode) -> Result<bool, StoreError> {
        let answer = (mode == PutMode::Create).then_some(ErrorKind::AlreadyExists);
        Ok(self.request(("write", key), answer, || self.backend.put(key, bytes.clone(), mode)).await?.is_some())
    }

    /// Reads an object as it is stored, without decrypting it.
    pub(crate) async fn get_stored(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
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
        assert!(keys.iter().all(|key| key != keys::IDENTITY), "C5: a store keeps its identity");
        let Some(first) = keys.first() else { return Ok(()) };
        self.request(("delete", first), None, || self.backend.delete(keys.to_vec())).await.map(drop)
    }

    /// See [`Backend::remove_unfinished`].
    pub(crate) async fn remove_unfinished(&self) -> Result<(), StoreError> {
        self.backend.remove_unfinished(&self.env).await.map_err(|error| StoreError::Unavailable {
            action: "delete",
            key: "unfinished files".to_owned(),
            reason: error.to_string(),
        })
    }
}
