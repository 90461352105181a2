//! Follows a topic's log, which the coordinators have, and reads its pages and segments through a node.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::join_all;
use ringfleet_env::Instant;
use ringfleet_proto::control::topics::{Entry, Home, SubscriberInfo, TopicInfo, TopicLog, TopicVerb};
use ringfleet_proto::control::{MemberView, RefusalCode};

use super::fetch::{Miss, Node};
use super::{Record, TopicError};
use crate::client::Client;
use crate::error::CallError;

/// The most messages that one read returns.
const BATCH_MAX: usize = 8 << 10;
/// Segments that are fetched at once, as long as they have at most [`FETCHED_MAX`] messages.
const SEGMENTS_MAX: usize = 8;
/// With the size of a segment, this bounds the reader's memory.
const FETCHED_MAX: u64 = 32 << 10;
/// The longest that one request waits for new messages. A leader that dies silently is noticed after that.
const POLL_MAX: Duration = Duration::from_secs(2);
/// A reader that is behind asks the coordinators this often, to learn of retention and fencing.
const REFRESH_AFTER: Duration = Duration::from_secs(1);
/// Before another node is tried.
const PAUSE: Duration = Duration::from_millis(20);
/// How long the first node may take for a call. It doubles with each that fails, so that a slow store is read in the end.
const CALL_LIMIT_FIRST: Duration = Duration::from_secs(2);

/// Reads a durable topic in the order of its offsets.
#[derive(Debug)]
pub struct TopicReader {
    client: Client,
    timeout: Duration,
    info: TopicInfo,
    log: TopicLog,
    /// When the coordinators told those two; absent if they must be asked again.
    heard: Option<Instant>,
    subscriber: Option<SubscriberInfo>,
    commits: u64,
    offset: u64,
    /// Messages from `offset` on.
    fetched: VecDeque<Record>,
    /// The last page that was read from the store.
    page: Vec<Entry>,
    node: Option<Node>,
    untried: Vec<MemberView>,
    call_limit: Duration,
}

impl TopicReader {
    pub(super) fn new(
        client: Client,
        offset: u64,
        (info, log): (TopicInfo, TopicLog),
        subscriber: Option<SubscriberInfo>,
        timeout: Duration,
    ) -> Self {
        Self {
            heard: Some(client.env().now()),
            client,
            timeout,
            info,
            log,
            subscriber,
            commits: 0,
            offset,
            fetched: VecDeque::new(),
            page: Vec::new(),
            node: None,
            untried: Vec::new(),
            call_limit: CALL_LIMIT_FIRST,
        }
    }

    /// The offset of the next message that [`TopicReader::read`] returns.
    #[must_use]
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// Goes on at another offset, such as one that was stored with the reader's output. The next read checks it.
    pub fn seek(&mut self, offset: u64) {
        if offset != self.offset {
            (self.offset, self.fetched, self.heard) = (offset, VecDeque::new(), None);
        }
    }

    /// The topic as the reader last heard of it.
    #[must_use]
    pub const fn info(&self) -> &TopicInfo {
        &self.info
    }

    /// The epoch of a named subscriber; see [`SubscriberInfo::epoch`].
    #[must_use]
    pub fn epoch(&self) -> Option<u64> {
        self.subscriber.as_ref().map(|subscriber| subscriber.epoch)
    }

    /// The next messages, at most 8,192. If there are none yet, it waits for up to `wait`, and may then return none. Cancelling the future
    /// loses nothing.
    ///
    /// # Errors
    /// [`TopicError`]. The reader stays where it was.
    pub async fn read(&mut self, wait: Duration) -> Result<Vec<Record>, TopicError> {
        if self.fetched.is_empty() && self.await_messages(wait).await? {
            self.fetch().await?;
        }
        let records: Vec<_> = self.fetched.drain(..self.fetched.len().min(BATCH_MAX)).collect();
        let are_next = (self.offset..).zip(&records).all(|(offset, record)| record.offset == offset);
        assert!(are_next, "C5: a reader gets each offset from {} on once, and in order", self.offset);
        self.offset += records.len() as u64;
        Ok(records)
    }

    /// Stores the offset at which this subscriber resumes: that of the next message, not of the last one read. It may go back.
    /// Each commit is a write of the coordinators, so commit a batch, not a message.
    ///
    /// # Errors
    /// [`TopicError::Fenced`], [`TopicError::Call`], or [`TopicError::Invalid`] for a reader without a name.
    pub async fn commit(&mut self, offset: u64) -> Result<(), TopicError> {
        let Some(SubscriberInfo { name: subscriber, epoch, .. }) = self.subscriber.clone() else {
            return Err(TopicError::Invalid("only a named subscriber can commit an offset".to_owned()));
        };
        self.commits += 1;
        let (name, sequence) = (self.info.spec.name.clone(), self.commits);
        let commit = TopicVerb::Commit { name, subscriber: subscriber.clone(), epoch, sequence, offset };
        match self.client.change_topic(commit, self.timeout).await {
            Err(TopicError::Call(CallError::Refused(refusal))) if refusal.code == RefusalCode::Fenced => {
                Err(TopicError::Fenced { subscriber })
            }
            committed => committed.map(drop),
        }
    }

    async fn refresh(&mut self, wait: Duration) -> Result<(), TopicError> {
        self.heard = None;
        let name = &self.info.spec.name;
        let (info, log) = self.client.topic_log(name, self.offset, wait, self.timeout).await?;
        if info.id != self.info.id || info.resume_at(self.info.timeline, self.offset) != Some(self.offset) {
            return Err(TopicError::Unknown { name: name.clone() });
        }
        let is_held =
            |own: &&SubscriberInfo| info.subscribers.iter().any(|it| (&it.name, it.epoch) == (&own.name, own.epoch));
        if let Some(own) = self.subscriber.as_ref().filter(|own| !is_held(own)) {
            return Err(TopicError::Fenced { subscriber: own.name.clone() });
        }
        // A restore may have given later offsets to other messages.
        if info.timeline != self.info.timeline {
            self.page.clear();
        }
        (self.info, self.log, self.heard) = (info, log, Some(self.client.env().now()));
        Ok(())
    }

    /// Whether the log has a message at the reader's offset.
    fn has_messages(&self) -> Result<bool, TopicError> {
        let (offset, start, end) = (self.offset, self.log.start(), self.log.end);
        match offset {
            _ if offset < start => Err(TopicError::Expired { offset, start }),
            _ if offset > end => Err(TopicError::Ahead { offset, end }),
            _ => Ok(offset < end),
        }
    }

    async fn await_messages(&mut self, wait: Duration) -> Result<bool, TopicError> {
        let (env, began) = (self.client.env().clone(), self.client.env().now());
        if self.heard.is_some_and(|heard| began < heard + REFRESH_AFTER) && matches!(self.has_messages(), Ok(true)) {
            return Ok(true);
        }
        loop {
            let left = || wait.saturating_sub(env.now() - began);
            self.refresh(left().min(POLL_MAX)).await?;
            let has_messages = self.has_messages()?;
            if has_messages || left() < Duration::from_millis(1) {
                return Ok(has_messages);
            }
        }
    }

    /// Fetches at least one message, through whichever node can read it.
    async fn fetch(&mut self) -> Result<(), TopicError> {
        let env = self.client.env().clone();
        let began = env.now();
        loop {
            let home = self.log.home.clone().unwrap_or_default();
            let Err(miss) = self.connect().await?.and(self.fetch_segments(&home).await) else {
                return Ok(());
            };
            if matches!(miss, Miss::Failed(_)) {
                (self.node, self.call_limit) = (None, self.call_limit.saturating_mul(2).min(self.timeout));
                env.sleep(PAUSE).await;
            }
            // The object may have expired or moved meanwhile.
            self.refresh(Duration::ZERO).await?;
            if !self.has_messages()? {
                return Ok(());
            }
            match miss {
                Miss::Damaged(reason, next) if self.log.home.as_ref() == Some(&home) => {
                    return Err(TopicError::Damaged { offset: self.offset, next, reason });
                }
                Miss::Failed(reason) if env.now() - began >= self.timeout => {
                    return Err(TopicError::Unavailable(format!("no node can read the topic; {reason}")));
                }
                _ => {}
            }
        }
    }

    async fn connect(&mut self) -> Result<Result<(), Miss>, TopicError> {
        if self.node.is_some() {
            return Ok(Ok(()));
        }
        if self.untried.is_empty() {
            self.untried = self.client.directory(self.timeout).await?.members;
        }
        if self.untried.is_empty() {
            return Ok(Err(Miss::Failed("the cluster has no live node".to_owned())));
        }
        let member = self.untried.swap_remove(self.client.env().random_below(self.untried.len() as u64) as usize);
        Ok(Node::connect(&self.client, member).await.map(|node| self.node = Some(node)))
    }

    async fn fetch_segments(&mut self, home: &Home) -> Result<(), Miss> {
        let (offset, limit) = (self.offset, self.call_limit.min(self.timeout));
        let Some(node) = &self.node else { return Err(Miss::Failed("no node is connected".to_owned())) };
        let has_offset = |entries: &[Entry]| {
            entries
                .first()
                .zip(entries.last())
                .is_some_and(|(first, last)| (first.offset..last.end()).contains(&offset))
        };
        if !has_offset(&self.log.tail) && !has_offset(&self.page) {
            let next = self.page.last().filter(|last| last.end() == offset).map(|last| last.page() + 1);
            self.page = find_page(node, (&self.log, home), offset, next, limit).await?;
        }
        let entries = if has_offset(&self.page) { &self.page } else { &self.log.tail };
        let wanted = wanted(entries, offset);
        if wanted.is_empty() {
            return Err(Miss::Damaged("the topic's log has no entry for it".to_owned(), None));
        }
        let reads: Vec<_> = wanted.into_iter().map(|entry| node.segment(home, entry, limit)).collect();
        for read in join_all(reads).await {
            match read {
                // Only the first segment may begin before the offset.
                Ok(records) if self.fetched.is_empty() => {
                    self.fetched = records.into();
                    self.fetched.drain(..self.fetched.partition_point(|record| record.offset < offset));
                }
                Ok(records) => self.fetched.extend(records),
                Err(miss) if self.fetched.is_empty() => return Err(miss),
                // The next fetch begins there.
                Err(_) => break,
            }
        }
        Ok(())
    }
}

/// The entries to fetch at once: the one that has `offset`, and some that follow it without a hole.
fn wanted(entries: &[Entry], offset: u64) -> Vec<Entry> {
    let mut entries = entries.iter().skip_while(|entry| entry.end() <= offset);
    let mut wanted = Vec::from_iter(entries.next().filter(|first| first.offset <= offset).copied());
    for entry in entries.take(SEGMENTS_MAX - 1) {
        if wanted.last().is_none_or(|last| last.end() != entry.offset) || entry.end() - offset > FETCHED_MAX {
            break;
        }
        wanted.push(*entry);
    }
    wanted
}

/// A binary search for the stored page that has an offset. It tries the `likely` one first, or else the oldest.
async fn find_page(
    node: &Node,
    (log, home): (&TopicLog, &Home),
    offset: u64,
    likely: Option<u64>,
    limit: Duration,
) -> Result<Vec<Entry>, Miss> {
    let mut pages = log.first.map_or(0, |first| first.page())..log.tail_page();
    let mut page = likely.filter(|page| pages.contains(page)).unwrap_or(pages.start);
    while !pages.is_empty() {
        let entries = node.page(home, page, limit).await?;
        match (entries[0].offset, entries[entries.len() - 1].end()) {
            (first, _) if offset < first => pages.end = page,
            (_, end) if offset >= end => pages.start = page + 1,
            _ => return Ok(entries),
        }
        page = pages.start.midpoint(pages.end);
    }
    Err(Miss::Damaged("no page of the topic has it".to_owned(), None))
}

#[cfg(test)]
mod tests {
    use ringfleet_proto::control::topics::Segment;

    use super::*;

    #[test]
    fn no_entry_behind_a_hole_or_an_overlap_is_fetched() {
        let entry =
            |offset| Entry { offset, segment: Segment { messages: 10, ..Segment::default() }, ..Entry::default() };
        let entries = [0, 10, 20, 35, 45, 50].map(entry);
        let fetched = |offset| Vec::from_iter(wanted(&entries, offset).iter().map(|entry| entry.offset));
        assert_eq!([0, 19, 30, 35, 60].map(fetched), [vec![0, 10, 20], vec![10, 20], vec![], vec![35, 45], vec![]]);
    }
}
