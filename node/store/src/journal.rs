//! Journal streams: numbered segments from one writer, ended by a seal.
//!
//! Writer and reader both create the next segment conditionally, so only one of them gets it. Once a reader has put a seal there, the writer
//! can add nothing, however long it was paused (C5).

use bytes::Bytes;
use ringfleet_abi::{SetId, ShardId, ShardIndex};
use ringfleet_proto::control::durability::{CheckpointManifest, StreamRef};
use ringfleet_proto::dictionary::is_list;
use ringfleet_proto::durable::JournalRecord;
use ringfleet_runs::Forms;
use serde::{Deserialize, Serialize};

use crate::frame::{self, Header};
use crate::index::Producer;
use crate::{Store, StoreError, keys, segment};

/// Segments that a writer may add while it is being sealed. Beyond them, sealing fails and is retried.
const SEAL_ATTEMPTS_MAX: u32 = 1_000;

#[derive(Serialize, Deserialize)]
struct Segment {
    stream: u64,
    number: u64,
    /// Absent in a seal.
    records: Option<Vec<Record>>,
    /// For each record with key texts, its position and their bytes. The lists follow the messages of all records. Since format 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    key_texts: Vec<(u32, u64)>,
    /// The changes of producers, each with the position of its record. Since format 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    producers: Vec<(u32, Producer)>,
}

impl Header for Segment {
    const KIND: [u8; 4] = *b"RFJS";
    const NEWEST: u32 = segment::LONG;
}

/// Set, shard, epoch, session, generation, last sequence number, envelopes. A tuple, because field names would outweigh short records.
type Record = (u16, u16, u64, u32, u32, u64, u32);

fn encode(stream: &StreamRef, number: u64, records: &[JournalRecord], forms: Option<Forms>) -> Bytes {
    assert!(records.iter().all(|it| is_list(&it.key_texts)), "C5: no recovery could read these key texts");
    let bodies: Vec<_> = records.iter().map(|record| segment::executed(&record.envelopes)).collect();
    let heads = records.iter().zip(&bodies).map(|(record, messages)| {
        let JournalRecord { shard, epoch, session, generation, last_seq, .. } = *record;
        (shard.set.0, shard.index.0, epoch, session, generation, last_seq, messages.len() as u32)
    });
    let lists = (0..).zip(records).map(|(at, record)| (at, record.key_texts.len() as u64));
    let key_texts: Vec<(u32, u64)> = lists.filter(|&(_, bytes)| bytes > 0).collect();
    let changes = (0..).zip(records).flat_map(|(at, record)| record.producers.iter().map(move |it| (at, it.into())));
    let producers: Vec<(u32, Producer)> = changes.collect();
    // Every node that may read a set with text keys or producers reads format 2, and no other must skip them unawares.
    let forms = forms.or((!key_texts.is_empty() || !producers.is_empty()).then_some(Forms::Short));
    let version = forms.map_or(frame::VERSION, |forms| segment::packed_version(bodies.iter().map(|it| &**it), forms));
    let header = Segment { stream: stream.id, number, records: Some(heads.collect()), key_texts, producers };
    let bytes = bodies.iter().zip(records).map(|(it, record)| segment::bytes(it, version) + record.key_texts.len());
    frame::encode_with(&header, version, bytes.sum(), |body| {
        bodies.iter().for_each(|it| segment::write(it, version, body));
        records.iter().for_each(|record| body.extend_from_slice(&record.key_texts));
    })
}

/// The records of a segment; `None` for a seal.
fn decode(stream: &StreamRef, number: u64, object: &[u8]) -> Result<Option<Vec<JournalRecord>>, StoreError> {
    let key = keys::segment(stream, number);
    let (segment, mut rest) = frame::decode::<Segment>(&key, object)?;
    if (segment.stream, segment.number) != (stream.id, number) {
        return Err(StoreError::corrupt(&key, "it holds another segment"));
    }
    let mut record = |(set, index, epoch, session, generation, last_seq, count): Record| {
        let shard = ShardId { set: SetId(set), index: ShardIndex(index) };
        let envelopes = if frame::version(object) < segment::PACKED {
            frame::take_envelopes(&key, &mut rest, count)?.into()
        } else {
            let malformed = || StoreError::corrupt(&key, "its packed messages are not those that its header lists");
            segment::read(&mut rest, count as usize, frame::version(object)).ok_or_else(malformed)?
        };
        let (key_texts, producers) = Default::default();
        Ok(JournalRecord { shard, epoch, session, generation, last_seq, envelopes, key_texts, producers })
    };
    let Some(heads) = segment.records else { return Ok(None) };
    let mut records: Vec<JournalRecord> = heads.into_iter().map(&mut record).collect::<Result<_, StoreError>>()?;
    for (at, bytes) in segment.key_texts {
        let list = rest.split_off(..bytes as usize).filter(|list| is_list(list));
        let found = records.get_mut(at as usize).zip(list);
        let (record, list) = found.ok_or_else(|| StoreError::corrupt(&key, "its key texts are malformed"))?;
        record.key_texts = list.to_vec();
    }
    if !rest.is_empty() {
        return Err(StoreError::corrupt(&key, "it has more messages than its header lists"));
    }
    for (at, change) in segment.producers {
        let record = records.get_mut(at as usize);
        let record = record.ok_or_else(|| StoreError::corrupt(&key, "a producer in it has no record"))?;
        record.producers.push(change.read(&key)?);
    }
    Ok(Some(records))
}

/// The only writer of a stream.
#[derive(Debug)]
pub struct JournalWriter {
    store: Store,
    stream: StreamRef,
    next: u64,
    /// `None` while segments are not packed.
    forms: Option<Forms>,
    /// The size of the last segment.
    bytes: u64,
    /// A segment whose write failed or was cancelled, and may be in the store anyway.
    unconfirmed: Option<Bytes>,
}

impl JournalWriter {
    /// Appends one segment and returns its number. On success the records are durable, and every recovery will read them.
    ///
    /// # Errors
    /// After [`StoreError::Unavailable`], call again with the same records. [`StoreError::Sealed`] is final.
    pub async fn append(&mut self, records: &[JournalRecord]) -> Result<u64, StoreError> {
        let mut segment = encode(&self.stream, self.next, records, self.forms);
        if let Some(earlier) = self.unconfirmed.clone().filter(|earlier| *earlier != segment) {
            self.write(earlier).await?;
            segment = encode(&self.stream, self.next, records, self.forms);
        }
        self.write(segment).await
    }

    /// Writes packed segments with these forms from now on. Call it between two successful appends, once every node that may read
    /// them can.
    pub fn pack(&mut self, forms: Forms) {
        self.forms = Some(forms);
    }

    /// The size of the last segment that was appended.
    #[must_use]
    pub fn last_bytes(&self) -> u64 {
        self.bytes
    }

    /// The number that the next segment gets.
    #[must_use]
    pub fn next_segment(&self) -> u64 {
        self.next
    }

    async fn write(&mut self, segment: Bytes) -> Result<u64, StoreError> {
        let key = keys::segment(&self.stream, self.next);
        (self.unconfirmed, self.bytes) = (Some(segment.clone()), segment.len() as u64);
        if !self.store.create_uncached(&key, segment.clone()).await? {
            if self.store.get(&key, None).await.map_err(contended)? != segment {
                return Err(StoreError::Sealed { stream: self.stream.id });
            }
            // An earlier attempt created it, but may have failed to sync it.
            self.store.put(&key, segment).await?;
        }
        self.unconfirmed = None;
        self.next += 1;
        Ok(self.next - 1)
    }
}

/// S3 can refuse both of two concurrent conditional writes. The object is then absent, not lost.
fn contended(error: StoreError) -> StoreError {
    match error {
        StoreError::Missing { key } => {
            StoreError::Unavailable { action: "write", key, reason: "a concurrent write interfered".to_owned() }
        }
        other => other,
    }
}

impl Store {
    /// The writer of a new stream. It repeats no request: its caller holds clients back, and must say why at once.
    #[must_use]
    pub fn journal(&self, stream: &StreamRef) -> JournalWriter {
        let (store, stream) = (self.without_retries(), stream.clone());
        JournalWriter { store, stream, next: 0, forms: None, bytes: 0, unconfirmed: None }
    }

    /// Fences the stream's writer and returns the end of its segments. Every caller gets the same answer.
    ///
    /// # Errors
    /// [`StoreError::Missing`] if there is a gap after `stream.from`.
    pub async fn seal(&self, stream: &StreamRef) -> Result<u64, StoreError> {
        let (mut end, is_sealed) = self.tail(stream).await?;
        if is_sealed {
            return Ok(end);
        }
        for _ in 0..SEAL_ATTEMPTS_MAX {
            let (key_texts, producers) = Default::default();
            let seal =
                frame::encode(&Segment { stream: stream.id, number: end, records: None, key_texts, producers }, &[]);
            if self.create(&keys::segment(stream, end), seal).await?
                || self.segment(stream, end).await.map_err(contended)?.is_none()
            {
                return Ok(end);
            }
            end += 1;
        }
        let reason = "its writer is still appending".to_owned();
        Err(StoreError::Unavailable { action: "seal", key: keys::stream(stream), reason })
    }

    /// The present end of a stream's segments. Its writer is not disturbed.
    ///
    /// # Errors
    /// As [`Store::seal`].
    pub async fn journal_end(&self, stream: &StreamRef) -> Result<u64, StoreError> {
        Ok(self.tail(stream).await?.0)
    }

    /// The records of a segment before the stream's end.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn read_segment(&self, stream: &StreamRef, number: u64) -> Result<Vec<JournalRecord>, StoreError> {
        let early = || StoreError::corrupt(&keys::segment(stream, number), "it is a seal before the end of its stream");
        self.segment(stream, number).await?.ok_or_else(early)
    }

    /// Whether a checkpoint's journal shows that release 2b89472 wrote it: a stream has plain segments both before and after the cut,
    /// and none ends with a packed one. A later release asks after each checkpoint whether it may pack, and may once its nodes are upgraded.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn has_first_journal_format(&self, manifest: &CheckpointManifest) -> Result<bool, StoreError> {
        let mut spans_cut = false;
        for stream in self.streams_after(manifest).await? {
            let end = self.journal_end(&stream).await?;
            if end > stream.from {
                let key = keys::segment(&stream, end - 1);
                let object = self.get(&key, None).await?;
                if frame::decode::<Segment>(&key, &object).map(|_| frame::version(&object))? != frame::VERSION {
                    return Ok(false);
                }
                spans_cut |= stream.from > 0;
            }
        }
        Ok(spans_cut)
    }

    async fn segment(&self, stream: &StreamRef, number: u64) -> Result<Option<Vec<JournalRecord>>, StoreError> {
        decode(stream, number, &self.get(&keys::segment(stream, number), None).await?)
    }

    /// The end of the segments, and whether a seal is there.
    async fn tail(&self, stream: &StreamRef) -> Result<(u64, bool), StoreError> {
        let mut end = stream.from;
        let mut listing = self.listing(&keys::stream(stream), &keys::before_segment(stream, stream.from));
        while let Some(page) = listing.next().await? {
            for key in &page {
                let Some((_, number)) = keys::parse_segment(key) else { continue };
                // A listing can miss a segment that is added meanwhile, so only a failed read proves a gap.
                while end < number {
                    self.segment(stream, end).await?;
                    end += 1;
                }
                end = end.max(number.saturating_add(1));
            }
        }
        let is_sealed = end > stream.from && self.segment(stream, end - 1).await?.is_none();
        Ok((end - u64::from(is_sealed), is_sealed))
    }
}
