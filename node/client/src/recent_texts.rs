//! The texts that a session has named lately. They spare it round trips, and are named again while messages may depend on them.
//!
//! A shard's texts come in generations. A *turn* closes the open one. The next turn marks the end of the shard's channel, and the
//! generation goes when the channel is acknowledged up to that mark.

use std::time::Duration;

use ringfleet_abi::{ActorKey, Incarnation, ShardId};
use ringfleet_env::Instant;
use ringfleet_proto::dictionary::Dictionary;
use ringfleet_proto::limits::KEY_TEXT_LEASE_MS;
use ringfleet_proto::map::IdMap;

/// The longest time between two turns.
pub(crate) const TURN_EVERY: Duration = Duration::from_millis(KEY_TEXT_LEASE_MS / 3);
/// A turn renews a generation of this age. The next turn may come too close to the end of its lease.
const RENEW_AFTER: Duration = Duration::from_millis(KEY_TEXT_LEASE_MS / 2);
/// New texts of this much memory cause a turn, which bounds it (C9). That is 116,000 of the longest texts, or 700,000 of 15 bytes.
const TURN_BYTES: usize = 32 << 20;

/// Where a shard's messages go. Whenever this changes, the texts must go there before them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) epoch: u64,
    pub(crate) node: Incarnation,
    pub(crate) link: u64,
}

/// A list of texts to name again.
pub(crate) type Renewal = (ShardId, Place, Vec<u8>);

#[derive(Debug)]
struct Generation {
    texts: Dictionary,
    /// No text of it was last sent earlier.
    sent_at: Instant,
    is_open: bool,
    /// The position in the channel behind every message that may depend on it.
    mark: Option<u64>,
}

#[derive(Debug)]
struct OfShard {
    place: Place,
    /// Oldest first.
    generations: Vec<Generation>,
}

impl OfShard {
    fn renew(&mut self, shard: u32, now: Instant, min_age: Duration) -> Option<Renewal> {
        let mut list = Vec::new();
        for generation in self.generations.iter_mut().filter(|it| it.sent_at + min_age <= now) {
            list.extend_from_slice(generation.texts.list());
            generation.sent_at = now;
        }
        (!list.is_empty()).then(|| (ShardId::unpack(shard), self.place, list))
    }
}

#[derive(Debug, Default)]
pub(crate) struct RecentTexts {
    /// By packed shard id.
    shards: IdMap<u32, OfShard>,
    added_bytes: usize,
}

impl RecentTexts {
    pub(crate) fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    pub(crate) fn wants_turn(&self) -> bool {
        self.added_bytes >= TURN_BYTES
    }

    /// The texts of a shard that were named since the last turn.
    pub(crate) fn open(&self, shard: ShardId) -> Option<&Dictionary> {
        let last = self.shards.get(&shard.pack())?.generations.last()?;
        last.is_open.then_some(&last.texts)
    }

    /// The shard's present `place` has accepted a text that was sent at `sent_at`.
    pub(crate) fn add(&mut self, (shard, place): (ShardId, Place), key: ActorKey, text: &str, sent_at: Instant) {
        let OfShard { generations, .. } =
            self.shards.entry(shard.pack()).or_insert_with(|| OfShard { place, generations: Vec::new() });
        if generations.last().is_none_or(|last| !last.is_open) {
            generations.push(Generation { texts: Dictionary::default(), sent_at, is_open: true, mark: None });
        }
        if let Some(open) = generations.last_mut() {
            open.sent_at = open.sent_at.min(sent_at);
            let before = open.texts.bytes();
            open.texts.add(key, text.as_bytes());
            self.added_bytes += open.texts.bytes() - before;
        }
    }

    /// Makes the next use of a key's text ask the cluster.
    pub(crate) fn forget(&mut self, shard: ShardId, key: ActorKey) {
        let generations = self.shards.get_mut(&shard.pack()).into_iter().flat_map(|of| &mut of.generations);
        generations.for_each(|generation| generation.texts.remove(key));
    }

    /// All texts of the shards that have a new place.
    pub(crate) fn follow(&mut self, now: Instant, place_of: impl Fn(ShardId) -> Option<Place>) -> Vec<Renewal> {
        let renew = |(&shard, of): (&u32, &mut OfShard)| {
            of.place = place_of(ShardId::unpack(shard)).filter(|place| *place != of.place)?;
            of.renew(shard, now, Duration::ZERO)
        };
        self.shards.iter_mut().filter_map(renew).collect()
    }

    /// Returns the texts whose lease would end. `channel` gives the positions of a shard's unacknowledged messages.
    /// While the session `is_stalled`, callers may be waiting for room with messages that no channel has yet.
    pub(crate) fn turn(
        &mut self,
        now: Instant,
        is_stalled: bool,
        channel: impl Fn(ShardId) -> std::ops::Range<u64>,
    ) -> Vec<Renewal> {
        let mut renewals = Vec::new();
        self.added_bytes = 0;
        self.shards.retain(|&shard, of| {
            let waiting = channel(ShardId::unpack(shard));
            of.generations.retain_mut(|generation| {
                if !std::mem::take(&mut generation.is_open) && !is_stalled {
                    generation.mark.get_or_insert(waiting.end);
                }
                generation.mark.is_none_or(|mark| mark > waiting.start && !waiting.is_empty())
            });
            renewals.extend(of.renew(shard, now, RENEW_AFTER));
            !of.generations.is_empty()
        });
        renewals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: Place = Place { epoch: 1, node: Incarnation(3), link: 1 };

    fn named() -> (RecentTexts, ShardId) {
        let (mut recent, shard) = (RecentTexts::default(), ShardId::unpack(1 << 16));
        recent.add((shard, PLACE), 7, "a", Instant::ZERO);
        (recent, shard)
    }

    fn after(turns: u32) -> Instant {
        Instant::ZERO + TURN_EVERY * turns
    }

    #[test]
    fn a_text_is_renewed_within_its_lease_until_the_messages_behind_it_are_acknowledged() {
        let (mut recent, shard) = named();
        assert_eq!(recent.open(shard).and_then(|texts| texts.text(7)), Some(&b"a"[..]));
        let renewed = [1, 2, 3, 4].map(|turn| recent.turn(after(turn), false, |_| 3..5 + u64::from(turn)).len());
        assert_eq!(renewed, [0, 1, 0, 1]);
        assert!(recent.open(shard).is_none());
        recent.turn(after(5), false, |_| 6..20);
        assert!(!recent.is_empty(), "the message at 6 came before the second turn");
        recent.turn(after(6), false, |_| 7..20);
        assert!(recent.is_empty());
    }

    #[test]
    fn an_idle_session_forgets_a_text_and_a_stalled_one_does_not() {
        for is_stalled in [false, true] {
            let (mut recent, _) = named();
            let renewed = [1, 2].map(|turn| recent.turn(after(turn), is_stalled, |_| 0..0).len());
            assert_eq!((renewed, recent.is_empty()), ([0, usize::from(is_stalled)], !is_stalled));
        }
    }

    #[test]
    fn more_than_100_000_of_the_longest_texts_fit_between_two_turns() {
        let (mut recent, shard) = named();
        let (text, mut count) = ("x".repeat(256), 0);
        while !recent.wants_turn() {
            count += 1;
            recent.add((shard, PLACE), 100 + count, &text, Instant::ZERO);
        }
        assert_eq!(count / 1000, 116);
    }

    #[test]
    fn a_new_epoch_or_link_gets_the_texts_once() {
        let (mut recent, shard) = named();
        for place in [Place { epoch: 2, ..PLACE }, Place { epoch: 2, link: 2, ..PLACE }] {
            assert!(recent.follow(after(0), |_| None).is_empty());
            assert_eq!(recent.follow(after(0), |_| Some(place)), [(shard, place, vec![0, b'a'])]);
            assert!(recent.follow(after(0), |_| Some(place)).is_empty());
        }
    }
}
