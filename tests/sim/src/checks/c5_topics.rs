//! C5: a durable topic has each message once, at an offset that never changes.
//!
//! Publishers number their messages from their state, which goes back with a rollback. So a message of an abandoned timeline shows as a
//! repeated number, and a lost one as a hole.

use std::collections::BTreeMap;

use super::Violation;

/// What a reader has seen of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Its publisher.
    pub key: u64,
    /// From 1, for each publisher.
    pub number: u64,
    /// Its timestamp, which tells it from the same number in another timeline.
    pub hlc: u64,
}

/// A topic as one client has read it, in any number of passes.
#[derive(Debug, Default)]
pub struct TopicHistory {
    log: Vec<Seen>,
    last: BTreeMap<u64, u64>,
}

impl TopicHistory {
    /// Notes that a reader got this message at this offset.
    ///
    /// # Errors
    /// If the offset had another message or skips one, or the message is not its publisher's next.
    pub fn read(&mut self, offset: u64, seen: Seen) -> Result<(), Violation> {
        match self.log.get(offset as usize) {
            Some(known) if *known == seen => return Ok(()),
            Some(known) => return Err(format!("C5: offset {offset} had {known:?}, and now has {seen:?}")),
            None if offset > self.end() => return Err(format!("C5: offset {offset} follows {}", self.end())),
            None => self.log.push(seen),
        }
        let last = self.last.insert(seen.key, seen.number).unwrap_or(0);
        if seen.number == last + 1 {
            return Ok(());
        }
        Err(format!("C5: offset {offset} has message {} of actor {}, after its message {last}", seen.number, seen.key))
    }

    /// The offset after the last message that was read.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.log.len() as u64
    }

    /// Whether the topic has all messages of an actor whose state counts so many.
    ///
    /// # Errors
    /// If it has more: a rollback has undone what a reader has seen.
    pub fn has_all(&self, key: u64, published: u64) -> Result<bool, Violation> {
        let last = self.last.get(&key).copied().unwrap_or(0);
        if last > published {
            return Err(format!("C5: actor {key} has published {published} messages, and the topic has {last}"));
        }
        Ok(last == published)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each read is an offset, a key, a number and a timestamp.
    fn check(reads: &[[u64; 4]]) -> Result<TopicHistory, Violation> {
        let mut history = TopicHistory::default();
        reads.iter().try_for_each(|&[offset, key, number, hlc]| history.read(offset, Seen { key, number, hlc }))?;
        Ok(history)
    }

    #[test]
    fn every_kind_of_damage_to_a_topic_is_found() {
        let good = [[0, 7, 1, 10], [1, 8, 1, 11], [2, 7, 2, 12], [1, 8, 1, 11]];
        let history = check(&good).unwrap();
        assert_eq!([2, 3].map(|published| history.has_all(7, published)), [Ok(true), Ok(false)]);
        assert!(history.has_all(7, 1).is_err());
        let damages = [
            ([3, 7, 2, 13], "after its message 2"),
            ([3, 7, 4, 13], "after its message 2"),
            ([4, 7, 3, 13], "offset 4 follows 3"),
            ([2, 7, 2, 99], "offset 2 had"),
        ];
        for (damage, cause) in damages {
            let violation = check(&[&good[..], &[damage]].concat()).unwrap_err();
            assert!(violation.contains(cause), "{violation}");
        }
    }
}
