//! A backend in a local or mounted folder.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use ringfleet_env::Env;

use super::objects::Objects;
use super::{Backend, BackendFuture, Page, PutMode, direct, unfinished};
use crate::identity::Identity;
use crate::keys;

/// How long a collection waits for the search for unfinished files, which then goes on by itself.
const SEARCH_WAIT: Duration = Duration::from_secs(5);

/// A file system creates missing folders, so after an unmount, writes would succeed in the wrong place and listings would be empty.
/// Each operation therefore checks that the store's identity file is still there.
#[derive(Debug)]
pub(crate) struct Folder {
    path: PathBuf,
    synced: Objects,
    /// For deletions, which need not be durable.
    unsynced: Objects,
    identity: OnceLock<Bytes>,
    /// The monotonic time from which unfinished files are searched for again.
    next_search_ns: AtomicU64,
}

impl Folder {
    pub(crate) fn new(root: &Path) -> io::Result<Self> {
        let path = resolve(root)?;
        let root = object_store::path::Path::from_absolute_path(&path).map_err(io::Error::other)?;
        let at_root = |files: LocalFileSystem| Objects::unsorted(PrefixStore::new(files, root.clone()));
        Ok(Self {
            path,
            // By default `object_store` syncs neither files nor folders.
            synced: at_root(LocalFileSystem::new().with_fsync(true)),
            unsynced: at_root(LocalFileSystem::new().with_automatic_cleanup(true)),
            identity: OnceLock::new(),
            next_search_ns: AtomicU64::new(0),
        })
    }

    async fn puts_directly(&self, env: &Env, key: &str, parts: &[Bytes], mode: PutMode) -> bool {
        let is_large = parts.iter().map(Bytes::len).sum::<usize>() >= direct::FILE_BYTES_MIN;
        // `object_store` refuses a key that would leave the folder.
        let Some(key) = object_store::path::Path::parse(key).ok().filter(|_| is_large) else { return false };
        let (root, parts) = (self.path.clone(), parts.to_vec());
        let write = if mode == PutMode::Create { direct::create } else { direct::replace };
        env.run_blocking(move || write(&root, key.as_ref(), &parts)).await.is_ok()
    }

    async fn check_identity(&self) -> io::Result<()> {
        match self.synced.get(keys::IDENTITY, None).await {
            Ok(bytes) if Identity::is_same_store(self.identity.get_or_init(|| bytes.clone()), &bytes) => Ok(()),
            Ok(_) => Err(io::Error::other("its folder now holds a different store")),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(io::Error::other("its folder was moved, emptied or unmounted"))
            }
            Err(error) => Err(error),
        }
    }
}

/// An absolute path without `..`, which `object_store` rejects. The folder need not exist.
fn resolve(root: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(root)?.components() {
        resolved.push(component);
        if component == Component::ParentDir {
            resolved = resolved.canonicalize()?;
        }
    }
    Ok(resolved)
}

impl Backend for Folder {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes, mode: PutMode) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            if key != keys::IDENTITY {
                self.check_identity().await?;
            }
            self.synced.put(key, bytes, mode).await?;
            self.check_identity().await
        })
    }

    fn put_joined<'a>(&'a self, env: &'a Env, key: &'a str, parts: &'a [Bytes]) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            self.check_identity().await?;
            // Where a direct write fails, an ordinary one succeeds or names the cause.
            if !self.puts_directly(env, key, parts, PutMode::Overwrite).await {
                self.synced.put_joined(env, key, parts).await?;
            }
            self.check_identity().await
        })
    }

    fn create_uncached<'a>(&'a self, env: &'a Env, key: &'a str, bytes: Bytes) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            self.check_identity().await?;
            if !self.puts_directly(env, key, std::slice::from_ref(&bytes), PutMode::Create).await {
                self.synced.put(key, bytes, PutMode::Create).await?;
            }
            self.check_identity().await
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BackendFuture<'a, Bytes> {
        Box::pin(async move {
            let read = self.synced.get(key, range).await;
            if read.is_ok() == (key == keys::IDENTITY) {
                // Remembers the identity when it is read, and tells a missing object from a missing store.
                self.check_identity().await?;
            }
            read
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BackendFuture<'a, Vec<String>> {
        Box::pin(async move {
            let keys = self.synced.list(folder).await?;
            self.check_identity().await.map(|()| keys)
        })
    }

    fn list_page<'a>(&'a self, folder: &'a str, after: &'a str) -> BackendFuture<'a, Page> {
        Box::pin(async move {
            let page = self.synced.list_page(folder, after).await?;
            self.check_identity().await.map(|()| page)
        })
    }

    fn delete<'a>(&'a self, keys: Vec<String>) -> BackendFuture<'a, ()> {
        self.unsynced.delete(keys)
    }

    fn remove_unfinished<'a>(&'a self, env: &'a Env) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            let now_ns = env.monotonic_ns();
            let postpone = |due_ns| (due_ns <= now_ns).then(|| now_ns + unfinished::AGE.as_nanos() as u64);
            if self.next_search_ns.try_update(Relaxed, Relaxed, postpone).is_err() {
                return Ok(());
            }
            let cutoff = UNIX_EPOCH + Duration::from_millis(env.wall_ms()).saturating_sub(unfinished::AGE);
            let root = self.path.clone();
            let search = env.run_blocking(move || unfinished::remove(&root, cutoff));
            env.timeout(SEARCH_WAIT, search).await.unwrap_or(Ok(()))
        })
    }
}
