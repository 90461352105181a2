//! Reads and writes of objects, encrypted as the store demands.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::{Keys, blocks, keyring};
use crate::{Store, StoreError, frame, keys};

/// More takes the cipher over 0.1 ms, and goes to a thread that may block.
const INLINE_BYTES_MAX: usize = 128 << 10;

/// Recognises what a reader expects. Users choose the bytes of packs and tables, so those may look like an encrypted block.
type IsExpected<'a> = &'a (dyn Fn(&[u8]) -> bool + Sync);

/// What to store. Keep it until the write has ended.
pub(crate) struct Outgoing {
    /// `None` if the store is not encrypted.
    pub encrypted: Option<Bytes>,
    _keys: Arc<Keys>,
}

fn undecryptable(key: &str, reason: String) -> StoreError {
    StoreError::Unavailable { action: "decrypt", key: key.to_owned(), reason }
}

fn slice(bytes: &Bytes, range: &Range<u64>, offset: u64) -> Bytes {
    let clamp = |at: u64| at.saturating_sub(offset).min(bytes.len() as u64) as usize;
    bytes.slice(clamp(range.start)..clamp(range.end))
}

impl Store {
    async fn compute<T: Send + 'static>(&self, bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
        if bytes <= INLINE_BYTES_MAX { work() } else { self.env.run_blocking(work).await }
    }

    pub(crate) async fn encrypt(&self, key: &str, parts: &[Bytes]) -> Result<Outgoing, StoreError> {
        let failed = |reason| StoreError::Unavailable { action: "encrypt", key: key.to_owned(), reason };
        let keys = self.encryption.current();
        let Some(secret) = self.encryption.writer(&keys).map_err(failed)?.cloned() else {
            return Ok(Outgoing { encrypted: None, _keys: keys });
        };
        let salt = keyring::random().map_err(|reason| failed(reason.to_owned()))?;
        let (bytes, name, parts) = (parts.iter().map(Bytes::len).sum(), key.to_owned(), parts.to_vec());
        let encrypted = self.compute(bytes, move || blocks::encrypt(&secret, salt, &name, &parts)).await;
        Ok(Outgoing { encrypted: Some(encrypted), _keys: keys })
    }

    /// Reads an object, or the part of `range` that it has.
    pub(crate) async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        match range {
            _ if key == keys::IDENTITY => self.get_stored(key, range).await,
            None => self.get_expecting(key, &|_| false).await,
            Some(_) if self.encryption.file.is_none() && self.writing_key().is_none() => {
                self.get_stored(key, range).await
            }
            Some(range) => self.get_range(key, range, &|_| false).await,
        }
    }

    /// Reads a whole object.
    pub(crate) async fn get_expecting(&self, key: &str, is_expected: IsExpected<'_>) -> Result<Bytes, StoreError> {
        let stored = self.get_stored(key, None).await?;
        if blocks::head(&stored).is_none() || is_expected(&stored) {
            let is_intact = |bytes: &[u8]| {
                is_expected(bytes) || frame::checksum(&bytes[..bytes.len().saturating_sub(8)]) == frame::digest(bytes)
            };
            return self.admit_plaintext(key, stored, &is_intact);
        }
        let is_whole = blocks::is_whole(stored.len());
        let plain = self.decrypt(key, 0, stored).await?;
        if is_whole { Ok(plain) } else { Err(StoreError::corrupt(key, "it is truncated")) }
    }

    /// Reads a range that has this checksum.
    pub(crate) async fn get_piece(&self, key: &str, range: Range<u64>, checksum: u64) -> Result<Bytes, StoreError> {
        let is_expected = |bytes: &[u8]| frame::checksum(bytes) == checksum;
        if self.writing_key().is_none() {
            let stored = self.get_stored(key, Some(range.clone())).await?;
            // If not, another node may have begun to encrypt.
            if is_expected(&stored) {
                return self.admit_plaintext(key, stored, &|_| true);
            }
        }
        let bytes = self.get_range(key, range, &is_expected).await?;
        if is_expected(&bytes) { Ok(bytes) } else { Err(StoreError::corrupt(key, "its checksum does not match")) }
    }

    /// One request covers the range in both forms, because the object may be encrypted between two.
    async fn get_range(&self, key: &str, range: Range<u64>, is_expected: IsExpected<'_>) -> Result<Bytes, StoreError> {
        let (first, span) = blocks::span(&range);
        let start = span.start.min(range.start);
        let stored = self.get_stored(key, Some(start..span.end)).await?;
        let (plain, encrypted) = (slice(&stored, &range, start), slice(&stored, &span, start));
        let may_be_plain = self.encryption.current().keyring.allows_plaintext();
        if blocks::head(&encrypted).is_none() || (may_be_plain && is_expected(&plain)) {
            return self.admit_plaintext(key, plain, is_expected);
        }
        Ok(slice(&self.decrypt(key, first, encrypted).await?, &range, first * blocks::PLAIN_BYTES as u64))
    }

    /// An intact object may be left from before the store was encrypted, so its refusal must not make it count as damaged.
    fn admit_plaintext(&self, key: &str, bytes: Bytes, is_intact: IsExpected<'_>) -> Result<Bytes, StoreError> {
        if self.encryption.current().keyring.allows_plaintext() {
            Ok(bytes)
        } else if is_intact(&bytes) {
            Err(undecryptable(key, self.encryption.refusal_of_plaintext()))
        } else {
            Err(StoreError::corrupt(key, "it is not an encrypted object"))
        }
    }

    async fn decrypt(&self, key: &str, first: u64, stored: Bytes) -> Result<Bytes, StoreError> {
        let (version, id) = blocks::head(&stored).ok_or_else(|| StoreError::corrupt(key, "it is truncated"))?;
        if version != blocks::VERSION {
            return Err(StoreError::TooNew { key: key.to_owned(), version: version.into() });
        }
        let secret = self.encryption.key(&self.encryption.current(), id).map_err(|it| undecryptable(key, it))?.clone();
        let name = key.to_owned();
        let plain = self.compute(stored.len(), move || blocks::decrypt(&secret, &name, first, &stored)).await;
        plain.ok_or_else(|| StoreError::corrupt(key, "it fails authentication: it was changed, or is another object"))
    }
}
