//! Copies of tables into another store.

use futures_util::stream::iter;
use ring::digest::{SHA256, digest};
use ringfleet_proto::control::tables::{CHUNK_BYTES, TableVersion, hex_digest};

use super::*;

#[test]
fn a_copy_of_a_table_is_complete_only_if_its_digest_is_right() {
    run(async |_, store, _| {
        let (bytes, mut version) = (Bytes::from(noise(1, CHUNK_BYTES as usize + 8)), TableVersion::default());
        (version.digest, version.bytes) = (hex_digest(digest(&SHA256, &bytes).as_ref()), bytes.len() as u64);
        version.folder = format!("{}/0", version.digest);
        let (first, last) = (bytes.slice(..CHUNK_BYTES as usize), bytes.slice(CHUNK_BYTES as usize..));
        let damaged = store.write_table(&version, iter([Ok(first.clone()), Ok(vec![0; 8].into())])).await;
        assert!(matches!(damaged, Err(StoreError::Corrupt { .. })) && !store.has_table(&version).await.unwrap());
        store.write_table(&version, iter([Ok(first), Ok(last)])).await.unwrap();
        assert!(store.has_table(&version).await.unwrap() && store.read_table(&version, |_, _| ()).await.is_ok());
    });
}
