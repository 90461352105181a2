//! The envelope of every control message: 16 bytes of header, then the body.
//!
//! ```text
//!   0..4   magic `RFC1`
//!   4..6   format version, little endian
//!   6..8   message kind (which enum the body is)
//!   8..12  body length in bytes
//!   12..16 zero
//! ```
//! A coordinator reads [`VERSION`] and [`PREVIOUS_VERSION`] and replies in the version of the request. A caller sends [`VERSION`], and
//! repeats the call if an older coordinator rejects it. No input makes decoding panic.

use super::encoding::{self, INFLATED_BYTES_MAX, Root};
use super::limits::{CONTROL_BYTES_MAX, REPLY_BYTES_MAX};
use super::{AdminReply, AdminRequest, NodeReply, NodeRequest, Refusal};
use rkyv::rancor::Error as RkyvError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;

/// The first four bytes of every control message.
pub const MAGIC: [u8; 4] = *b"RFC1";
/// The version that this build sends: CBOR with field names.
pub const VERSION: u16 = 5;
/// The version of release d847c48: rkyv archives.
pub const PREVIOUS_VERSION: u16 = 4;
/// Bytes before the body.
pub const HEADER_BYTES: usize = 16;

/// Which enum a body holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u16)]
pub enum MessageKind {
    /// [`super::NodeRequest`].
    NodeRequest = 1,
    /// [`super::NodeReply`].
    NodeReply = 2,
    /// [`super::AdminRequest`].
    AdminRequest = 3,
    /// [`super::AdminReply`].
    AdminReply = 4,
}

impl MessageKind {
    const fn root(self) -> Root {
        match self {
            Self::NodeRequest => Root::NodeRequest,
            Self::NodeReply => Root::NodeReply,
            Self::AdminRequest => Root::AdminRequest,
            Self::AdminReply => Root::AdminReply,
        }
    }

    const fn is_reply(self) -> bool {
        matches!(self, Self::NodeReply | Self::AdminReply)
    }

    /// The longest message of this kind in a format version.
    const fn bytes_max(self, version: u16) -> usize {
        if self.is_reply() && version == VERSION { REPLY_BYTES_MAX } else { CONTROL_BYTES_MAX }
    }

    /// The longest body of this kind before compression.
    const fn inflated_bytes_max(self) -> usize {
        if self.is_reply() { 2 * REPLY_BYTES_MAX } else { INFLATED_BYTES_MAX }
    }

    const fn from_code(code: u16) -> Option<Self> {
        match code {
            1 => Some(Self::NodeRequest),
            2 => Some(Self::NodeReply),
            3 => Some(Self::AdminRequest),
            4 => Some(Self::AdminReply),
            _ => None,
        }
    }
}

/// Why bytes are not a control message.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// Fewer bytes than a header, or fewer than the header announces.
    #[error("a control message is truncated: {have} bytes of {need}")]
    Truncated {
        /// Bytes that are there.
        have: usize,
        /// Bytes that must be there.
        need: usize,
    },
    /// The magic is not `RFC1`.
    #[error("not a control message: the first four bytes are {found:02x?}")]
    Magic {
        /// The first four bytes.
        found: [u8; 4],
    },
    /// The sender speaks another version.
    #[error("control message of format version {found}; this build reads versions {PREVIOUS_VERSION} and {VERSION}")]
    Version {
        /// The version of the message.
        found: u16,
    },
    /// The header names no kind, or another one than expected.
    #[error("control message of kind {found}, expected {expected:?}")]
    Kind {
        /// The code in the header.
        found: u16,
        /// What the caller expected, if it did.
        expected: Option<MessageKind>,
    },
    /// Longer than [`CONTROL_BYTES_MAX`] or, for a reply, [`REPLY_BYTES_MAX`]; or bytes follow the body.
    #[error("control message of {bytes} bytes exceeds the limit of {limit}")]
    Length {
        /// Announced or present bytes.
        bytes: usize,
        /// The limit that applies.
        limit: usize,
    },
    /// The body cannot be encoded or decoded.
    #[error("reading the body of a control message")]
    Body(#[source] RkyvError),
}

/// A type that travels as the body of a control message.
pub trait ControlMessage: Serialize + DeserializeOwned {
    /// The code in the header.
    const KIND: MessageKind;

    /// The message as bare CBOR.
    #[doc(hidden)]
    fn to_cbor(&self) -> Result<Vec<u8>, RkyvError>;

    /// The message in bare CBOR.
    #[doc(hidden)]
    fn from_cbor(cbor: &[u8]) -> Result<Self, RkyvError>;
}

/// The methods are not generic, so the serde code of the schema is compiled once, here, and not in each crate that sends a message.
macro_rules! messages {
    ($($name:ident),*) => {$(
        impl ControlMessage for $name {
            const KIND: MessageKind = MessageKind::$name;

            #[inline(never)]
            fn to_cbor(&self) -> Result<Vec<u8>, RkyvError> {
                encoding::to_cbor(self)
            }

            #[inline(never)]
            fn from_cbor(cbor: &[u8]) -> Result<Self, RkyvError> {
                encoding::from_cbor(cbor)
            }
        }
    )*};
}

messages!(NodeRequest, NodeReply, AdminRequest, AdminReply);

/// The bytes of `message`, header first.
///
/// # Errors
/// [`CodecError::Length`] when the message is longer than [`CONTROL_BYTES_MAX`] or, for a reply, [`REPLY_BYTES_MAX`].
pub fn encode<M: ControlMessage>(message: &M) -> Result<Vec<u8>, CodecError> {
    let body = message.to_cbor().and_then(|cbor| encoding::pack(&cbor, M::KIND.inflated_bytes_max()));
    with_header(VERSION, M::KIND, &body.map_err(CodecError::Body)?)
}

fn with_header(version: u16, kind: MessageKind, body: &[u8]) -> Result<Vec<u8>, CodecError> {
    let (bytes, limit) = (HEADER_BYTES + body.len(), kind.bytes_max(version));
    if bytes > limit {
        return Err(CodecError::Length { bytes, limit });
    }
    let mut out = Vec::with_capacity(bytes);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&version.to_le_bytes());
    out.extend_from_slice(&(kind as u16).to_le_bytes());
    out.extend_from_slice(&(body.len() as u32).to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(body);
    Ok(out)
}

/// The kind that the header names, after checking magic, version and length.
///
/// # Errors
/// Everything but [`CodecError::Body`].
pub fn peek_kind(bytes: &[u8]) -> Result<MessageKind, CodecError> {
    let Some((header, body)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Err(CodecError::Truncated { have: bytes.len(), need: HEADER_BYTES });
    };
    let [m0, m1, m2, m3, v0, v1, k0, k1, l0, l1, l2, l3, ..] = *header;
    if [m0, m1, m2, m3] != MAGIC {
        return Err(CodecError::Magic { found: [m0, m1, m2, m3] });
    }
    let version = u16::from_le_bytes([v0, v1]);
    if version != VERSION && version != PREVIOUS_VERSION {
        return Err(CodecError::Version { found: version });
    }
    let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
    let code = u16::from_le_bytes([k0, k1]);
    let kind = MessageKind::from_code(code);
    let limit = kind.map_or(CONTROL_BYTES_MAX, |kind| kind.bytes_max(version));
    if length > limit - HEADER_BYTES {
        return Err(CodecError::Length { bytes: length.saturating_add(HEADER_BYTES), limit });
    }
    if body.len() < length {
        return Err(CodecError::Truncated { have: bytes.len(), need: HEADER_BYTES + length });
    }
    if body.len() > length {
        return Err(CodecError::Length { bytes: bytes.len(), limit: HEADER_BYTES + length });
    }
    kind.ok_or(CodecError::Kind { found: code, expected: None })
}

/// The message in `bytes`.
///
/// # Errors
/// Every variant of [`CodecError`]; never a panic, whatever the bytes are.
pub fn decode<M: ControlMessage>(bytes: &[u8]) -> Result<M, CodecError> {
    M::from_cbor(&body_as_cbor(bytes, M::KIND)?).map_err(CodecError::Body)
}

/// The body of a message of either version as bare CBOR.
fn body_as_cbor(bytes: &[u8], expected: MessageKind) -> Result<Cow<'_, [u8]>, CodecError> {
    let kind = peek_kind(bytes)?;
    if kind != expected {
        return Err(CodecError::Kind { found: kind as u16, expected: Some(expected) });
    }
    let body = &bytes[HEADER_BYTES..];
    let cbor = if is_previous(bytes) {
        ringfleet_compat::to_cbor(kind.root(), body).map(Cow::Owned)
    } else {
        encoding::unpack(body, kind.inflated_bytes_max())
    };
    cbor.map_err(CodecError::Body)
}

/// Whether `bytes` begin with a header of [`PREVIOUS_VERSION`].
#[doc(hidden)]
#[must_use]
pub fn is_previous(bytes: &[u8]) -> bool {
    bytes.strip_prefix(&MAGIC).is_some_and(|rest| rest.starts_with(&PREVIOUS_VERSION.to_le_bytes()))
}

/// Transcodes a message to [`PREVIOUS_VERSION`], dropping newer fields. A newer variant is an error.
#[doc(hidden)]
pub fn to_previous(bytes: &[u8]) -> Result<Vec<u8>, CodecError> {
    let kind = peek_kind(bytes)?;
    let body = match kind {
        MessageKind::NodeRequest => encoding::write_archive(kind.root(), &decode::<NodeRequest>(bytes)?),
        MessageKind::NodeReply => encoding::write_archive(kind.root(), &decode::<NodeReply>(bytes)?),
        MessageKind::AdminRequest => encoding::write_archive(kind.root(), &decode::<AdminRequest>(bytes)?),
        MessageKind::AdminReply => encoding::write_archive(kind.root(), &decode::<AdminReply>(bytes)?),
    };
    with_header(PREVIOUS_VERSION, kind, &body.map_err(CodecError::Body)?)
}

/// Sends an encoded request through `send` and returns the reply.
///
/// A coordinator of [`PREVIOUS_VERSION`] rejects the request unexecuted, with a reply in its own version. The request is then sent again in
/// that version. If that would change its meaning, the reply is an `upgrade_required` refusal.
#[doc(hidden)]
pub async fn exchange<B, E, F>(request: B, send: impl Fn(B) -> F) -> Result<B, E>
where
    B: AsRef<[u8]> + From<Vec<u8>> + Clone,
    F: Future<Output = Result<B, E>>,
{
    let reply = send(request.clone()).await?;
    if !is_previous(reply.as_ref()) {
        return Ok(reply);
    }
    match fallback(request.as_ref()) {
        Ok(previous) => send(previous.into()).await,
        Err(refusal) => Ok(refusal.into()),
    }
}

/// The request in [`PREVIOUS_VERSION`], or an encoded refusal. A node's report may lose fields; an operator's request may not.
fn fallback(request: &[u8]) -> Result<Vec<u8>, Vec<u8>> {
    let previous = to_previous(request).ok();
    let refusal = || Refusal::upgrade_required("the request").into();
    match decode::<AdminRequest>(request) {
        // Such a cluster has no other tenant.
        Ok(mut wanted) if wanted.tenant.as_deref() == Some(super::document::TENANT_DEFAULT) => {
            wanted.tenant = None;
            fallback(&encode(&wanted).unwrap_or_default())
        }
        Ok(wanted) => previous
            .filter(|bytes| decode::<AdminRequest>(bytes).is_ok_and(|sent| sent == wanted))
            .ok_or_else(|| encode(&AdminReply::Failed(refusal())).unwrap_or_default()),
        Err(_) => previous.ok_or_else(|| encode(&NodeReply::Failed(refusal())).unwrap_or_default()),
    }
}

#[cfg(test)]
#[path = "codec_tests.rs"]
mod tests;
