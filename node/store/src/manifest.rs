//! Manifests: each names everything in one checkpoint.

use ringfleet_proto::control::durability::{CheckpointManifest, CheckpointRef, StreamRef};

use crate::frame::{self, Header};
use crate::listing::StreamHead;
use crate::{Store, StoreError, keys, topics};

impl Header for CheckpointManifest {
    const KIND: [u8; 4] = *b"RFCM";
    const NEWEST: u32 = topics::VERSION;
}

impl Store {
    /// Stores a manifest and returns its digest.
    ///
    /// # Errors
    /// [`StoreError::Unusable`] if this node cannot see every part, as when nodes use separate copies of one store.
    pub async fn write_manifest(&self, manifest: &CheckpointManifest) -> Result<u64, StoreError> {
        for part in &manifest.parts {
            if let Err(error) = self.read_part(manifest, part).await {
                return Err(match error {
                    StoreError::Missing { key } => StoreError::Unusable(format!(
                        "a node wrote {key}, but it is not in this node's store; all nodes must share one store"
                    )),
                    other => other,
                });
            }
        }
        let version = if manifest.topics.is_empty() { frame::VERSION } else { topics::VERSION };
        let object = frame::encode_with(manifest, version, 0, |_| ());
        self.put(&keys::manifest(&manifest.prefix, manifest.id), object.clone()).await?;
        Ok(frame::digest(&object))
    }

    /// Reads the manifest of a committed checkpoint.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn read_manifest(&self, checkpoint: &CheckpointRef) -> Result<CheckpointManifest, StoreError> {
        let (found, manifest) = self.find(&checkpoint.prefix, checkpoint.id).await?;
        if found.digest != checkpoint.digest {
            let key = keys::manifest(&checkpoint.prefix, checkpoint.id);
            return Err(StoreError::corrupt(&key, "it is not the manifest that was committed"));
        }
        Ok(manifest)
    }

    /// Reads a manifest without the coordinators' record of it.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn find(&self, prefix: &str, id: u64) -> Result<(CheckpointRef, CheckpointManifest), StoreError> {
        let key = keys::manifest(prefix, id);
        let object = self.get(&key, None).await?;
        let (manifest, _) = frame::decode::<CheckpointManifest>(&key, &object)?;
        if manifest.id != id || manifest.prefix != prefix {
            return Err(StoreError::corrupt(&key, "it is the manifest of another checkpoint"));
        }
        if !manifest.topics.iter().all(topics::has_whole_tail) {
            return Err(StoreError::corrupt(&key, "the log of a topic in it has a hole"));
        }
        let digest = frame::digest(&object);
        Ok((CheckpointRef { prefix: prefix.to_owned(), id, digest, time_ms: manifest.time_ms }, manifest))
    }

    /// The prefix and id of every manifest in the store, in that order.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn list(&self) -> Result<Vec<(String, u64)>, StoreError> {
        let (mut listing, mut all) = (self.listing(keys::MANIFESTS, ""), Vec::new());
        while let Some(page) = listing.next().await? {
            let parsed = page.iter().filter_map(|key| keys::parse_manifest(key));
            all.extend(parsed.map(|(prefix, id)| (prefix.to_owned(), id)));
        }
        Ok(all)
    }

    /// The journal that follows a checkpoint: the streams that were open at its cut, then all later ones.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn streams_after(&self, manifest: &CheckpointManifest) -> Result<Vec<StreamRef>, StoreError> {
        let mut streams = manifest.streams.clone();
        for StreamHead { stream, .. } in self.streams(&manifest.prefix, manifest.id.saturating_add(1)).await? {
            if !streams.iter().any(|known| keys::stream(known) == keys::stream(&stream)) {
                streams.push(stream);
            }
        }
        Ok(streams)
    }
}
