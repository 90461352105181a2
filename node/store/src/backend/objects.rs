//! A backend on top of the `object_store` crate.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};

use super::{Backend, BackendFuture, PutMode};

#[derive(Debug)]
pub(super) struct Objects(pub Box<dyn ObjectStore>);

fn path(key: &str) -> io::Result<Path> {
    Path::parse(key).map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))
}

fn convert(error: object_store::Error) -> io::Error {
    let kind = match error {
        object_store::Error::NotFound { .. } => ErrorKind::NotFound,
        object_store::Error::AlreadyExists { .. } => ErrorKind::AlreadyExists,
        _ => ErrorKind::Other,
    };
    // An HTTP error has its cause, such as a refused connection, only at the end of its chain.
    let root = std::iter::successors(error.source(), |&cause| cause.source()).last().map(ToString::to_string);
    let text = error.to_string();
    io::Error::new(
        kind,
        root.filter(|root| !text.contains(root)).map_or(text.clone(), |root| format!("{text}: {root}")),
    )
}

impl Backend for Objects {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes, mode: PutMode) -> BackendFuture<'a, ()> {
        let mode = match mode {
            PutMode::Overwrite => object_store::PutMode::Overwrite,
            PutMode::Create => object_store::PutMode::Create,
        };
        Box::pin(
            async move { self.0.put_opts(&path(key)?, bytes.into(), mode.into()).await.map(drop).map_err(convert) },
        )
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BackendFuture<'a, Bytes> {
        Box::pin(async move {
            let path = path(key)?;
            let Some(range) = range else {
                return self.0.get(&path).await.map_err(convert)?.bytes().await.map_err(convert);
            };
            match self.0.get_range(&path, range.clone()).await {
                // A truncated object must not look like an outage.
                Err(_) if self.0.head(&path).await.is_ok_and(|meta| meta.size <= range.start) => Ok(Bytes::new()),
                read => read.map_err(convert),
            }
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BackendFuture<'a, Vec<String>> {
        Box::pin(async move {
            let keys = self.0.list(Some(&path(folder)?)).map_ok(|meta| meta.location.to_string());
            keys.try_collect().await.map_err(convert)
        })
    }

    fn delete<'a>(&'a self, keys: Vec<String>) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            let paths = keys.iter().map(|key| path(key)).collect::<io::Result<Vec<_>>>()?;
            let mut results = self.0.delete_stream(stream::iter(paths.into_iter().map(Ok)).boxed());
            while let Some(result) = results.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(convert(error)),
                }
            }
            Ok(())
        })
    }
}
