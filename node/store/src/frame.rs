//! The framing of manifests, indexes and journal segments.
//!
//! ```text
//!   kind (4) | version (4) | header length (8) | CBOR header | body | XXH64 of all before      little-endian
//! ```

use bytemuck::{cast_slice, pod_read_unaligned};
use bytes::Bytes;
use ringfleet_abi::Envelope;
use ringfleet_abi::limits::ENVELOPE_BYTES;
use ringfleet_proto::control::encoding::{from_cbor, to_cbor};
use serde::Serialize;
use serde::de::DeserializeOwned;
use twox_hash::XxHash64;

use crate::StoreError;

/// The format version of a store, and of every object in it but a packed journal segment and an index with key texts.
pub(crate) const VERSION: u32 = 1;

/// The header of one kind of object.
pub(crate) trait Header: Serialize + DeserializeOwned {
    const KIND: [u8; 4];
    /// The newest version that this build reads.
    const NEWEST: u32 = VERSION;
}

pub(crate) fn checksum(bytes: &[u8]) -> u64 {
    XxHash64::oneshot(0, bytes)
}

/// The checksum that an object claims. Other objects and the Raft log refer to it by this.
pub(crate) fn digest(object: &[u8]) -> u64 {
    object.last_chunk().map_or(0, |last| u64::from_le_bytes(*last))
}

pub(crate) fn encode<H: Header>(header: &H, runs: &[&[Envelope]]) -> Bytes {
    let envelopes: usize = runs.iter().map(|run| run.len()).sum();
    let write = |body: &mut Vec<u8>| runs.iter().for_each(|run| body.extend_from_slice(cast_slice(run)));
    encode_with(header, VERSION, envelopes * ENVELOPE_BYTES, write)
}

/// `write` appends the body, of about `body_bytes`.
pub(crate) fn encode_with<H: Header>(
    header: &H,
    version: u32,
    body_bytes: usize,
    write: impl FnOnce(&mut Vec<u8>),
) -> Bytes {
    assert!((VERSION..=H::NEWEST).contains(&version), "C5: no reader takes version {version} of this kind of object");
    let cbor = to_cbor(header).expect("plain data encodes into memory");
    let mut bytes = Vec::with_capacity(24 + cbor.len() + body_bytes);
    bytes.extend(H::KIND);
    bytes.extend(version.to_le_bytes());
    bytes.extend((cbor.len() as u64).to_le_bytes());
    bytes.extend(cbor);
    write(&mut bytes);
    bytes.extend(checksum(&bytes).to_le_bytes());
    bytes.into()
}

/// The version of an object that [`decode`] has accepted.
pub(crate) fn version(object: &[u8]) -> u32 {
    pod_read_unaligned(&object[4..8])
}

/// The header of an object, and its body.
pub(crate) fn decode<'a, H: Header>(key: &str, object: &'a [u8]) -> Result<(H, &'a [u8]), StoreError> {
    let corrupt = |reason| StoreError::corrupt(key, reason);
    let (body, _) = object.split_last_chunk::<8>().ok_or_else(|| corrupt("it is truncated"))?;
    if checksum(body) != digest(object) {
        return Err(corrupt("its checksum does not match"));
    }
    let (head, rest) = body.split_first_chunk::<16>().ok_or_else(|| corrupt("it is truncated"))?;
    if head[..4] != H::KIND {
        return Err(corrupt("it is another kind of object"));
    }
    let version = version(head);
    if !(VERSION..=H::NEWEST).contains(&version) {
        return Err(StoreError::TooNew { key: key.to_owned(), version });
    }
    let length = usize::try_from(pod_read_unaligned::<u64>(&head[8..])).unwrap_or(usize::MAX);
    let (cbor, envelopes) = rest.split_at_checked(length).ok_or_else(|| corrupt("it is truncated"))?;
    Ok((from_cbor(cbor).map_err(|_| corrupt("its header is invalid"))?, envelopes))
}

/// Takes `count` envelopes from the front of `bytes`.
pub(crate) fn take_envelopes(key: &str, bytes: &mut &[u8], count: u32) -> Result<Vec<Envelope>, StoreError> {
    let run = bytes.split_off(..count as usize * ENVELOPE_BYTES);
    let run = run.ok_or_else(|| StoreError::corrupt(key, "it has fewer messages than its header lists"))?;
    Ok(run.chunks_exact(ENVELOPE_BYTES).map(pod_read_unaligned).collect())
}
