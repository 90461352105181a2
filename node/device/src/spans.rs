//! What both kinds of device need to [record invocations](ringfleet_abi::span): the probes that are on, and the way of records into statuses.

use std::collections::{BTreeSet, VecDeque};

use ringfleet_abi::span::{SPAN_KEPT, SPAN_WATCHED, SpanPiece, WATCHES_MAX};
use ringfleet_abi::{ActorId, Control, SetId, Status, WorkerIndex};

/// What [`Control::Probe`] has turned on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probes {
    /// The sets that keep provenance.
    pub kept: BTreeSet<SetId>,
    /// At most [`WATCHES_MAX`].
    pub watched: BTreeSet<ActorId>,
}

impl Probes {
    /// Takes the fields of a [`Control::Probe`].
    pub fn set(&mut self, set: SetId, key: Option<u64>, is_on: bool) {
        match key.map(|key| ActorId::new(set, key)) {
            None if is_on => _ = self.kept.insert(set),
            None => _ = self.kept.remove(&set),
            Some(actor) if is_on && self.watched.len() < WATCHES_MAX => _ = self.watched.insert(actor),
            Some(_) if is_on => {}
            Some(actor) => _ = self.watched.remove(&actor),
        }
    }

    /// The flags that a record of this set may have.
    #[must_use]
    pub fn of_set(&self, set: SetId) -> u16 {
        self.flags(set, self.watched.iter().any(|actor| actor.set == set))
    }

    /// The flags of a record of this actor.
    #[must_use]
    pub fn of_actor(&self, actor: ActorId) -> u16 {
        self.flags(actor.set, self.watched.contains(&actor))
    }

    fn flags(&self, set: SetId, is_watched: bool) -> u16 {
        (if self.kept.contains(&set) { SPAN_KEPT } else { 0 }) | if is_watched { SPAN_WATCHED } else { 0 }
    }

    /// The controls that bring a device from `before` to these. Ends come first, because watches are limited.
    pub fn since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = Control> + 'a {
        let only_in = |one: &'a Self, other: &'a Self, is_on| {
            let sets = one.kept.difference(&other.kept).map(|set| (*set, None));
            let actors = one.watched.difference(&other.watched).map(|actor| (actor.set, Some(actor.key)));
            sets.chain(actors).map(move |(set, key)| Control::Probe { set, key, is_on })
        };
        only_in(before, self, false).chain(only_in(self, before, true))
    }
}

#[derive(Debug)]
enum Queued {
    Records(WorkerIndex, Vec<u8>),
    Status(Status),
}

/// Records, and statuses that must follow them. A device fills it only when it is empty, so the workers' buffers bound it (C9).
#[derive(Debug, Default)]
pub struct SpanQueue {
    queued: VecDeque<Queued>,
    /// Bytes of the first records that have left.
    at: usize,
}

impl SpanQueue {
    /// Whether nothing waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }

    /// Appends whole records of a worker, and the number of those that it has lost.
    pub fn push(&mut self, worker: WorkerIndex, records: Vec<u8>, lost: u64) {
        self.queued.extend((!records.is_empty()).then_some(Queued::Records(worker, records)));
        self.queued.extend((lost > 0).then_some(Queued::Status(Status::SpansLost { count: lost })));
    }

    /// Appends a status, and returns the next one.
    pub fn before(&mut self, status: Option<Status>) -> Option<Status> {
        if self.is_empty() {
            return status;
        }
        self.queued.extend(status.map(Queued::Status));
        self.pop()
    }

    /// The next status.
    #[inline]
    pub fn pop(&mut self) -> Option<Status> {
        let status = match self.queued.front()? {
            Queued::Status(status) => *status,
            Queued::Records(worker, records) => {
                let piece = SpanPiece::of(*worker, records, self.at);
                self.at += piece.bytes().len();
                if !piece.is_last {
                    return Some(Status::Spans(piece));
                }
                Status::Spans(piece)
            }
        };
        self.queued.pop_front();
        self.at = 0;
        Some(status)
    }
}
