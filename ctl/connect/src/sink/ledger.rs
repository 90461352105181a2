//! Which messages have left by one of a sink's two ways, and have yet to come by the other. See `docs/internals/topics.md`.
//!
//! A durable message is passed over only if it is known to have been sent. So to forget one can repeat it, and never lose it.
//!
//! A missed message may be written after newer ones of its publisher. Those are then written again as they become durable, until the
//! publisher's next live message makes that needless. Without that end, each repeat would displace further live messages, for ever.

#[cfg(test)]
mod model;

use std::collections::{HashMap, HashSet};

/// Messages that were sent live and are not durable yet. At the bound, none is sent live. With one more batch they fit a table of
/// 66 MiB, and so do their publishers.
const AHEAD_MAX: usize = 900_000;
/// Messages that were sent from the durable topic and may still come live. At the bound, their last timestamp stands for all of them.
const BEHIND_MAX: usize = 100_000;

/// What tells a message from every other, whichever way it comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Mark {
    pub timestamp: u64,
    /// A hash of its set and key.
    pub publisher: u64,
    /// Of its bytes and its schema.
    pub digest: u64,
}

/// A publisher's last live message, until the durable topic has it.
struct Newest {
    timestamp: u64,
    index: u64,
    /// Whether the destination may have an older message of that publisher as its last.
    is_displaced: bool,
}

pub(super) struct Ledger {
    /// Each with a directory index at or before which it was published.
    ahead: HashMap<Mark, u64>,
    ahead_max: usize,
    /// By publisher.
    newest: HashMap<u64, Newest>,
    /// Those of them that the destination may still lose.
    unconfirmed: Vec<Mark>,
    behind: HashSet<Mark>,
    behind_max: usize,
    /// A live message up to this timestamp is left to the durable topic.
    floor: u64,
    /// A checkpoint that had committed when the reader was last at the topic's end.
    checkpoint: u64,
    /// The last one that `ahead` was compared with.
    swept: u64,
}

impl Default for Ledger {
    fn default() -> Self {
        let (ahead, newest, unconfirmed, behind, floor, checkpoint, swept) = Default::default();
        Self {
            ahead,
            ahead_max: AHEAD_MAX,
            newest,
            unconfirmed,
            behind,
            behind_max: BEHIND_MAX,
            floor,
            checkpoint,
            swept,
        }
    }
}

impl Ledger {
    pub(super) fn has_room(&self) -> bool {
        self.ahead.len() < self.ahead_max
    }

    /// Whether it leaves live messages to the durable topic by their timestamps, until the next subscription.
    pub(super) fn has_floor(&self) -> bool {
        self.floor > 0
    }

    /// A subscription is about to begin. It will have nothing that has been read so far.
    pub(super) fn subscribe(&mut self) {
        (self.behind, self.floor) = (HashSet::new(), 0);
    }

    /// Whether a message of the subscription is to be sent. After `false`, do not ask again.
    pub(super) fn admits_live(&mut self, mark: Mark) -> bool {
        !self.behind.remove(&mark) && mark.timestamp > self.floor
    }

    /// `index` is that of the client's directory after the message had arrived.
    pub(super) fn note_live(&mut self, mark: Mark, index: u64) {
        self.ahead.insert(mark, index);
        self.newest.insert(mark.publisher, Newest { timestamp: mark.timestamp, index, is_displaced: false });
        self.unconfirmed.push(mark);
    }

    /// Whether a message of the durable topic was sent live, and need not be repeated.
    pub(super) fn may_pass(&self, mark: Mark) -> bool {
        self.ahead.contains_key(&mark) && !self.newest.get(&mark.publisher).is_some_and(|newest| newest.is_displaced)
    }

    /// The same, and such a message is forgotten.
    pub(super) fn pass(&mut self, mark: Mark) -> bool {
        let may_pass = self.may_pass(mark);
        if may_pass {
            self.forget(mark);
        }
        may_pass
    }

    fn forget(&mut self, mark: Mark) {
        self.ahead.remove(&mark);
        if self.newest.get(&mark.publisher).is_some_and(|newest| newest.timestamp == mark.timestamp) {
            self.newest.remove(&mark.publisher);
        }
    }

    fn displace(&mut self, publisher: u64) {
        if let Some(newest) = self.newest.get_mut(&publisher) {
            newest.is_displaced = true;
        }
    }

    pub(super) fn note_durable(&mut self, mark: Mark) {
        self.forget(mark);
        self.displace(mark.publisher);
        if self.behind.len() >= self.behind_max {
            self.floor = self.behind.drain().map(|mark| mark.timestamp).fold(self.floor, u64::max);
        }
        self.behind.insert(mark);
    }

    /// The destination has stored all that it has taken.
    pub(super) fn confirm(&mut self) {
        self.unconfirmed.clear();
    }

    /// The destination was opened again, and what it had not confirmed may be lost.
    pub(super) fn reopen(&mut self) {
        for mark in std::mem::take(&mut self.unconfirmed) {
            self.ahead.remove(&mark);
            self.displace(mark.publisher);
        }
        self.checkpoint = 0;
    }

    /// The reader has reached an end of the topic that it asked for after the previous call. `committed` is a checkpoint that has
    /// committed by now.
    ///
    /// Returns how many messages were sent live, and are missing from a checkpoint that began after them. A recovery has undone those.
    pub(super) fn reach_end(&mut self, committed: u64) -> u64 {
        let (covered, before) = (std::mem::replace(&mut self.checkpoint, committed), self.ahead.len());
        if covered > self.swept {
            self.ahead.retain(|_, index| *index >= covered);
            self.newest.retain(|_, newest| newest.index >= covered);
            self.swept = covered;
        }
        (before - self.ahead.len()) as u64
    }
}
