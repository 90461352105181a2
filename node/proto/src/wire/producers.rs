//! Frames between a producer and a node (version 5).
//!
//! ```text
//!   Request   kind, verb, shard    | id | epoch | an entry                     answers lane
//!   Response  kind, status, shard  | id | cut   | entries                      answers lane
//!   Marks     kind, name length, 0 | name | partition (4), position (8) ...    data lane
//!
//!   RecordMarks   kind, name length, 0 | name | group ...                      data lane, from version 9
//!   group         partition (4), slots of each record (2), records (2), base (8) | position - base (4, signed) ...
//! ```
//! `Marks` has a row for each envelope of the `Deliver` frame that follows it. So that frame is the same as any client's. `RecordMarks`
//! says the same with a row for each record.
//! See `docs/internals/producers.md`.

use std::iter::repeat_n;

use bytemuck::cast_slice;
use ringfleet_abi::{Epoch, ShardId};

use super::deliver::PACKED_ENVELOPES_MAX;
use super::{WireError, begin, u16_at, u32_at, u64_at};
use crate::producer::{Entry, FEED_NAME, is_name};

/// The first version of the data protocol with these frames.
pub const PRODUCERS_SINCE: u16 = 5;
/// The first with [`Verb::Watermarks`], and in which a volatile or granted set serves the requests [of a feed](Request::is_of_feed).
pub const FEEDS_SINCE: u16 = 8;
/// The first in which marks have a row for each record.
pub const RECORD_MARKS_SINCE: u16 = 9;

const KIND_REQUEST: u16 = 80;
const KIND_MARKS: u16 = 81;
const KIND_RECORD_MARKS: u16 = 82;
const KIND_RESPONSE: u16 = 88;
const HEADER_BYTES: usize = 24;
const GROUP_HEAD_BYTES: usize = 16;

/// The partition and the position of one envelope.
pub type Mark = [u8; 12];

/// The mark of a record.
#[must_use]
#[inline]
pub fn mark(partition: u32, position: u64) -> Mark {
    bytemuck::cast([partition, position as u32, (position >> 32) as u32])
}

/// The partition and the position.
#[must_use]
#[inline]
pub fn read_mark(mark: &Mark) -> (u32, u64) {
    (u32_at(mark, 0), u64_at(mark, 4))
}

/// What a [`Request`] wants of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Make the entry's holder and era the name's, and answer with what the earlier holders have left.
    Claim = 0,
    /// Raise the positions to the entry's. The shard has acknowledged all its records below them.
    Advance = 1,
    /// Ask the coordinators for a checkpoint.
    Checkpoint = 2,
    /// Answer with the entries whose names follow this one's.
    List = 3,
    /// The first shard answers with the entry [`FEED_NAME`], and with the reserved partitions of all others, without names and holders.
    Watermarks = 4,
}

/// From a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The client's choice.
    pub id: u64,
    /// The shard.
    pub shard: ShardId,
    /// The residence that the client means.
    pub epoch: Epoch,
    /// What to do.
    pub verb: Verb,
    /// With what.
    pub entry: Entry,
}

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It has taken effect. In a `journal` set that is durable.
    Done = 0,
    /// The list goes on.
    More = 1,
    /// The shard is not here, takes no clients now, or has messages of an earlier holder.
    Retry = 2,
    /// The name has a newer holder.
    Fenced = 3,
    /// The shard has no room for another name.
    Full = 4,
    /// An older node may get the group's shards.
    Unsupported = 5,
}

/// From a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The request's.
    pub id: u64,
    /// The request's.
    pub shard: ShardId,
    /// What became of it.
    pub status: Status,
    /// Every checkpoint with a higher id has its effect. For [`Verb::Watermarks`]: when the node last heard that a handler of the set had
    /// faulted on a watermark, or 0.
    pub cut: u64,
    /// What a claim or a list has found.
    pub entries: Vec<Entry>,
}

/// Whose the envelopes of the next `Deliver` frame are, and where each lies in its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marks {
    /// The producer.
    pub name: String,
    /// The marks, in the order of the frame's runs. If all records have the same size, there is one for each record.
    pub marks: Vec<Mark>,
    /// How many consecutive slots each mark stands for, at least one.
    pub slots_each: u16,
}

fn bad(field: &'static str) -> WireError {
    WireError::Field { kind: "producer", field }
}

/// What follows the header, if the frame is of this kind.
fn body_of(version: u16, frame: &[u8], kind: u16, header_bytes: usize) -> Result<Option<&[u8]>, WireError> {
    if frame.len() < 8 || u16_at(frame, 0) != kind {
        return Ok(None);
    }
    let since = if kind == KIND_RECORD_MARKS { RECORD_MARKS_SINCE } else { PRODUCERS_SINCE };
    if version < since {
        return Err(WireError::TooNew { kind, version });
    }
    frame.get(header_bytes..).map(Some).ok_or(WireError::Length { kind: "producer", bytes: frame.len() })
}

impl Request {
    /// Decodes a frame of a connection of this version. Returns `None` for any other kind of frame.
    ///
    /// # Errors
    /// [`WireError`] if the frame is malformed or too new for the connection.
    pub fn decode(version: u16, frame: &[u8]) -> Result<Option<Self>, WireError> {
        let Some(body) = body_of(version, frame, KIND_REQUEST, HEADER_BYTES)? else { return Ok(None) };
        let verbs = [Verb::Claim, Verb::Advance, Verb::Checkpoint, Verb::List, Verb::Watermarks];
        let verb = verbs.get(usize::from(u16_at(frame, 2)));
        let verb = *verb.filter(|verb| **verb != Verb::Watermarks || version >= FEEDS_SINCE).ok_or(bad("verb"))?;
        let entries = Entry::decode_all(body).and_then(|entries| <[Entry; 1]>::try_from(entries).ok());
        let [entry] = entries.ok_or(bad("entry"))?;
        let (id, shard, epoch) = (u64_at(frame, 8), ShardId::unpack(u32_at(frame, 4)), Epoch(u64_at(frame, 16)));
        Ok(Some(Self { id, shard, epoch, verb, entry }))
    }

    /// Whether it only concerns who sends the set's watermarks. That needs neither a durable set, nor more than the right to send.
    #[must_use]
    pub fn is_of_feed(&self) -> bool {
        match self.verb {
            Verb::Watermarks => true,
            Verb::Claim | Verb::Advance => self.entry.name == FEED_NAME && self.shard.index.0 == 0,
            Verb::Checkpoint | Verb::List => false,
        }
    }

    /// The frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut frame = Vec::with_capacity(HEADER_BYTES + self.entry.bytes());
        begin(&mut frame, KIND_REQUEST, self.verb as u16, self.shard.pack());
        frame.extend_from_slice(cast_slice(&[self.id, self.epoch.0]));
        self.entry.encode(&mut frame);
        frame
    }
}

impl Response {
    /// Decodes a frame of a connection of this version. Returns `None` for any other kind of frame.
    ///
    /// # Errors
    /// [`WireError`] if the frame is malformed or too new for the connection.
    pub fn decode(version: u16, frame: &[u8]) -> Result<Option<Self>, WireError> {
        let Some(body) = body_of(version, frame, KIND_RESPONSE, HEADER_BYTES)? else { return Ok(None) };
        let all = [Status::Done, Status::More, Status::Retry, Status::Fenced, Status::Full, Status::Unsupported];
        let status = *all.get(usize::from(u16_at(frame, 2))).ok_or(bad("status"))?;
        let entries = Entry::decode_all(body).ok_or(bad("entries"))?;
        let (id, shard, cut) = (u64_at(frame, 8), ShardId::unpack(u32_at(frame, 4)), u64_at(frame, 16));
        Ok(Some(Self { id, shard, status, cut, entries }))
    }

    /// The frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut frame = Vec::new();
        begin(&mut frame, KIND_RESPONSE, self.status as u16, self.shard.pack());
        frame.extend_from_slice(cast_slice(&[self.id, self.cut]));
        self.entries.iter().for_each(|entry| entry.encode(&mut frame));
        frame
    }
}

impl Marks {
    /// Decodes a frame of a connection of this version. Returns `None` for any other kind of frame.
    ///
    /// # Errors
    /// [`WireError`] if the frame is malformed or too new for the connection.
    pub fn decode(version: u16, frame: &[u8]) -> Result<Option<Self>, WireError> {
        let by_record = body_of(version, frame, KIND_RECORD_MARKS, 8)?;
        let Some(mut body) = by_record.or(body_of(version, frame, KIND_MARKS, 8)?) else { return Ok(None) };
        let name = body.split_off(..usize::from(u16_at(frame, 2))).and_then(|name| str::from_utf8(name).ok());
        let name = name.filter(|name| is_name(name)).ok_or(bad("name"))?.to_owned();
        let marks = match body.as_chunks() {
            _ if by_record.is_some() => marks_of_groups(body),
            (marks, []) => Some((marks.to_vec(), 1)),
            _ => None,
        };
        let (marks, slots_each) = marks.ok_or(bad("marks"))?;
        Ok(Some(Self { name, marks, slots_each }))
    }

    /// The mark of each slot.
    pub fn of_slots(&self) -> impl Iterator<Item = &Mark> {
        self.marks.iter().flat_map(|mark| repeat_n(mark, self.slots_each.into()))
    }

    /// The beginning of a `Marks` frame, with room for the `count` marks that its writer appends.
    #[must_use]
    pub fn begin(name: &str, count: usize) -> Vec<u8> {
        let mut frame = Vec::with_capacity(8 + name.len() + count * size_of::<Mark>());
        begin(&mut frame, KIND_MARKS, name.len() as u16, 0);
        frame.extend(name.bytes());
        frame
    }
}

/// What the records of a group share.
#[derive(Clone, Copy, Debug)]
struct Group {
    partition: u32,
    slots: u16,
    records: u16,
    base: u64,
}

/// Takes a group and its rows from the front of a frame's body. `None` if it is cut off or empty.
fn split_group<'a>(body: &mut &'a [u8]) -> Option<(Group, &'a [[u8; 4]])> {
    let head = body.split_off(..GROUP_HEAD_BYTES)?;
    let (slots, records) = (u16_at(head, 4), u16_at(head, 6));
    let rows = body.split_off(..4 * usize::from(records))?.as_chunks().0;
    let group = Group { partition: u32_at(head, 0), slots, records, base: u64_at(head, 8) };
    (slots > 0 && records > 0).then_some((group, rows))
}

/// The marks, and the slots that each stands for: those of a record if all groups agree in that, and otherwise one.
/// `None` if the groups are malformed, or have more slots than a `Deliver` frame may (C9).
fn marks_of_groups(mut body: &[u8]) -> Option<(Vec<Mark>, u16)> {
    let (mut rest, mut slots, mut shared) = (body, 0, None);
    while !rest.is_empty() {
        let (group, rows) = split_group(&mut rest)?;
        slots += usize::from(group.slots) * rows.len();
        if slots > PACKED_ENVELOPES_MAX {
            return None;
        }
        shared = Some(if shared.is_none_or(|each| each == group.slots) { group.slots } else { 1 });
    }
    let slots_each = shared.unwrap_or(1);
    let mut marks = Vec::with_capacity(slots / usize::from(slots_each));
    while let Some((Group { partition, slots, base, .. }, rows)) = split_group(&mut body) {
        let of_row = |row: &[u8; 4]| mark(partition, base.wrapping_add_signed(i32::from_le_bytes(*row).into()));
        if slots == slots_each {
            marks.extend(rows.iter().map(of_row));
        } else {
            marks.extend(rows.iter().flat_map(|row| repeat_n(of_row(row), slots.into())));
        }
    }
    Some((marks, slots_each))
}

/// Writes the shortest frame of marks that a link's version has.
#[derive(Debug)]
pub struct MarksWriter {
    frame: Vec<u8>,
    is_by_record: bool,
    /// The last group, and where it begins. Its head gets the number of its records when it ends.
    group: Option<(Group, usize)>,
}

impl MarksWriter {
    /// With room for the marks of so many slots.
    #[must_use]
    pub fn new(version: u16, name: &str, slots: usize) -> Self {
        let (mut frame, is_by_record) = (Marks::begin(name, slots), version >= RECORD_MARKS_SINCE);
        if is_by_record {
            frame[..2].copy_from_slice(&KIND_RECORD_MARKS.to_le_bytes());
        }
        Self { frame, is_by_record, group: None }
    }

    /// Appends a record that has so many slots of the next `Deliver` frame, at least one.
    #[inline]
    pub fn push(&mut self, partition: u32, position: u64, slots: u16) {
        if !self.is_by_record {
            return (0..slots).for_each(|_| self.frame.extend_from_slice(&mark(partition, position)));
        }
        // The distance is signed, because the runs of the next shard begin at lower positions again.
        if let Some((group, _)) = &mut self.group
            && (group.partition, group.slots) == (partition, slots)
            && group.records < u16::MAX
            && let Ok(distance) = i32::try_from(position.wrapping_sub(group.base) as i64)
        {
            group.records += 1;
            return self.frame.extend_from_slice(&distance.to_le_bytes());
        }
        self.end_group();
        self.group = Some((Group { partition, slots, records: 1, base: position }, self.frame.len()));
        self.frame.extend_from_slice(&[0; GROUP_HEAD_BYTES + 4]);
    }

    fn end_group(&mut self) {
        if let Some((Group { partition, slots, records, base }, at)) = self.group.take() {
            let counts = u64::from(partition) | u64::from(slots) << 32 | u64::from(records) << 48;
            self.frame[at..][..GROUP_HEAD_BYTES].copy_from_slice(cast_slice(&[counts, base]));
        }
    }

    /// The frame.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        self.end_group();
        self.frame
    }
}
