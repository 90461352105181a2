//! A backend on top of the `object_store` crate.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use ringfleet_env::Env;

use super::{Backend, BackendFuture, Page, PutMode};

#[derive(Debug)]
pub(super) struct Objects {
    pub store: Box<dyn ObjectStore>,
    /// The keys on a page. `None` if the system does not list in order, so that one page must have them all.
    pub page_keys: Option<usize>,
    /// Its name, if it is a bucket.
    #[cfg(feature = "s3")]
    pub bucket: Option<String>,
}

fn path(key: &str) -> io::Result<Path> {
    Path::parse(key).map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))
}

impl Objects {
    pub(super) fn unsorted(store: impl ObjectStore) -> Self {
        Self {
            store: Box::new(store),
            page_keys: None,
            #[cfg(feature = "s3")]
            bucket: None,
        }
    }

    fn convert(&self, error: &object_store::Error) -> io::Error {
        let kind = match error {
            object_store::Error::NotFound { .. } => ErrorKind::NotFound,
            object_store::Error::AlreadyExists { .. } => ErrorKind::AlreadyExists,
            _ => ErrorKind::Other,
        };
        // An HTTP error has its cause, such as a refused connection, only at the end of its chain.
        let root = std::iter::successors(error.source(), |&cause| cause.source()).last().map(ToString::to_string);
        let text = error.to_string();
        let text = root.filter(|root| !text.contains(root)).map_or(text.clone(), |root| format!("{text}: {root}"));
        #[cfg(feature = "s3")]
        if let Some(reason) = self.bucket.as_ref().and_then(|bucket| super::s3_errors::wrong_setting(bucket, &text)) {
            return io::Error::new(ErrorKind::InvalidInput, reason);
        }
        io::Error::new(kind, text)
    }
}

impl Backend for Objects {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes, mode: PutMode) -> BackendFuture<'a, ()> {
        let mode = match mode {
            PutMode::Overwrite => object_store::PutMode::Overwrite,
            PutMode::Create => object_store::PutMode::Create,
        };
        Box::pin(async move {
            self.store
                .put_opts(&path(key)?, bytes.into(), mode.into())
                .await
                .map(drop)
                .map_err(|error| self.convert(&error))
        })
    }

    fn put_joined<'a>(&'a self, _env: &'a Env, key: &'a str, parts: &'a [Bytes]) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            let written = self.store.put(&path(key)?, parts.iter().cloned().collect()).await;
            written.map(drop).map_err(|error| self.convert(&error))
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BackendFuture<'a, Bytes> {
        Box::pin(async move {
            let path = path(key)?;
            let Some(range) = range else {
                return self
                    .store
                    .get(&path)
                    .await
                    .map_err(|error| self.convert(&error))?
                    .bytes()
                    .await
                    .map_err(|error| self.convert(&error));
            };
            match self.store.get_range(&path, range.clone()).await {
                // A truncated object must not look like an outage.
                Err(_) if self.store.head(&path).await.is_ok_and(|meta| meta.size <= range.start) => Ok(Bytes::new()),
                read => read.map_err(|error| self.convert(&error)),
            }
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BackendFuture<'a, Vec<String>> {
        Box::pin(async move {
            let keys = self.store.list(Some(&path(folder)?)).map_ok(|meta| meta.location.to_string());
            keys.try_collect().await.map_err(|error| self.convert(&error))
        })
    }

    fn list_page<'a>(&'a self, folder: &'a str, after: &'a str) -> BackendFuture<'a, Page> {
        Box::pin(async move {
            let mut listing = match after {
                "" => self.store.list(Some(&path(folder)?)),
                _ => self.store.list_with_offset(Some(&path(folder)?), &path(after)?),
            };
            // The stream sends a request only when it has run out of keys. The filter is for services that ignore the offset.
            let (limit, mut keys) = (self.page_keys.unwrap_or(usize::MAX), Vec::new());
            while keys.len() < limit
                && let Some(object) = listing.try_next().await.map_err(|error| self.convert(&error))?
            {
                keys.extend(Some(object.location.to_string()).filter(|key| key.as_str() > after));
            }
            let is_last = keys.len() < limit;
            Ok(Page::sorted(keys, is_last))
        })
    }

    fn delete<'a>(&'a self, keys: Vec<String>) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            let paths = keys.iter().map(|key| path(key)).collect::<io::Result<Vec<_>>>()?;
            let mut results = self.store.delete_stream(stream::iter(paths.into_iter().map(Ok)).boxed());
            let mut outcome = Ok(());
            while let Some(result) = results.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => outcome = outcome.and(Err(self.convert(&error))),
                }
            }
            outcome
        })
    }
}
