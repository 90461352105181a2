//! Encryption at rest. `store.json` names the key that writes, and each process's key file says what it may read.
//!
//! A key that is missing makes an object [`StoreError::Unavailable`], never corrupt or missing: no reader skips such an object, and no
//! collection draws a conclusion from it.

pub(crate) mod blocks;
mod keyring;
mod objects;
mod rotation;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use ringfleet_env::Env;

use self::keyring::Key;
pub use self::keyring::{KeyId, Keyring};
pub use self::rotation::{Census, KeyReport};
use crate::identity::Identity;
use crate::{Store, StoreError, keys};

/// The environment variable with the path of the key file.
pub const KEYS_VARIABLE: &str = "RINGFLEET_STORE_KEYS";

#[derive(Debug, PartialEq)]
struct Keys {
    keyring: Keyring,
    /// `None` in a store that is not encrypted.
    writing: Option<KeyId>,
}

#[derive(Debug)]
struct Versions {
    current: Arc<Keys>,
    /// A write holds its keys until it has ended, so these tell whether one of an earlier key may still arrive.
    former: Vec<Weak<Keys>>,
}

/// The keys of one store, shared by its clones.
#[derive(Debug)]
pub(crate) struct Encryption {
    file: Option<PathBuf>,
    versions: Mutex<Versions>,
}

impl Encryption {
    /// Reads the key file, if there is one.
    pub(crate) async fn load(env: &Env, file: Option<PathBuf>) -> Result<Self, StoreError> {
        let current = Arc::new(Keys { keyring: read_keyring(env, file.clone()).await?, writing: None });
        Ok(Self { file, versions: Mutex::new(Versions { current, former: Vec::new() }) })
    }

    fn versions(&self) -> MutexGuard<'_, Versions> {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn current(&self) -> Arc<Keys> {
        self.versions().current.clone()
    }

    fn replace(&self, keyring: Option<Keyring>, writing: Option<KeyId>) -> bool {
        let mut versions = self.versions();
        let keyring = keyring.unwrap_or_else(|| versions.current.keyring.clone());
        // Nothing in the store turns encryption off again.
        let keys = Keys { keyring, writing: writing.or(versions.current.writing) };
        let has_changed = keys != *versions.current;
        if has_changed {
            let former = Arc::downgrade(&std::mem::replace(&mut versions.current, Arc::new(keys)));
            versions.former.retain(|keys| keys.strong_count() > 0);
            versions.former.push(former);
        }
        has_changed
    }

    /// Takes the key that writes from `store.json`.
    pub(crate) fn follow(&self, identity: &Identity) {
        self.replace(None, identity.key);
    }

    /// The key `id`, or why this process lacks it.
    fn key<'a>(&self, keys: &'a Keys, id: KeyId) -> Result<&'a Key, String> {
        keys.keyring.key(id).ok_or_else(|| match &self.file {
            None => format!("key {id} is needed, but {KEYS_VARIABLE} names no key file"),
            Some(file) => {
                let held: Vec<_> = keys.keyring.ids().iter().map(KeyId::to_string).collect();
                format!("key {id} is needed, but the key file {} has only {}", file.display(), held.join(", "))
            }
        })
    }

    /// The key that writes; `None` for plaintext.
    fn writer<'a>(&self, keys: &'a Keys) -> Result<Option<&'a Key>, String> {
        match keys.writing {
            Some(id) => self.key(keys, id).map(Some),
            None if keys.keyring.allows_plaintext() => Ok(None),
            None => Err(self.refusal_of_plaintext()),
        }
    }

    fn refusal_of_plaintext(&self) -> String {
        let file = self.file.clone().unwrap_or_default();
        format!(
            "it is not encrypted, and the key file {} has no line `plaintext`; if it is yours, add that line and run \
             `ringfleet store encrypt`",
            file.display()
        )
    }
}

async fn read_keyring(env: &Env, file: Option<PathBuf>) -> Result<Keyring, StoreError> {
    let Some(file) = file else { return Ok(Keyring::NONE) };
    env.run_blocking(move || Keyring::read(&file)).await.map_err(StoreError::Unusable)
}

impl Store {
    /// What this process's key file said last; `None` without one.
    #[must_use]
    pub fn keyring(&self) -> Option<Keyring> {
        self.encryption.file.as_ref().map(|_| self.encryption.current().keyring.clone())
    }

    /// The key of new objects; `None` if the store is not encrypted.
    #[must_use]
    pub fn writing_key(&self) -> Option<KeyId> {
        self.encryption.current().writing
    }

    /// Checks that this process can write as the store demands.
    ///
    /// # Errors
    /// [`StoreError::Unusable`], which names the key.
    pub fn check_keys(&self) -> Result<(), StoreError> {
        self.encryption.writer(&self.encryption.current()).map(drop).map_err(StoreError::Unusable)
    }

    /// Reads the key file again, and returns whether it has changed.
    ///
    /// # Errors
    /// [`StoreError::Unusable`] if it cannot be used. The keys then stay as they were.
    pub async fn reload_keys(&self) -> Result<bool, StoreError> {
        Ok(self.encryption.replace(Some(read_keyring(&self.env, self.encryption.file.clone()).await?), None))
    }

    /// Reads from the store which key writes.
    ///
    /// # Errors
    /// [`StoreError`], also if another store is there now.
    pub async fn follow_key(&self) -> Result<(), StoreError> {
        let identity = Identity::parse(&self.get_stored(keys::IDENTITY, None).await?)?;
        if identity.id != self.id() {
            return Err(StoreError::Unusable("another store has taken this one's place".to_owned()));
        }
        self.encryption.follow(&identity);
        Ok(())
    }
}
