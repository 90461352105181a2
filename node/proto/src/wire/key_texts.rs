//! Frames that carry the texts of keys between a client and a node (version 5).
//!
//! ```text
//!   Name    kind, renewal, set | id | placement index | a list of texts              data lane
//!   Lookup  kind, 0, set       | id | 0               | keys                         answers lane
//!   Named   kind, 0, 0         | id | 0               | position (2), refusal (2) of each text that was refused
//!   Texts   kind, 0, 0         | id | 0               | for each key: length (2) and text; 0: none, 0xffff: retry
//! ```
//! The client chooses the `id`. See `docs/internals/messages.md`.

use bytemuck::cast_slice;
use ringfleet_abi::{ActorKey, SetId};

use super::{WireError, begin, u16_at, u32_at, u64_at};
use crate::control::KEY_TEXT_BYTES_MAX;
use crate::dictionary::{is_list, texts};
use crate::limits::FRAME_BYTES_MAX;

/// The first version of the data protocol with these frames.
pub const KEY_TEXTS_SINCE: u16 = 5;
/// Texts or keys of one request.
pub const REQUEST_KEYS_MAX: usize = 1000;

const KIND_NAME: u16 = 64;
const KIND_LOOKUP: u16 = 65;
const KIND_NAMED: u16 = 72;
const KIND_TEXTS: u16 = 73;
const HEADER_BYTES: usize = 24;
const LENGTH_RETRY: u16 = u16::MAX;

const _: () = assert!(HEADER_BYTES + REQUEST_KEYS_MAX * (2 + KEY_TEXT_BYTES_MAX) <= FRAME_BYTES_MAX);

/// From a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum Request<'a> {
    /// Keep the texts in `list`. In a renewal, the cluster has accepted them before.
    Name { id: u64, set: SetId, placement_index: u64, is_renewal: bool, list: &'a [u8] },
    /// What are the texts of these `keys`, of 8 bytes each?
    Lookup { id: u64, set: SetId, keys: &'a [u8] },
}

/// Why a node has not accepted a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The shard is not here, or is migrating or recovering.
    Retry = 0,
    /// Another text has the same hash.
    Collision = 1,
    /// The node's memory for texts is used up.
    Full = 2,
}

/// What a node knows of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup<'a> {
    /// The shard is not here, or is recovering.
    Retry,
    /// No client has named it.
    Unnamed,
    /// Its text.
    Text(&'a str),
}

/// From a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum Response<'a> {
    /// It keeps all texts of the request, except those at the `refused` positions, which ascend.
    Named { id: u64, refused: Vec<(u16, Refusal)> },
    /// One of `found` for each key of the request.
    Texts { id: u64, found: Vec<Lookup<'a>> },
}

/// The keys of a [`Request::Lookup`].
pub fn keys(bytes: &[u8]) -> impl ExactSizeIterator<Item = ActorKey> {
    bytes.as_chunks().0.iter().map(|key| u64::from_le_bytes(*key))
}

fn bad(field: &'static str) -> WireError {
    WireError::Field { kind: "key text", field }
}

/// The kind of a frame, if it is one of these.
fn kind_in(version: u16, frame: &[u8], kinds: [u16; 2]) -> Result<Option<u16>, WireError> {
    match (frame.len() >= 8).then(|| u16_at(frame, 0)).filter(|kind| kinds.contains(kind)) {
        Some(kind) if version < KEY_TEXTS_SINCE => Err(WireError::TooNew { kind, version }),
        Some(_) if frame.len() < HEADER_BYTES => Err(WireError::Length { kind: "key text", bytes: frame.len() }),
        kind => Ok(kind),
    }
}

impl<'a> Request<'a> {
    /// Decodes a frame of a connection of this version. Returns `None` for any other kind of frame.
    ///
    /// # Errors
    /// [`WireError`] if the frame is malformed or too new for the connection.
    pub fn decode(version: u16, frame: &'a [u8]) -> Result<Option<Self>, WireError> {
        let Some(kind) = kind_in(version, frame, [KIND_NAME, KIND_LOOKUP])? else { return Ok(None) };
        let set = SetId(u16::try_from(u32_at(frame, 4)).map_err(|_| bad("set"))?);
        let (id, body) = (u64_at(frame, 8), &frame[HEADER_BYTES..]);
        if kind == KIND_LOOKUP {
            let is_valid = body.len().is_multiple_of(8) && body.len() / 8 <= REQUEST_KEYS_MAX;
            return if is_valid { Ok(Some(Self::Lookup { id, set, keys: body })) } else { Err(bad("keys")) };
        }
        if !is_list(body) || texts(body).nth(REQUEST_KEYS_MAX).is_some() {
            return Err(bad("texts"));
        }
        let (placement_index, is_renewal) = (u64_at(frame, 16), u16_at(frame, 2) != 0);
        Ok(Some(Self::Name { id, set, placement_index, is_renewal, list: body }))
    }

    /// The frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (kind, flag, set, words, body) = match *self {
            Self::Name { id, set, placement_index, is_renewal, list } => {
                (KIND_NAME, is_renewal, set, [id, placement_index], list)
            }
            Self::Lookup { id, set, keys } => (KIND_LOOKUP, false, set, [id, 0], keys),
        };
        let mut frame = Vec::with_capacity(HEADER_BYTES + body.len());
        begin(&mut frame, kind, flag.into(), set.0.into());
        frame.extend_from_slice(cast_slice(&words));
        frame.extend_from_slice(body);
        frame
    }
}

impl<'a> Response<'a> {
    /// Decodes a frame of a connection of this version. Returns `None` for any other kind of frame.
    ///
    /// # Errors
    /// [`WireError`] if the frame is malformed or too new for the connection.
    pub fn decode(version: u16, frame: &'a [u8]) -> Result<Option<Self>, WireError> {
        let Some(kind) = kind_in(version, frame, [KIND_NAMED, KIND_TEXTS])? else { return Ok(None) };
        let (id, mut body) = (u64_at(frame, 8), &frame[HEADER_BYTES..]);
        let short = WireError::Length { kind: "key text", bytes: frame.len() };
        let (mut refused, mut found) = (Vec::new(), Vec::new());
        while !body.is_empty() {
            if refused.len() + found.len() == REQUEST_KEYS_MAX {
                return Err(short);
            }
            let word = u16_at(body.split_off(..2).ok_or(short)?, 0);
            if kind == KIND_NAMED {
                let code = usize::from(u16_at(body.split_off(..2).ok_or(short)?, 0));
                let refusal = [Refusal::Retry, Refusal::Collision, Refusal::Full].get(code).copied();
                refused.push((word, refusal.ok_or(bad("refusal"))?));
                continue;
            }
            found.push(match word {
                0 => Lookup::Unnamed,
                LENGTH_RETRY => Lookup::Retry,
                length if usize::from(length) > KEY_TEXT_BYTES_MAX => return Err(bad("length")),
                length => {
                    let text = body.split_off(..usize::from(length)).ok_or(short)?;
                    Lookup::Text(str::from_utf8(text).map_err(|_| bad("text"))?)
                }
            });
        }
        if !refused.is_sorted_by(|one, next| one.0 < next.0) {
            return Err(bad("position"));
        }
        Ok(Some(if kind == KIND_NAMED { Self::Named { id, refused } } else { Self::Texts { id, found } }))
    }

    /// Appends the frame to `frame`.
    pub fn encode(&self, frame: &mut Vec<u8>) {
        begin(frame, if matches!(self, Self::Named { .. }) { KIND_NAMED } else { KIND_TEXTS }, 0, 0);
        frame.extend_from_slice(cast_slice(&[self.id(), 0]));
        match self {
            Self::Named { refused, .. } => {
                for &(position, refusal) in refused {
                    frame.extend_from_slice(cast_slice(&[position, refusal as u16]));
                }
            }
            Self::Texts { found, .. } => {
                for lookup in found {
                    let (length, text) = match *lookup {
                        Lookup::Retry => (LENGTH_RETRY, ""),
                        Lookup::Unnamed => (0, ""),
                        Lookup::Text(text) => (text.len() as u16, text),
                    };
                    frame.extend_from_slice(&length.to_le_bytes());
                    frame.extend_from_slice(text.as_bytes());
                }
            }
        }
    }

    /// The request that it answers.
    #[must_use]
    pub const fn id(&self) -> u64 {
        match *self {
            Self::Named { id, .. } | Self::Texts { id, .. } => id,
        }
    }
}
