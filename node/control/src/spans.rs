//! What clients ask nodes about [recorded invocations](ringfleet_abi::span): traces, watched actors and provenance.
//!
//! Each is a call on the ALPN `ringfleet-control`: `RFS1` and CBOR. The reply is the length of its CBOR (4, little-endian), that CBOR, and records.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use ringfleet_abi::hash::mix64;
use ringfleet_abi::span::SpanRecord;
use ringfleet_abi::{ActorId, SessionId};

use super::encoding::{from_cbor, to_cbor};
use super::report::TypeReport;

/// The range of `spec.provenance`: a second to ten years. A manifest outside it is refused.
pub const PROVENANCE_MS: RangeInclusive<u64> = 1_000..=3_650 * 24 * 3_600_000;
/// Causes or contexts in one call. A call with more is refused.
pub const CALL_ITEMS_MAX: usize = 4096;

wire! {
    /// A traced message of a client. No two have the same session and timestamp.
    #[derive(Copy, PartialOrd, Ord)]
    pub struct Origin {
        /// The session that sent it.
        pub session: u32,
        /// Its timestamp.
        pub stamp: u64,
    }
}

impl Origin {
    /// That of a record's message, if a client sent it with the trace flag.
    #[must_use]
    pub fn of(record: &SpanRecord<'_>) -> Option<Self> {
        let (session, _) = record.head.from().as_client().filter(|_| record.head.is_traced())?;
        Some(Self { session: session.0, stamp: record.head.sent })
    }

    /// The trace that begins with it: the timestamp, the session, and a check of both.
    #[must_use]
    pub fn trace(self) -> TraceId {
        let check = mix64(mix64(self.stamp) ^ u64::from(self.session)) as u32;
        TraceId(self.stamp, u64::from(self.session) << 32 | u64::from(check))
    }

    /// The message as a cause.
    #[must_use]
    pub fn cause(self) -> Cause {
        Cause::of(ActorId::client(SessionId(self.session), 0), self.stamp..=self.stamp)
    }
}

wire! {
    /// Identifies a trace. As text it is 32 hexadecimal digits, as in W3C Trace Context.
    #[derive(Copy, PartialOrd, Ord)]
    pub struct TraceId(u64, u64);
}

impl TraceId {
    /// The message that it was made from. `None` if it came with a `traceparent`.
    #[doc(hidden)]
    #[must_use]
    pub fn origin(self) -> Option<Origin> {
        Some(Origin { session: (self.1 >> 32) as u32, stamp: self.0 }).filter(|origin| origin.trace() == self)
    }
}

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.0, self.1)
    }
}

/// The value of exactly so many lower-case hexadecimal digits.
fn hex(text: &str, digits: usize) -> Option<u128> {
    let is_hex = text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    u128::from_str_radix(text, 16).ok().filter(|_| is_hex)
}

impl FromStr for TraceId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = hex(text, 32).filter(|id| *id != 0).map(|id| Self((id >> 64) as u64, id as u64));
        id.ok_or("a trace id is 32 lower-case hexadecimal digits, not all zero")
    }
}

wire! {
    /// A caller's span in a trace of its own.
    #[derive(Copy)]
    pub struct TraceParent {
        /// The trace.
        pub trace: TraceId,
        /// The span.
        pub span: u64,
    }
}

impl TraceParent {
    /// That of a W3C `traceparent` header, if it is valid and sampled.
    #[must_use]
    pub fn sampled(header: &str) -> Option<Self> {
        let mut fields = header.splitn(5, '-');
        let version = hex(fields.next()?, 2).filter(|version| *version != 0xff)?;
        let (trace, span) = (fields.next()?.parse().ok()?, hex(fields.next()?, 16).filter(|span| *span != 0)? as u64);
        let flags = hex(fields.next()?, 2)?;
        // Later versions may add fields.
        (flags & 1 != 0 && (version > 0 || fields.next().is_none())).then_some(Self { trace, span })
    }
}

wire! {
    /// Says that a message continues a caller's trace.
    pub struct TraceContext {
        /// The set that it was sent to.
        pub set: String,
        /// The message.
        pub origin: Origin,
        /// The caller's span.
        pub parent: TraceParent,
    }
}

wire! {
    /// The messages of one sender with these timestamps.
    #[derive(Copy, PartialOrd, Ord)]
    pub struct Cause {
        /// The sender's set.
        pub set: u16,
        /// Its key.
        pub key: u64,
        /// The first timestamp.
        pub first: u64,
        /// The last.
        pub last: u64,
    }
}

impl Cause {
    /// Of this sender.
    #[must_use]
    pub fn of(sender: ActorId, stamps: RangeInclusive<u64>) -> Self {
        Self { set: sender.set.0, key: sender.key, first: *stamps.start(), last: *stamps.end() }
    }
}

wire! {
    /// Looks in the store for the latest invocation of an actor that sent a message with one of these timestamps.
    pub struct Search {
        /// The actor's set.
        pub set: String,
        /// Its key.
        pub key: u64,
        /// The first timestamp.
        pub first: u64,
        /// The last.
        pub last: u64,
        /// Whether only published messages count.
        pub is_publish: bool,
        /// Whether the tenant's deleted sets of that name count too. They always do if no set has the name now.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub with_deleted: bool,
    }
}

impl Search {
    /// The timestamp of the last such message of a record.
    #[must_use]
    pub fn found_in(&self, record: &SpanRecord<'_>) -> Option<u64> {
        let sends = (record.head.to_key == self.key).then(|| record.sends())?;
        let sends = sends.filter(|(_, send, _)| !self.is_publish || send.how() == ringfleet_abi::span::SEND_PUBLISH);
        sends.map(|(stamp, ..)| stamp).filter(|stamp| (self.first..=self.last).contains(stamp)).last()
    }
}

wire! {
    /// A request. Each is answered with what the caller may read.
    #[allow(missing_docs, reason = "each variant describes its fields")]
    pub enum SpanCall {
        /// The spans of these traced messages.
        Caused(Vec<Cause>),
        /// The latest spans of clients' traced messages, to one set or to any.
        Roots { set: Option<String>, limit: u32 },
        /// The spans and contexts from a cursor on. The first cursor is 0.
        Since { cursor: u64 },
        /// Keeps these contexts.
        Continue(Vec<TraceContext>),
        /// The contexts of a trace.
        Contexts(TraceId),
        /// Watches an actor for some seconds more, and gives its spans from a cursor on. Without one, only the next cursor.
        Watch { set: String, key: u64, cursor: Option<u64> },
        /// Is answered once the provenance that the node has is in the store.
        Flush,
        /// One span from the store.
        Find(Search),
    }
}

impl SpanCall {
    /// The first bytes of a request.
    pub const MAGIC: &[u8] = b"RFS1";

    /// The request, for a tenant. Call and reply have that tenant's own names.
    #[must_use]
    pub fn encode(&self, tenant: &str) -> Vec<u8> {
        [Self::MAGIC, &to_cbor(&(tenant, self)).unwrap_or_default()].concat()
    }

    /// The tenant and the call; `None` if the request is no such call.
    #[must_use]
    pub fn decode(request: &[u8]) -> Option<(String, Self)> {
        from_cbor(request.strip_prefix(Self::MAGIC)?).ok()
    }
}

wire! {
    /// A set that records name.
    pub struct SpanSet {
        /// Its id.
        pub set: u16,
        /// The tag of its name.
        pub tag: u32,
        /// Its name.
        pub name: String,
        /// The code that ran, with the messages of these records. `None` for a set that only sent or was sent to.
        pub ty: Option<TypeReport>,
        /// The tables that this code reads, by slot.
        pub tables: Vec<String>,
        /// Of an uploaded type: the last versions that the node has run, oldest first.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub versions: Vec<RunVersion>,
    }
}

wire! {
    /// A version of an uploaded type on one node.
    #[derive(Copy)]
    pub struct RunVersion {
        /// Its number.
        pub version: u32,
        /// That of its code.
        pub code_hash: u64,
        /// Unix time at which the node told its devices to run it.
        pub since_ms: u64,
    }
}

wire! {
    /// Records, with all that is needed to read them. Provenance is stored in this form.
    #[derive(Default)]
    #[serde(default)]
    pub struct SpanBatch {
        /// The node that recorded them.
        pub node: String,
        /// The sets that they name.
        pub sets: Vec<SpanSet>,
        /// As the call says.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub contexts: Vec<TraceContext>,
        /// For the next call.
        pub cursor: u64,
        /// Spans that the node or its devices have dropped since the cursor of this call.
        pub missed: u64,
        /// The latest time at which spans of traces may be missing, as a timestamp.
        pub dropped_until: u64,
        /// Whether more would not fit into the reply.
        pub is_cut: bool,
        /// How long provenance is kept.
        pub keep_ms: u64,
        /// They follow the CBOR.
        #[serde(skip)]
        pub records: Vec<u8>,
    }
}

wire! {
    /// Why a call has no batch.
    pub enum SpanFailure {
        /// Every node would say the same.
        Refused(String),
        /// Another node or a later call may succeed.
        Failed(String),
    }
}

/// The answer to a [`SpanCall`].
pub type SpanReply = Result<SpanBatch, SpanFailure>;

/// Its bytes.
#[must_use]
pub fn encode_reply(reply: Result<&SpanBatch, &SpanFailure>) -> Vec<u8> {
    let cbor = to_cbor(&reply).unwrap_or_default();
    [&(cbor.len() as u32).to_le_bytes()[..], &cbor, reply.map_or(&[], |batch| &batch.records)].concat()
}

/// `None` if it is malformed.
#[must_use]
pub fn decode_reply(bytes: &[u8]) -> Option<SpanReply> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (cbor, records) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    let is_whole = SpanRecord::all(records).map(|record| record.bytes.len()).sum::<usize>() == records.len();
    let reply: SpanReply = from_cbor(cbor).ok().filter(|_| is_whole)?;
    Some(reply.map(|batch| SpanBatch { records: records.to_vec(), ..batch }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_and_sampled_traceparent_is_continued() {
        let (trace, span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
        for good in
            [format!("00-{trace}-{span}-01"), format!("00-{trace}-{span}-03"), format!("cc-{trace}-{span}-01-x")]
        {
            let parent = TraceParent::sampled(&good).expect(&good);
            assert_eq!((parent.trace.to_string().as_str(), parent.span), (trace, 0x00f0_67aa_0ba9_02b7));
            assert_eq!(parent.trace.origin(), None);
        }
        for bad in [
            format!("00-{trace}-{span}-00"),
            format!("00-{trace}-{span}-01-x"),
            format!("ff-{trace}-{span}-01"),
            format!("00-{}-{span}-01", trace.to_uppercase()),
            format!("00-{:032}-{span}-01", 0),
            format!("00-{trace}-{:016}-01", 0),
            format!("00-{trace}-+{}-01", &span[1..]),
            format!("00-{trace}-{span}"),
            String::new(),
        ] {
            assert_eq!(TraceParent::sampled(&bad), None, "{bad}");
        }
    }

    #[test]
    fn the_id_of_a_trace_leads_back_to_its_message() {
        let origin = Origin { session: 7, stamp: 1 << 50 };
        assert_eq!(origin.trace().to_string().parse::<TraceId>().unwrap().origin(), Some(origin));
    }
}
