//! C5 durability: whatever a recovery undoes, the state it reaches is one that the messages could have produced.
//!
//! * Messages between actors and timers take effect exactly once and in order. So a checkpoint was consistent.
//! * Under `journal` so do a client's tells, and no answered ask is undone.
//! * Under `snapshot` a client's messages may be missing, but none that was handled before the last committed checkpoint began.
//! * A refused ask is in no history that goes on.
//!
//! Each rule compares a message's number with the last one in its receiver's state, so it also holds in histories that are undone later.

use std::collections::BTreeSet;

use ringfleet_proto::control::durability::GroupView;

use super::Violation;
use crate::digest::Table;

/// The numbered messages that an actor gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// From the client to a relay.
    Tells,
    /// From the client to a relay, with a reply.
    Asks,
    /// From a relay to a sink.
    Forwards,
    /// From a sink to a relay.
    Echoes,
    /// From a relay to itself.
    Timers,
}

/// A handling.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    /// What kind of message it was.
    pub stream: Stream,
    /// The last number of that kind in the actor's state.
    pub previous: u64,
    /// The message's number.
    pub number: u64,
}

/// What was seen.
#[derive(Debug, Default)]
pub struct Durable {
    /// By key: tells that the running state has, that it had when the last cut began, and that a committed checkpoint has.
    running: Table<u64, u64>,
    at_cut: Table<u64, u64>,
    committed: Table<u64, u64>,
    /// Asks by key and number.
    answered: BTreeSet<(u64, u64)>,
    refused: BTreeSet<(u64, u64)>,
    group: GroupView,
    index: u64,
}

impl Durable {
    /// The log has the group in this state at this index. Returns the name of what is new, for the run's counts.
    pub fn see(&mut self, index: u64, group: GroupView) -> Vec<&'static str> {
        let mut news = Vec::new();
        if index <= self.index {
            return news;
        }
        let (before, group) = (std::mem::replace(&mut self.group, group), &self.group);
        self.index = index;
        if group.committed > before.committed {
            news.push("checkpoints committed");
            if group.committed == before.cut {
                self.committed = self.at_cut.clone();
            }
        }
        // Old residences may run until the recovery ends.
        if group.recovery != before.recovery {
            news.push(if group.plan.is_some() { "rollbacks" } else { "recoveries finished" });
            self.running = self.committed.clone();
        }
        if group.cut > before.cut {
            self.at_cut = self.running.clone();
        }
        news
    }

    /// The group as it was last seen.
    #[must_use]
    pub fn group(&self) -> &GroupView {
        &self.group
    }

    /// A client got the reply to an ask.
    pub fn answer(&mut self, key: u64, number: u64) {
        self.answered.insert((key, number));
    }

    /// Whether an ask of this key has been answered, so that a journal keeps its actor.
    #[must_use]
    pub fn is_active(&self, key: u64) -> bool {
        self.answered.range((key, 0)..(key + 1, 0)).next().is_some()
    }

    /// A client was told that an ask was not executed.
    pub fn refuse(&mut self, key: u64, number: u64) {
        self.refused.insert((key, number));
    }

    /// An actor has handled a message.
    ///
    /// # Errors
    /// What broke.
    pub fn handle(&mut self, is_journaled: bool, key: u64, step: Step) -> Result<(), Violation> {
        let Step { stream, previous, number } = step;
        let broken =
            |what| Err(format!("C5: {what}: key {key} handled number {number} of its {stream:?} after {previous}"));
        if number <= previous {
            return broken("a message takes effect twice or out of order");
        }
        match stream {
            Stream::Asks if [previous, number].iter().any(|&ask| self.refused.contains(&(key, ask))) => {
                broken("a refused ask takes effect")
            }
            Stream::Asks
                if is_journaled && self.answered.range((key, previous + 1)..(key, number)).next().is_some() =>
            {
                broken("an answered ask is undone")
            }
            Stream::Asks => Ok(()),
            Stream::Tells if is_journaled && number > previous + 1 => broken("a client's message is lost"),
            Stream::Tells if previous < self.committed.get(&key).copied().unwrap_or(0) => {
                broken("the state is older than the last checkpoint")
            }
            Stream::Tells => {
                self.running.insert(key, number);
                Ok(())
            }
            _ if number > previous + 1 => broken("a message in flight is lost"),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tell 1 is in a committed checkpoint, and tell 2 came during its cut. Ask 2 was answered and ask 4 refused.
    fn verdict(is_journaled: bool, stream: Stream, previous: u64, number: u64) -> String {
        let mut check = Durable::default();
        check.handle(is_journaled, 7, Step { stream: Stream::Tells, previous: 0, number: 1 }).unwrap();
        check.see(5, GroupView { cut: 5, cutting: true, ..GroupView::default() });
        check.handle(is_journaled, 7, Step { stream: Stream::Tells, previous: 1, number: 2 }).unwrap();
        assert_eq!(check.see(6, GroupView { cut: 5, committed: 5, ..GroupView::default() }), ["checkpoints committed"]);
        check.answer(7, 2);
        check.refuse(7, 4);
        check.handle(is_journaled, 7, Step { stream, previous, number }).err().unwrap_or_default()
    }

    #[test]
    fn histories_that_a_recovery_may_produce_pass() {
        for is_journaled in [false, true] {
            for (stream, previous, number) in [(Stream::Tells, 1, 2), (Stream::Asks, 0, 2), (Stream::Asks, 2, 5)] {
                assert_eq!(verdict(is_journaled, stream, previous, number), "");
            }
        }
        assert_eq!(verdict(false, Stream::Tells, 1, 9), "");
        assert_eq!(verdict(false, Stream::Asks, 1, 3), "");
    }

    #[test]
    fn damaged_histories_are_flagged() {
        for (is_journaled, stream, previous, number, what) in [
            (true, Stream::Tells, 1, 3, "a client's message is lost"),
            (true, Stream::Tells, 2, 2, "twice"),
            (true, Stream::Asks, 1, 3, "an answered ask is undone"),
            (true, Stream::Asks, 3, 4, "a refused ask"),
            (false, Stream::Asks, 4, 5, "a refused ask"),
            (false, Stream::Tells, 0, 9, "older than the last checkpoint"),
            (false, Stream::Forwards, 1, 3, "in flight is lost"),
            (false, Stream::Timers, 1, 3, "in flight is lost"),
            (false, Stream::Echoes, 3, 2, "twice"),
        ] {
            let verdict = verdict(is_journaled, stream, previous, number);
            assert!(verdict.starts_with("C5: ") && verdict.contains(what), "{what}: {verdict:?}");
        }
    }
}
