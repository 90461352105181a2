//! Exports: the states of a set's actors, from a snapshot of each shard (C9).
//!
//! A few shards are fetched ahead. Rows come in the order of their keys, so a scan that breaks off resumes after the last key, wherever
//! the shard is by then.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use ringfleet_abi::limits::WIDE_STATE_BYTES_MAX;
use ringfleet_abi::{ActorKey, Incarnation, SetId, ShardId, ShardIndex};
use ringfleet_env::Instant;
use ringfleet_proto::control::view::{SetView, ShardState};
use ringfleet_proto::control::{Directory, ShardView};
use ringfleet_proto::wire::streams::{ROW_HEADER_BYTES, Request, Response, StateRow};

use crate::error::{StreamError, TellError};
use crate::session::Session;
use crate::streams::{Handle, Links, Stream};

/// Shards that are fetched at a time.
const SHARDS_AHEAD: usize = 4;
/// The pause after a node could not serve a shard.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Actors of one shard, in the order of their keys.
#[derive(Clone, Debug)]
pub struct StateBatch {
    shard: ShardIndex,
    state_bytes: usize,
    rows: Vec<u8>,
}

impl StateBatch {
    /// The shard.
    #[must_use]
    pub fn shard(&self) -> ShardIndex {
        self.shard
    }

    /// The number of actors.
    #[must_use]
    pub fn len(&self) -> usize {
        self.iter().len()
    }

    /// Whether the batch has no actors.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The actors.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = StateRow<'_>> {
        StateRow::all(&self.rows, self.state_bytes)
    }
}

/// A request that a node is serving.
#[derive(Debug)]
struct Attempt {
    id: u64,
    node: Incarnation,
    consumed: u64,
    acknowledged: u64,
    /// What has arrived of a row that exceeds a frame.
    row: Vec<u8>,
}

/// The export of one shard.
#[derive(Debug)]
struct Part {
    index: ShardIndex,
    /// The lowest key that has not arrived; `None` when all have.
    from_key: Option<ActorKey>,
    attempt: Option<Attempt>,
    retry_at: Option<Instant>,
    batches: VecDeque<StateBatch>,
}

#[derive(Debug)]
struct Exporting {
    set: SetView,
    failed_only: bool,
    last_id: u64,
    next_index: u16,
    parts: VecDeque<Part>,
    directory: Arc<Directory>,
    links: Links,
}

impl Exporting {
    fn shard(&self, index: ShardIndex) -> Option<&ShardView> {
        let shards = &self.directory.shards;
        shards
            .binary_search_by_key(&(self.set.set, index.0), |shard| (shard.set, shard.index))
            .ok()
            .map(|at| &shards[at])
    }

    fn owner(&self, index: ShardIndex) -> Option<Incarnation> {
        self.shard(index)
            .filter(|shard| shard.state == ShardState::Resident)
            .map(|shard| Incarnation(shard.incarnation))
    }

    fn fill(&mut self) {
        while self.parts.len() < SHARDS_AHEAD && self.next_index < self.set.shards {
            let (index, batches) = (ShardIndex(self.next_index), VecDeque::new());
            self.parts.push_back(Part { index, from_key: Some(0), attempt: None, retry_at: None, batches });
            self.next_index += 1;
        }
    }

    /// `Some(Ok(None))` at the end. A batch may be empty.
    fn take(&mut self) -> Option<Result<Option<StateBatch>, StreamError>> {
        // Nodes would have it retry for ever.
        if let Err(reason) = crate::rights::check_own(&self.set.name, "reads") {
            return Some(Err(StreamError::Refused { reason }));
        }
        let Some(part) = self.parts.front_mut() else { return Some(Ok(None)) };
        let Some(batch) = part.batches.pop_front() else {
            let exists = self.directory.sets.iter().any(|set| set.set == self.set.set);
            let why = if exists { "is changing its state layout; export it after the rollout" } else { "was deleted" };
            let refused = || Err(StreamError::Refused { reason: format!("set {} {why}", self.set.name) });
            return (!self.has_its_layout()).then(refused);
        };
        part.attempt.iter_mut().for_each(|attempt| attempt.consumed += 1);
        if part.from_key.is_none() && part.batches.is_empty() {
            self.parts.pop_front();
            self.fill();
        }
        Some(Ok(Some(batch)))
    }

    fn has_its_layout(&self) -> bool {
        let mut sets = self.directory.sets.iter();
        sets.any(|set| {
            (set.set, set.layout_hash) == (self.set.set, self.set.layout_hash) && set.source_layouts.is_empty()
        })
    }

    fn waiting_for(&self) -> String {
        let index = self.parts.front().map_or(ShardIndex(0), |part| part.index);
        let owner = self.directory.members.iter().find(|member| Some(member.incarnation()) == self.owner(index));
        let place =
            owner.map_or_else(|| ", which no node runs".to_owned(), |member| format!(" on node {}", member.name));
        format!("shard {} of set {}{place}", index.0, self.set.name)
    }
}

impl Stream for Exporting {
    fn adopt(&mut self, directory: &Arc<Directory>, links: &Links) {
        if directory.index >= self.directory.index {
            self.directory = directory.clone();
        }
        self.links.clone_from(links);
        for part in &mut self.parts {
            part.attempt.take_if(|attempt| !links.contains_key(&attempt.node));
        }
    }

    fn nodes(&self) -> Vec<Incarnation> {
        self.parts.iter().filter(|part| part.from_key.is_some()).filter_map(|part| self.owner(part.index)).collect()
    }

    fn handle(&mut self, now: Instant, node: Incarnation, response: Response<'_>) -> Result<(), StreamError> {
        let is_ours = |attempt: &Attempt| (attempt.id, attempt.node) == (response.id(), node);
        let has_its_layout = self.has_its_layout();
        let part = self.parts.iter_mut().find(|part| part.attempt.as_ref().is_some_and(is_ours));
        let Some(part) = part.filter(|_| has_its_layout) else { return Ok(()) };
        let mut all = part.attempt.as_mut().map(|attempt| std::mem::take(&mut attempt.row)).unwrap_or_default();
        let (state_bytes, last, rows) = match response {
            Response::RowPart { bytes, .. } if all.len() + bytes.len() <= ROW_HEADER_BYTES + WIDE_STATE_BYTES_MAX => {
                all.extend_from_slice(bytes);
                part.attempt = part.attempt.take().map(|attempt| Attempt { row: all, ..attempt });
                return Ok(());
            }
            Response::States { state_bytes, last, rows, .. }
                if all.len().is_multiple_of(ROW_HEADER_BYTES + state_bytes) =>
            {
                all.extend_from_slice(rows);
                (state_bytes, last, all)
            }
            _ => {
                (part.attempt, part.retry_at) = (None, Some(now + RETRY_AFTER));
                return Ok(());
            }
        };
        for row in StateRow::all(&rows, state_bytes) {
            if part.from_key.is_none_or(|from_key| row.key < from_key) {
                let reason = format!("a node has sent the actors of shard {} out of order", part.index.0);
                return Err(StreamError::Refused { reason });
            }
            part.from_key = row.key.checked_add(1);
        }
        if last {
            (part.from_key, part.attempt) = (None, None);
        }
        part.batches.push_back(StateBatch { shard: part.index, state_bytes, rows });
        Ok(())
    }

    fn poll_request(&mut self, now: Instant) -> Option<(Incarnation, Request)> {
        for at in 0..self.parts.len() {
            let owner = self.owner(self.parts[at].index).filter(|owner| self.links.contains_key(owner));
            let part = &mut self.parts[at];
            part.retry_at.take_if(|retry_at| *retry_at <= now);
            if let Some(Attempt { id, node, consumed, acknowledged, .. }) = &mut part.attempt {
                if std::mem::replace(acknowledged, *consumed) < *consumed {
                    return Some((*node, Request::Consumed { id: *id, count: *consumed, idle_view: 0 }));
                }
            } else if let (Some(node), Some(from_key), None, true) =
                (owner, part.from_key, part.retry_at, part.batches.is_empty())
            {
                self.last_id += 1;
                let (id, shard) = (self.last_id, ShardId::new(self.set.set_id(), part.index));
                part.attempt = Some(Attempt { id, node, consumed: 0, acknowledged: 0, row: Vec::new() });
                return Some((node, Request::Scan { id, shard, from_key, failed_only: self.failed_only }));
            }
        }
        None
    }

    fn due(&self) -> Option<Instant> {
        self.parts.iter().filter_map(|part| part.retry_at).min()
    }

    fn ids(&self) -> Vec<u64> {
        self.parts.iter().filter_map(|part| Some(part.attempt.as_ref()?.id)).collect()
    }
}

/// The actors of a set, shard by shard. Dropping it cancels the export.
#[derive(Debug)]
pub struct Export {
    handle: Handle<Exporting>,
    timeout: Duration,
}

impl Session {
    /// Streams the state of every active actor of a set, each at most once, while the set keeps running. It is not one consistent
    /// snapshot of the set. Call [`Session::flush`] first to see the effect of your own tells.
    ///
    /// `timeout` bounds each wait for a node, not the whole export.
    ///
    /// # Errors
    /// [`TellError`] if there is no such set or the session has ended.
    pub fn export(&self, set: SetId, timeout: Duration) -> Result<Export, TellError> {
        self.scan(set, false, timeout)
    }

    /// Like [`Session::export`], but only the actors that have failed.
    ///
    /// # Errors
    /// [`TellError`] if there is no such set or the session has ended.
    pub fn failed_actors(&self, set: SetId, timeout: Duration) -> Result<Export, TellError> {
        self.scan(set, true, timeout)
    }

    fn scan(&self, set: SetId, failed_only: bool, timeout: Duration) -> Result<Export, TellError> {
        self.shared.lock().check_open()?;
        let directory = self.directory();
        let set = directory.sets.iter().find(|view| view.set == set.0).ok_or(TellError::NoSuchSet { set })?.clone();
        let handle = Handle::open(self, |last_id| {
            let (parts, links) = (VecDeque::new(), Links::new());
            let mut exporting = Exporting { set, failed_only, last_id, next_index: 0, parts, directory, links };
            exporting.fill();
            exporting
        });
        Ok(Export { handle, timeout })
    }
}

impl Export {
    /// The next actors, or `None` at the end. Cancelling the future loses nothing.
    ///
    /// # Errors
    /// [`StreamError`]. After a timeout the export can be continued by calling again.
    pub async fn next(&mut self) -> Result<Option<StateBatch>, StreamError> {
        loop {
            let next = poll_fn(|cx| self.handle.poll(cx, Exporting::take));
            let next = self.handle.session.shared.env.timeout(self.timeout, next).await;
            match next
                .map_err(|_| StreamError::Timeout { waiting_for: self.handle.look(Exporting::waiting_for) })???
            {
                Some(batch) if batch.is_empty() => {}
                next => return Ok(next),
            }
        }
    }
}
