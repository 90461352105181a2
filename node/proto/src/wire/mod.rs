//! Frames of a data connection (C3, C9, C11): fixed little-endian layouts. Only [`Hello`] has a magic number.
//!
//! The link layer carries whole frames behind a length prefix; [`decode`] gets exactly one.
//!
//! | frame | lane | bytes |
//! |---|---|---|
//! | `Hello` | answers, the first of each direction | 48 |
//! | `Deliver` | data | 32 + runs x 32 + envelopes x 64 |
//! | `Answers` | answers | 24 + answers x 40 |
//! | `Pressure`, since version 3 | answers | 8 + sets x 4 |
//! | `Replies` | answers | 24 + envelopes x 64 |
//! | `Goodbye` | answers | 8 |
//! | `ShortAnswers`, since version 2 | answers | 16 + acknowledgements x 24 + other answers x 40 |
//! | `Deliver`, packed, since version 5 | data | 32 + runs x 64 + the columns of each run |
//! | `Deliver`, with trunks, since version 7 | data | the same |
//! | `Replies`, packed, since version 5 | answers | 56 + the columns |
//!
//! Every frame begins with `kind: u16, detail: u16, count: u32`. A `Deliver` frame carries runs: consecutive sequences of one
//! channel, so that under load a frame holds hundreds of envelopes however many shards they are for.
//!
//! Decoding never panics, reads nothing beyond the frame and allocates nothing: counts are checked against the length first.
//!
//! Frames have no optional fields and no general-purpose compression. A kind of frame never changes its meaning; a new version adds
//! kinds, or values that earlier ones refuse ([`Versions`]).

mod answer;
mod columns;
mod deliver;
#[doc(hidden)]
pub mod failed_tells;
mod hello;
#[doc(hidden)]
pub mod key_texts;
pub mod pressure;
#[doc(hidden)]
pub mod producers;
mod replies;
#[doc(hidden)]
pub mod streams;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod transfer;
mod versions;

pub use answer::{
    ACK_BYTES, ANSWER_BYTES, ANSWERS_HEADER_BYTES, Answer, Answers, AnswersWriter, SHORT_ANSWERS_HEADER_BYTES,
};
pub use columns::{LONG_RUNS_SINCE, PACKED_SINCE, forms_of};
pub use deliver::{
    DELIVER_HEADER_BYTES, Deliver, DeliverHeader, DeliverWriter, RUN_HEADER_BYTES, Run, RunHeader, Runs, TRUNK,
    TRUNKS_SINCE,
};
pub use hello::{HELLO_BYTES, Hello, MAGIC, encode_goodbye, encode_hello};
pub use pressure::{Pressure, PressureFrame};
pub use replies::write_run as write_reply_run;
pub use replies::{REPLIES_HEADER_BYTES, Replies, RepliesWriter, pack_replies};
pub use versions::{PROTOCOL_MAX, PROTOCOL_MIN, Versions};

use crate::peer::{CloseReason, Source};
use ringfleet_abi::{Incarnation, SessionId};

const KIND_HELLO: u16 = 1;
const KIND_DELIVER: u16 = 2;
const KIND_ANSWERS: u16 = 3;
const KIND_REPLIES: u16 = 4;
const KIND_GOODBYE: u16 = 5;
const KIND_SHORT_ANSWERS: u16 = 6;
const KIND_PACKED_DELIVER: u16 = 7;
const KIND_PACKED_REPLIES: u16 = 8;
const KIND_TRUNK_DELIVER: u16 = 9;

/// A `Busy` for this attempt refuses nothing and ends the sender's backoff. Attempts start at 1, so older senders ignore it as stale.
pub const ATTEMPT_RETRY_NOW: u32 = 0;

const SOURCE_NODE: u16 = 0;
const SOURCE_CLIENT: u16 = 1;

/// One decoded frame. Bodies are views of the bytes; their envelopes are not checked yet.
#[derive(Clone, Debug)]
pub enum Frame<'a> {
    /// The first frame of each direction.
    Hello(Hello),
    /// Messages.
    Deliver(Deliver<'a>),
    /// Acknowledgements and refusals.
    Answers(Answers<'a>),
    /// Backpressure, between nodes.
    Pressure(PressureFrame<'a>),
    /// Replies and verdicts to a client.
    Replies(Replies<'a>),
    /// The peer closes the link.
    Goodbye(CloseReason),
}

/// Bytes that are not a frame of this protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The frame ends before its fields do, or goes on after them.
    #[error("a {kind} frame of {bytes} bytes does not have the length that its fields give")]
    Length {
        /// Which frame.
        kind: &'static str,
        /// How long.
        bytes: usize,
    },
    /// No such frame.
    #[error("unknown frame kind {kind}")]
    Kind {
        /// The number.
        kind: u16,
    },
    /// A field has a value that the protocol does not allow.
    #[error("field {field} of a {kind} frame is out of range")]
    Field {
        /// Which frame.
        kind: &'static str,
        /// Which field.
        field: &'static str,
    },
    /// The peer does not speak this protocol.
    #[error("the peer's first frame does not begin with the magic of ringfleet's data protocol")]
    Magic,
    /// No version in common.
    #[error("no common version of the data protocol: the peer speaks {min} to {max}, this process {own}")]
    Version {
        /// The peer's lowest.
        min: u16,
        /// The peer's highest.
        max: u16,
        /// What this process speaks.
        own: Versions,
    },
    /// Another version was picked than the highest that both speak.
    #[error("the peer picked version {picked} of the data protocol, and {highest} is the highest that both speak")]
    Picked {
        /// What the peer picked.
        picked: u16,
        /// What it should have picked.
        highest: u16,
    },
    /// A frame that is younger than the version of its connection.
    #[error("a frame of kind {kind} on a connection of version {version} of the data protocol, which has none")]
    TooNew {
        /// The number of the kind.
        kind: u16,
        /// What was agreed on.
        version: u16,
    },
}

impl WireError {
    /// Whether two processes cannot talk because their versions differ.
    #[must_use]
    pub const fn is_of_versions(&self) -> bool {
        matches!(self, Self::Version { .. } | Self::Picked { .. } | Self::TooNew { .. })
    }
}

/// Decodes one whole frame of a connection of this version.
///
/// # Errors
/// [`WireError`] if the bytes are not exactly one frame, or if that version has none of its kind.
pub fn decode_at(version: u16, bytes: &[u8]) -> Result<Frame<'_>, WireError> {
    let kind = if bytes.len() >= 8 { u16_at(bytes, 0) } else { 0 };
    let since = match kind {
        KIND_SHORT_ANSWERS => versions::SHORT_ANSWERS_SINCE,
        pressure::KIND_PRESSURE => pressure::PRESSURE_SINCE,
        KIND_PACKED_DELIVER | KIND_PACKED_REPLIES => PACKED_SINCE,
        KIND_TRUNK_DELIVER => TRUNKS_SINCE,
        _ => 0,
    };
    if version < since {
        return Err(WireError::TooNew { kind, version });
    }
    let frame = decode(bytes)?;
    let has_long_run = || match &frame {
        Frame::Deliver(deliver) => deliver.runs().any(|run| run.stride() > 1),
        Frame::Replies(replies) => replies.is_long(),
        _ => false,
    };
    if version < LONG_RUNS_SINCE && has_long_run() {
        return Err(WireError::TooNew { kind, version });
    }
    Ok(frame)
}

/// Whether a frame is of the kind that has the runs of trunks. It may be malformed.
#[must_use]
pub fn may_have_trunks(bytes: &[u8]) -> bool {
    bytes.starts_with(&KIND_TRUNK_DELIVER.to_le_bytes())
}

/// Decodes one whole frame of any version that this build knows.
///
/// # Errors
/// [`WireError`] if the bytes are not exactly one frame.
pub fn decode(bytes: &[u8]) -> Result<Frame<'_>, WireError> {
    if bytes.len() < 8 {
        return Err(WireError::Length { kind: "short", bytes: bytes.len() });
    }
    match u16_at(bytes, 0) {
        KIND_HELLO => hello::decode(bytes).map(Frame::Hello),
        KIND_DELIVER | KIND_PACKED_DELIVER | KIND_TRUNK_DELIVER => deliver::decode(bytes).map(Frame::Deliver),
        KIND_ANSWERS => answer::decode(bytes).map(Frame::Answers),
        pressure::KIND_PRESSURE => pressure::decode(bytes).map(Frame::Pressure),
        KIND_REPLIES | KIND_PACKED_REPLIES => replies::decode(bytes).map(Frame::Replies),
        KIND_GOODBYE => hello::decode_goodbye(bytes).map(Frame::Goodbye),
        KIND_SHORT_ANSWERS => answer::decode_short(bytes).map(Frame::Answers),
        kind => Err(WireError::Kind { kind }),
    }
}

fn source_of(kind: u16, id: u64) -> Option<Source> {
    match kind {
        SOURCE_NODE => Some(Source::Node(Incarnation(id))),
        SOURCE_CLIENT => u32::try_from(id).ok().map(|id| Source::Client(SessionId(id))),
        _ => None,
    }
}

const fn source_words(source: Source) -> (u16, u64) {
    match source {
        Source::Node(incarnation) => (SOURCE_NODE, incarnation.0),
        Source::Client(session) => (SOURCE_CLIENT, session.0 as u64),
    }
}

fn begin(buffer: &mut Vec<u8>, kind: u16, detail: u16, count: u32) {
    buffer.extend_from_slice(&kind.to_le_bytes());
    buffer.extend_from_slice(&detail.to_le_bytes());
    buffer.extend_from_slice(&count.to_le_bytes());
}

// The callers of these three have checked the length of `bytes`.
#[inline]
fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

#[inline]
fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

#[inline]
fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}

const _: () = assert!(cfg!(target_endian = "little"), "envelopes are copied to the wire as they lie in memory");
