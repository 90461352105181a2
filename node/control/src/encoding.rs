//! The encoding of control messages, log commands and snapshots: CBOR with field names, deflated when long.
//!
//! ```text
//!   0    0: plain, 1: deflated
//!   1..  one CBOR item with definite lengths
//! ```

use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};
use rkyv::rancor::Source;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::io::Read;

pub use ringfleet_compat::Root;
pub use rkyv::rancor::Error;

const PLAIN: u8 = 0;
const DEFLATED: u8 = 1;
/// Longer values are deflated, so that field names do not count against the size limit of a frame.
const PLAIN_BYTES_MAX: usize = 256 << 10;
/// The longest request or command before compression.
pub const INFLATED_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, thiserror::Error)]
enum Invalid {
    #[error("unknown compression")]
    Compression,
    #[error("more than {0} bytes before compression")]
    TooLong(usize),
    #[error("not one complete CBOR item")]
    Incomplete,
}

/// Encodes `value`, which may take `limit` bytes before compression.
pub fn write<T: Serialize>(value: &T, limit: usize) -> Result<Vec<u8>, Error> {
    pack(&to_cbor(value)?, limit)
}

/// Adds the compression byte to bare CBOR, and deflates it if it is long.
pub(crate) fn pack(cbor: &[u8], limit: usize) -> Result<Vec<u8>, Error> {
    if cbor.len() > limit {
        return Err(Error::new(Invalid::TooLong(limit)));
    }
    if cbor.len() <= PLAIN_BYTES_MAX {
        return Ok([&[PLAIN], cbor].concat());
    }
    let mut bytes = vec![DEFLATED];
    DeflateEncoder::new(cbor, Compression::fast()).read_to_end(&mut bytes).map_err(Error::new)?;
    Ok(bytes)
}

/// Decodes the output of [`write()`], inflating at most `limit` bytes.
pub fn read<T: DeserializeOwned>(bytes: &[u8], limit: usize) -> Result<T, Error> {
    from_cbor(&unpack(bytes, limit)?)
}

/// The inverse of [`pack`].
pub(crate) fn unpack(bytes: &[u8], limit: usize) -> Result<Cow<'_, [u8]>, Error> {
    match bytes {
        [PLAIN, cbor @ ..] => Ok(Cow::Borrowed(cbor)),
        [DEFLATED, deflated @ ..] => {
            let mut cbor = Vec::new();
            DeflateDecoder::new(deflated).take(limit as u64 + 1).read_to_end(&mut cbor).map_err(Error::new)?;
            if cbor.len() > limit {
                return Err(Error::new(Invalid::TooLong(limit)));
            }
            Ok(Cow::Owned(cbor))
        }
        _ => Err(Error::new(Invalid::Compression)),
    }
}

/// Encodes `value` as release d847c48 does. Newer fields are dropped; a newer variant is an error.
pub fn write_archive<T: Serialize>(root: Root, value: &T) -> Result<Vec<u8>, Error> {
    ringfleet_compat::from_cbor(root, &to_cbor(value)?)
}

/// Decodes what release d847c48 encoded. Newer fields take their defaults.
pub fn read_archive<T: DeserializeOwned>(root: Root, archive: &[u8]) -> Result<T, Error> {
    from_cbor(&ringfleet_compat::to_cbor(root, archive)?)
}

/// `value` as bare CBOR.
pub fn to_cbor<T: Serialize>(value: &T) -> Result<Vec<u8>, Error> {
    let mut cbor = Vec::with_capacity(256);
    ciborium::into_writer(value, &mut cbor).map_err(Error::new)?;
    Ok(cbor)
}

/// The value in bare CBOR.
pub fn from_cbor<T: DeserializeOwned>(cbor: &[u8]) -> Result<T, Error> {
    // serde reserves memory for the length that a list announces, so check first that the announced items are present.
    if skip_item(cbor) != Some(&[]) {
        return Err(Error::new(Invalid::Incomplete));
    }
    ciborium::from_reader(cbor).map_err(Error::new)
}

/// The bytes after the first item (RFC 8949, section 3).
fn skip_item(mut bytes: &[u8]) -> Option<&[u8]> {
    let mut pending = 1u64;
    while pending > 0 {
        pending -= 1;
        let head = *bytes.split_off_first()?;
        let argument = match head & 31 {
            small @ 0..24 => u64::from(small),
            width @ 24..28 => {
                bytes.split_off(..1usize << (width - 24))?.iter().fold(0, |n, &byte| n << 8 | u64::from(byte))
            }
            _ => return None,
        };
        match head >> 5 {
            2 | 3 => bytes = bytes.get(usize::try_from(argument).ok()?..)?,
            4 => pending = pending.checked_add(argument)?,
            5 => pending = pending.checked_add(argument.checked_mul(2)?)?,
            6 => pending += 1,
            _ => {}
        }
    }
    Some(bytes)
}
