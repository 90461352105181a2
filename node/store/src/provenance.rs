//! The records of the invocations of sets that keep provenance, below `provenance/CLUSTER/`.
//!
//! ```text
//!   sets/SET/HOUR/MINUTE/LAST-FIRST-NODE-NUMBER-KIND   a segment: one node's records, with the code and the names that they refer to
//!   hours/HOUR-KEEP-SET                                says that this hour has segments, and how long they are kept
//! ```
//!
//! `SET` has the set's lineage, so a later set of the same name has another folder. `FIRST` and `LAST` are timestamps, at most [`SPREAD_MS`] apart, and the folders are those of `LAST`. So the invocation that sent a message
//! is found by listing one or two minutes. `KIND` is `p` if a record has a publish. Nothing here depends on the coordinators' state.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::try_join_all;
use ringfleet_abi::Hlc;
use ringfleet_abi::span::{SEND_PUBLISH, SpanRecord};
use ringfleet_proto::control::spans::{Search, SpanBatch, decode_reply, encode_reply};
use serde::{Deserialize, Serialize};

use crate::frame::{self, Header};
use crate::{Store, StoreError};

pub(crate) const PROVENANCE: &str = "provenance";
/// The most time between two timestamps of a segment.
pub const SPREAD_MS: u64 = 2_000;
/// A larger segment is not read.
const PLAIN_BYTES_MAX: usize = 16 << 20;
const ZSTD_LEVEL: i32 = 1;
/// Segments that a search reads at once, and in all.
const READS_AT_ONCE: usize = 8;
const READS_MAX: usize = 4096;
/// Objects in one request to delete.
const DELETES_MAX: usize = 1000;
const MINUTE_MS: u64 = 60_000;
pub(crate) const HOUR_MS: u64 = 60 * MINUTE_MS;

#[derive(Serialize, Deserialize)]
struct SegmentHeader {
    /// Of the body, which is one Zstandard frame.
    plain_bytes: u32,
}

impl Header for SegmentHeader {
    const KIND: [u8; 4] = *b"RFPV";
}

/// Where one set's provenance lies.
#[derive(Clone, Copy, Debug)]
pub struct ProvenanceHome<'a> {
    /// The cluster's name.
    pub cluster: &'a str,
    /// The set's full name, [qualified](ringfleet_proto::control::identity::Lineage::qualify) with its lineage.
    pub set: &'a str,
}

/// A name as one part of a key. No name has this character.
fn flat(set: &str) -> String {
    set.replace('/', "=")
}

fn hours_folder(cluster: &str) -> String {
    format!("{PROVENANCE}/{cluster}/hours")
}

impl ProvenanceHome<'_> {
    pub(crate) fn hour(self, hour: u64) -> String {
        format!("{PROVENANCE}/{}/sets/{}/{hour:08}", self.cluster, flat(self.set))
    }

    fn minute(self, minute: u64) -> String {
        format!("{}/{:02}", self.hour(minute / 60), minute % 60)
    }
}

/// A segment that is ready to be written.
#[derive(Clone, Debug)]
pub struct ProvenanceSegment {
    key: String,
    /// The key of its hour's entry. One who has written that once need not do so again.
    pub hour: String,
    object: Bytes,
}

impl ProvenanceSegment {
    /// Encodes records of one set. `writer` is the node's incarnation, and a number that it uses once.
    ///
    /// # Panics
    /// If there is no record, or they are more than [`SPREAD_MS`] apart.
    #[must_use]
    pub fn new(home: ProvenanceHome<'_>, writer: (u64, u64), batch: &SpanBatch) -> Self {
        let (mut first, mut last, mut kind) = (u64::MAX, 0, 'h');
        for record in SpanRecord::all(&batch.records) {
            (first, last) = (first.min(record.head.hlc), last.max(record.head.last()));
            kind = if record.sends().any(|(_, send, _)| send.how() == SEND_PUBLISH) { 'p' } else { kind };
        }
        let spread_ms = Hlc(last).wall_ms().checked_sub(Hlc(first).wall_ms());
        assert!(spread_ms.is_some_and(|ms| ms <= SPREAD_MS), "C6: a search would miss records {spread_ms:?} ms apart");
        let (plain, ms) = (encode_reply(Ok(batch)), Hlc(last).wall_ms());
        let body = zstd::bulk::compress(&plain, ZSTD_LEVEL).expect("plain data compresses into memory");
        let header = SegmentHeader { plain_bytes: plain.len() as u32 };
        Self {
            key: format!("{}/{last:020}-{first:020}-{}-{}-{kind}", home.minute(ms / MINUTE_MS), writer.0, writer.1),
            hour: format!("{}/{:08}-{}-{}", hours_folder(home.cluster), ms / HOUR_MS, batch.keep_ms, flat(home.set)),
            object: frame::encode_with(&header, frame::VERSION, body.len(), |bytes| bytes.extend(&body)),
        }
    }

    /// Its size in the store, before encryption.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.object.len()
    }
}

fn decode(key: &str, object: &[u8]) -> Result<SpanBatch, StoreError> {
    let (SegmentHeader { plain_bytes }, body) = frame::decode(key, object)?;
    let plain = zstd::bulk::decompress(body, PLAIN_BYTES_MAX.min(plain_bytes as usize)).ok();
    let batch = plain.and_then(|plain| decode_reply(&plain)?.ok());
    batch.ok_or_else(|| StoreError::corrupt(key, "its records are malformed"))
}

/// The last timestamp of a segment that may have what is searched.
fn candidate(key: &str, search: &Search) -> Option<u64> {
    let mut parts = key.rsplit('/').next()?.split('-');
    let (last, first): (u64, u64) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    (first < search.last && last >= search.first && (!search.is_publish || key.ends_with('p'))).then_some(last)
}

/// What a search has found so far: the message's timestamp, and its record as a batch.
type Found = Option<(u64, SpanBatch)>;

impl Store {
    /// Stores a segment, after the entry of its hour unless that `is_listed`.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn write_provenance(&self, segment: &ProvenanceSegment, is_listed: bool) -> Result<(), StoreError> {
        if !is_listed {
            self.put(&segment.hour, frame::encode(&SegmentHeader { plain_bytes: 0 }, &[])).await?;
        }
        self.put(&segment.key, segment.object.clone()).await
    }

    pub(crate) async fn keys_below(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let (mut listing, mut keys) = (self.listing(folder, ""), Vec::new());
        while let Some(page) = listing.next().await? {
            keys.extend(page);
        }
        Ok(keys)
    }

    /// By set and hour: the entries, each with its retention.
    pub(crate) async fn hours(&self, cluster: &str) -> Result<BTreeMap<(String, u64), Vec<(u64, String)>>, StoreError> {
        let mut hours = BTreeMap::<_, Vec<_>>::new();
        for key in self.keys_below(&hours_folder(cluster)).await? {
            let mut parts = key.rsplit('/').next().unwrap_or_default().splitn(3, '-');
            let mut number = || parts.next()?.parse::<u64>().ok();
            if let (Some(hour), Some(keep_ms), Some(set)) = (number(), number(), parts.next()) {
                hours.entry((set.replace('=', "/"), hour)).or_default().push((keep_ms, key.clone()));
            }
        }
        Ok(hours)
    }

    /// The sets that have provenance here, as [`ProvenanceHome::set`] names them.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn provenance_sets(&self, cluster: &str) -> Result<BTreeSet<String>, StoreError> {
        Ok(self.hours(cluster).await?.into_keys().map(|(set, _)| set).collect())
    }

    /// The timestamp of the latest message that matches, and the invocation that sent it as a batch of one record. That may be older
    /// than its retention.
    ///
    /// # Errors
    /// [`StoreError`], also if more than 4,096 segments would have to be read.
    pub async fn find_provenance(&self, cluster: &str, search: &Search) -> Result<Found, StoreError> {
        let home = ProvenanceHome { cluster, set: &search.set };
        let (from_ms, to_ms) = (Hlc(search.first).wall_ms(), Hlc(search.last).wall_ms() + SPREAD_MS);
        let folders: Vec<(u64, String)> = if to_ms.saturating_sub(from_ms) < MINUTE_MS {
            (from_ms / MINUTE_MS..=to_ms / MINUTE_MS).map(|it| ((it + 1) * MINUTE_MS, home.minute(it))).collect()
        } else {
            let hours = self.hours(cluster).await?.into_keys().filter(|(set, _)| set == home.set);
            let hours = hours.map(|(_, hour)| hour).filter(|hour| (from_ms / HOUR_MS..=to_ms / HOUR_MS).contains(hour));
            hours.map(|hour| ((hour + 1) * HOUR_MS, home.hour(hour))).collect()
        };
        let (mut found, mut reads) = (None, 0);
        let is_settled = |found: &Found, last| found.as_ref().is_some_and(|(stamp, _)| *stamp >= search.last.min(last));
        for (end_ms, folder) in folders.iter().rev() {
            if is_settled(&found, Hlc::from_wall_ms(*end_ms).0) {
                break;
            }
            let keys = self.keys_below(folder).await?.into_iter().rev();
            let keys: Vec<_> = keys.filter_map(|key| Some((candidate(&key, search)?, key))).collect();
            for chunk in keys.chunks(READS_AT_ONCE) {
                if is_settled(&found, chunk[0].0) {
                    break;
                }
                reads += chunk.len();
                if reads > READS_MAX {
                    let reason = format!("it is not in the latest {READS_MAX} segments; give the message's time");
                    return Err(StoreError::Unusable(reason));
                }
                let each: Vec<_> = chunk.iter().map(|(_, key)| self.search_segment(key, search)).collect();
                found = try_join_all(each).await?.into_iter().flatten().chain(found).max_by_key(|(stamp, _)| *stamp);
            }
        }
        Ok(found)
    }

    async fn search_segment(&self, key: &str, search: &Search) -> Result<Found, StoreError> {
        let object = match self.get(key, None).await {
            // It has just expired.
            Err(StoreError::Missing { .. }) => return Ok(None),
            object => object?,
        };
        let (key, search) = (key.to_owned(), search.clone());
        let look = move || {
            let batch = decode(&key, &object)?;
            let records = SpanRecord::all(&batch.records).filter_map(|it| Some((search.found_in(&it)?, it.bytes)));
            let found = records.max_by_key(|(stamp, _)| *stamp).map(|(stamp, record)| (stamp, record.to_vec()));
            Ok(found.map(|(stamp, records)| (stamp, SpanBatch { records, ..batch })))
        };
        self.env.run_blocking(look).await
    }

    /// Deletes the hours that have wholly expired, and returns how many segments that were. `keep_ms` has the retention of the sets that
    /// keep provenance now. Any other set has the longest that its hour was written with.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`].
    pub async fn expire_provenance(
        &self,
        cluster: &str,
        keep_ms: &BTreeMap<String, u64>,
        now_ms: u64,
    ) -> Result<usize, StoreError> {
        let mut deleted = 0;
        for ((set, hour), entries) in self.hours(cluster).await? {
            let (written, entries): (BTreeSet<u64>, Vec<String>) = entries.into_iter().unzip();
            let keep_ms = keep_ms.get(&set).or(written.last()).copied().unwrap_or(0);
            // A writer that has listed the hour may still be adding to it, so it stays for one more.
            if hour.saturating_add(1).saturating_mul(HOUR_MS).saturating_add(keep_ms.max(HOUR_MS)) > now_ms {
                continue;
            }
            let mut listing = self.listing(&ProvenanceHome { cluster, set: &set }.hour(hour), "");
            while let Some(page) = listing.next().await? {
                for keys in page.chunks(DELETES_MAX) {
                    self.delete(keys).await?;
                }
                deleted += page.len();
            }
            self.delete(&entries).await?;
        }
        Ok(deleted)
    }
}
