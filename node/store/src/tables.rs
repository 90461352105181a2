//! Versions of shared tables: `tables/DIGEST/UPLOAD/N` holds the N-th 4 MiB of the bytes, and nothing else.
//!
//! Each upload has a folder of its own, so deleting one can never harm a later upload of the same bytes.

use bytes::Bytes;
use futures_util::stream::iter;
use futures_util::{Stream, StreamExt};
use ring::digest::{Context, SHA256};
use ringfleet_proto::control::tables::{TableVersion, hex_digest};

use crate::{Store, StoreError};

pub(crate) const TABLES: &str = "tables";
const READS_MAX: usize = 8;

fn key(folder: &str, chunk: u64) -> String {
    format!("{TABLES}/{folder}/{chunk:08}")
}

/// Checks a version's bytes against its digest, as they are read.
pub struct TableDigest(Context);

impl Default for TableDigest {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl std::fmt::Debug for TableDigest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TableDigest")
    }
}

impl TableDigest {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Ends the check.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the bytes were not those of `version`.
    pub fn check(self, version: &TableVersion) -> Result<(), StoreError> {
        if hex_digest(self.0.finish().as_ref()) == version.digest {
            return Ok(());
        }
        Err(StoreError::corrupt(&format!("{TABLES}/{}", version.folder), "its SHA-256 is not the table's"))
    }
}

impl Store {
    /// Writes one object of an upload.
    ///
    /// # Errors
    /// [`StoreError`].
    ///
    /// # Panics
    /// If the version has no chunk of this number and size.
    pub async fn write_table_chunk(&self, version: &TableVersion, chunk: u64, bytes: Bytes) -> Result<(), StoreError> {
        let fits = chunk < version.chunks() && bytes.len() as u64 == version.chunk_bytes(chunk);
        assert!(fits, "C5: no reader takes {} bytes as chunk {chunk} of this table", bytes.len());
        self.put(&key(&version.folder, chunk), bytes).await
    }

    /// The objects of a version in order, each of the right size. Check them with a [`TableDigest`].
    pub fn table_chunks<'a>(&'a self, version: &'a TableVersion) -> impl Stream<Item = Result<Bytes, StoreError>> + 'a {
        let read = move |chunk| async move {
            let key = key(&version.folder, chunk);
            let has_size = |bytes: &[u8]| bytes.len() as u64 == version.chunk_bytes(chunk);
            let bytes = self.get_expecting(&key, &has_size).await?;
            if has_size(&bytes) { Ok(bytes) } else { Err(StoreError::corrupt(&key, "it has the wrong size")) }
        };
        iter(0..version.chunks()).map(read).buffered(READS_MAX)
    }

    /// Reads and checks a version that a checkpoint names. If its upload has been replaced by another of the same bytes, reads that.
    ///
    /// # Errors
    /// That of the version's own folder.
    pub async fn read_table(&self, version: &TableVersion, mut take: impl FnMut(u64, &[u8])) -> Result<(), StoreError> {
        let Err(error) = self.read_upload(version, &mut take).await else { return Ok(()) };
        let mut folders = std::collections::BTreeSet::new();
        let mut listing = self.listing(&format!("{TABLES}/{}", version.digest), "");
        while let Some(keys) = listing.next().await? {
            folders.extend(keys.iter().filter_map(|key| Some(key[TABLES.len() + 1..].rsplit_once('/')?.0.to_owned())));
        }
        folders.remove(&version.folder);
        for folder in folders {
            let mut other = version.clone();
            other.folder = folder;
            if self.read_upload(&other, &mut take).await.is_ok() {
                return Ok(());
            }
        }
        Err(error)
    }

    /// Gives `take` each object after its offset.
    async fn read_upload(&self, version: &TableVersion, take: &mut impl FnMut(u64, &[u8])) -> Result<(), StoreError> {
        let (mut chunks, mut digest, mut offset) =
            (std::pin::pin!(self.table_chunks(version)), TableDigest::default(), 0);
        while let Some(bytes) = chunks.next().await.transpose()? {
            digest.update(&bytes);
            take(offset, &bytes);
            offset += bytes.len() as u64;
        }
        digest.check(version)
    }

    /// Deletes the objects of an upload.
    ///
    /// # Errors
    /// [`StoreError`]; some may remain.
    pub async fn delete_table_upload(&self, folder: &str) -> Result<(), StoreError> {
        let mut listing = self.listing(&format!("{TABLES}/{folder}"), "");
        while let Some(keys) = listing.next().await? {
            self.delete(&keys).await?;
        }
        Ok(())
    }
}
