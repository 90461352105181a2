//! The sending end of trunks: one queue for the messages to all shards of a set that a peer has (C3, C9).
//!
//! A channel *joins* with one of its runs. Its further messages are rows of the trunk, which is numbered, kept and acknowledged as a
//! whole. A row has no sequence number of its channel: both ends count. Whatever needs a channel's own state makes it `leave` first.
//! A long message counts as a row for each of its slots. `specs/Trunk.tla` is the model, and `node::trunks` the other end.
//!
//! ```text
//!   rows:   handled | accepted | sent | not sent |
//!                   |<--------- kept ----------->|
//! ```

mod leave;
#[cfg(test)]
mod tests;
mod unwritten;

use std::collections::VecDeque;
use std::iter::repeat_n;
use std::ops::Range;

use ringfleet_abi::{Envelope, Epoch, Incarnation, SetId, ShardId, ShardIndex};
use ringfleet_runs::{Divided, Division, Groups, MIXED_SHARDS_MIN, NO_SHARD, Queue, Run, Sharding, Share};

pub use self::unwritten::TrunkRows;
use super::channel::{Channel, Joined};
use super::{Outbound, OutboundEvent};
use crate::map::IdMap;
use crate::peer::Source;
use crate::wire::{LONG_RUNS_SINCE, RunHeader, TRUNK, TRUNKS_SINCE};

/// Marks the slot of a trunk in a peer's list of ready channels.
pub(super) const TRUNK_SLOT: u32 = 1 << 31;

/// What is counted for each row of a shard. Positions count slots since the source began.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    /// The position of the channel's first kept slot.
    pub left: u64,
    /// While it is in a trunk: the position behind its last slot.
    end: u64,
    /// The slot of that trunk plus one, or 0.
    trunk: u32,
}

#[derive(Debug)]
struct SetTallies {
    /// Its groups are those of [`Tally::trunk`]. Its counts are the parts of `end` and `left` that the tallies lack.
    division: Division,
    tallies: Vec<Tally>,
    /// Whether rows are counted in `division`, and so by other threads. A client needs each row's position at once.
    counts_later: bool,
}

impl SetTallies {
    #[inline]
    fn tally(&self, shard: u16) -> Option<Tally> {
        let mut tally = *self.tallies.get(usize::from(shard))?;
        if self.counts_later {
            tally.end += self.division.entered().of(shard);
            tally.left += self.division.left().of(shard);
        }
        Some(tally)
    }
}

#[derive(Debug, Default)]
pub(super) struct Trunk {
    /// `None` if the slot is free.
    to: Option<(u32, SetId)>,
    pub rows: Queue,
    /// The shard of each row, or `NO_SHARD` for one that was sent and whose channel has left.
    pub shards: VecDeque<u16>,
    /// How many of those are `NO_SHARD`.
    pub abandoned: usize,
    /// How many rows have been handled, accepted and sent.
    handled: u64,
    accepted: u64,
    sent: u64,
    is_listed: bool,
    /// Since when its rows have been searched for single channels, and how often.
    searches: (u64, u32),
}

impl Trunk {
    /// The kept rows that have been sent.
    pub fn kept_sent(&self) -> usize {
        (self.sent - self.handled) as usize
    }

    pub fn has_unsent(&self) -> bool {
        self.kept_sent() < self.rows.len()
    }

    /// How many of its first rows are later slots of a message whose channel has not left. `count` of those rows have their channel.
    fn continuations(&self, rows: usize, count: usize) -> usize {
        if count == rows || !self.rows.may_have_long() {
            return self.rows.continuations(0..rows);
        }
        let slots = self.rows.range(0..rows).zip(&self.shards);
        slots.filter(|(slot, shard)| slot.is_continuation() && **shard != NO_SHARD).count()
    }

    pub fn set(&self) -> Option<SetId> {
        self.to.map(|(_, set)| set)
    }
}

#[derive(Debug)]
pub(super) struct Trunks {
    pub all: Vec<Trunk>,
    /// By peer and set.
    slots: IdMap<(u32, SetId), usize>,
    /// By set.
    sets: Vec<Option<SetTallies>>,
    /// Channels that are in a trunk.
    joined: usize,
    shards_min: u16,
    /// The shards of the run at hand, and its rows by trunk.
    shards: Vec<u16>,
    groups: Groups,
}

impl Default for Trunks {
    fn default() -> Self {
        let (all, slots, sets, shards, groups) = Default::default();
        Self { all, slots, sets, joined: 0, shards_min: MIXED_SHARDS_MIN, shards, groups }
    }
}

impl Trunks {
    /// Positions outlive a set, so that those of its successor follow them.
    pub fn add_set(&mut self, set: SetId, sharding: Sharding) {
        let at = usize::from(set.0);
        if self.sets.len() <= at {
            self.sets.resize_with(at + 1, || None);
        }
        let fresh = || SetTallies { division: Division::new(sharding), tallies: Vec::new(), counts_later: false };
        let entry = self.sets[at].get_or_insert_with(fresh);
        if entry.division.sharding() != sharding {
            let mut division = Division::new(sharding);
            for shard in 0..entry.tallies.len() as u16 {
                let tally = entry.tally(shard).unwrap_or_default();
                entry.tallies[usize::from(shard)] = tally;
                division.assign(shard, tally.trunk);
            }
            entry.division = division;
        }
        entry.tallies.resize(entry.tallies.len().max(sharding.shards().into()), Tally::default());
    }

    #[inline]
    fn set(&self, set: SetId) -> Option<&SetTallies> {
        self.sets.get(usize::from(set.0))?.as_ref()
    }

    #[inline]
    fn tallies_mut(sets: &mut [Option<SetTallies>], set: SetId) -> &mut [Tally] {
        sets.get_mut(usize::from(set.0)).and_then(Option::as_mut).map_or(&mut [], |set| &mut set.tallies)
    }

    #[inline]
    pub fn tally(&self, shard: ShardId) -> Tally {
        self.set(shard.set).and_then(|set| set.tally(shard.index.0)).unwrap_or_default()
    }

    /// Puts a shard into the trunk with this slot plus one, or into none. Its tally lacks nothing afterwards.
    fn assign(&mut self, shard: ShardId, trunk: u32) {
        let Some(Some(set)) = self.sets.get_mut(usize::from(shard.set.0)) else { return };
        let (index, tally) = (shard.index.0, &mut set.tallies[usize::from(shard.index.0)]);
        tally.end += set.division.entered().take(index);
        tally.left += set.division.left().take(index);
        tally.trunk = trunk;
        set.division.assign(index, trunk);
    }

    /// The shard must have been in a view. Without what is counted later.
    #[inline]
    pub fn tally_mut(&mut self, shard: ShardId) -> &mut Tally {
        &mut Self::tallies_mut(&mut self.sets, shard.set)[usize::from(shard.index.0)]
    }

    /// The slots that a channel keeps, with those in its trunk.
    #[inline]
    pub fn waiting(&self, channel: &Channel) -> usize {
        match channel.joined {
            Some(_) => self.tally(channel.shard).waiting(),
            None => channel.len(),
        }
    }

    /// The sequence number of a channel's last slot, with those in its trunk.
    pub fn end(&self, channel: &Channel) -> u64 {
        channel.end() + channel.joined.map_or(0, |joined| self.tally(channel.shard).end - joined.end)
    }

    /// The same for its first kept slot.
    pub fn base(&self, channel: &Channel) -> u64 {
        self.end(channel) + 1 - self.waiting(channel) as u64
    }

    fn find(&self, peer: u32, set: SetId) -> Option<usize> {
        self.slots.get(&(peer, set)).copied()
    }
}

impl Tally {
    #[inline]
    fn waiting(self) -> usize {
        (self.end - self.left) as usize
    }
}

impl Outbound {
    /// Only the channels of sets with so many shards join trunks.
    pub fn set_trunk_shards_min(&mut self, shards: u16) {
        self.trunks.shards_min = shards;
    }

    /// How many channels are in trunks.
    #[must_use]
    pub fn channels_in_trunks(&self) -> usize {
        self.trunks.joined
    }

    /// How many slots have left the front of the channel to this shard, handled or lost.
    #[inline]
    #[must_use]
    pub fn left(&self, shard: ShardId) -> u64 {
        self.trunks.tally(shard).left
    }

    /// The set's sharding, if trunks may take rows of this run.
    #[inline]
    fn sharding_for_trunks(&self, set: SetId, run: &Run) -> Option<Sharding> {
        let is_old = |trunk: &Trunk| trunk.to.is_some_and(|(peer, _)| self.peers.of(peer).version < LONG_RUNS_SINCE);
        let is_too_long = run.layout().is_long() && self.trunks.all.iter().any(is_old);
        self.trunks.set(set).map(|it| it.division.sharding()).filter(|_| self.trunks.joined > 0 && !is_too_long)
    }

    /// [`Outbound::enqueue_mixed`] for a node, without work for each row if another thread has divided the run `ahead`.
    /// The positions that other calls return mean nothing from then on.
    pub fn enqueue_divided(&mut self, set: SetId, run: Run, ahead: Option<Divided>) -> Option<Run> {
        let is_taken = self.sharding_for_trunks(set, &run).is_some();
        let Trunks { all, sets, groups, .. } = &mut self.trunks;
        let Some(Some(entry)) = sets.get_mut(usize::from(set.0)).filter(|_| is_taken) else { return Some(run) };
        entry.counts_later = true;
        let (mut rest, mut grown) = (None, Vec::new());
        for Share { group, rows, shards } in entry.division.shares(run, ahead, groups) {
            let Some(at) = group.checked_sub(1) else {
                rest = Some(rows);
                continue;
            };
            grown.push((at, rows.len()));
            all[at as usize].shards.extend(&shards);
            all[at as usize].rows.push_run(rows);
            entry.division.entered().add(shards);
        }
        grown.into_iter().for_each(|(at, count)| self.trunk_grew(at, count));
        rest
    }

    /// Appends the messages of a run whose channels are in trunks, and returns the others. Like an [`Appender`](super::Appender), it
    /// checks no bound. `placed` hears of each slot that was taken, with its shard and its position, counted as by [`Outbound::left`].
    #[inline]
    pub fn enqueue_mixed(&mut self, set: SetId, run: Run, mut placed: impl FnMut(usize, ShardId, u64)) -> Option<Run> {
        let Some(sharding) = self.sharding_for_trunks(set, &run) else { return Some(run) };
        let Trunks { sets, shards, .. } = &mut self.trunks;
        shards.clear();
        run.shards(sharding, shards);
        let tallies = Trunks::tallies_mut(sets, set);
        let first = tallies.get(usize::from(*shards.first()?)).map_or(0, |tally| tally.trunk);
        let mut differs = 0;
        for (row, &shard) in shards.iter().enumerate() {
            let Some(tally) = tallies.get_mut(usize::from(shard)) else {
                differs = u32::MAX;
                continue;
            };
            if tally.trunk > 0 {
                placed(row, ShardId::new(set, ShardIndex(shard)), tally.end);
            }
            // It means nothing outside a trunk.
            tally.end += 1;
            differs |= tally.trunk ^ first;
        }
        if differs > 0 {
            return self.divide_among_trunks(set, &run);
        }
        let Some(at) = first.checked_sub(1) else { return Some(run) };
        let (trunk, count) = (&mut self.trunks.all[at as usize], run.len());
        trunk.shards.extend(&self.trunks.shards);
        trunk.rows.push_run(run);
        self.trunk_grew(at, count);
        None
    }

    fn divide_among_trunks(&mut self, set: SetId, run: &Run) -> Option<Run> {
        let (mut groups, mut rest) = (std::mem::take(&mut self.trunks.groups), None);
        let tallies = Trunks::tallies_mut(&mut self.trunks.sets, set);
        let trunk_of = |&shard: &u16| tallies.get(usize::from(shard)).map_or(0, |tally| tally.trunk as usize);
        groups.divide(self.trunks.shards.iter().map(trunk_of));
        for (group, rows) in groups.iter() {
            let part = groups.select(rows, run);
            let Some(at) = group.checked_sub(1) else {
                rest = Some(part);
                continue;
            };
            let Trunks { all, shards, .. } = &mut self.trunks;
            all[at].shards.extend(rows.iter().map(|&row| shards[row as usize]));
            all[at].rows.push_run(part);
            self.trunk_grew(at as u32, rows.len());
        }
        self.trunks.groups = groups;
        rest
    }

    /// Appends one shard's run to its trunk, and returns its position among what the channel keeps.
    pub(super) fn push_run_to_trunk(&mut self, at: u32, shard: ShardId, run: Run) -> usize {
        let count = run.len();
        self.trunks.all[at as usize].rows.push_run(run);
        self.pushed_to_trunk(at, shard, count)
    }

    /// The same for a slot that the trunk [takes](Joined::takes).
    #[inline]
    pub(super) fn push_to_trunk(&mut self, at: u32, shard: ShardId, envelope: &Envelope) -> usize {
        self.trunks.all[at as usize].rows.push(envelope);
        self.pushed_to_trunk(at, shard, 1)
    }

    #[inline]
    fn pushed_to_trunk(&mut self, at: u32, shard: ShardId, count: usize) -> usize {
        self.trunks.all[at as usize].shards.extend(repeat_n(shard.index.0, count));
        self.trunk_grew(at, count);
        let tally = self.trunks.tally_mut(shard);
        tally.end += count as u64;
        tally.waiting() - count
    }

    #[inline]
    fn trunk_grew(&mut self, at: u32, count: usize) {
        let trunk = &mut self.trunks.all[at as usize];
        let Some((peer, _)) = trunk.to else { unreachable!("C3: a trunk ends only when its channels have left") };
        self.total += count;
        self.peers.of_mut(peer).queued += count;
        if !std::mem::replace(&mut trunk.is_listed, true) {
            self.peers.of_mut(peer).ready.push_back(TRUNK_SLOT | at);
            self.wake(peer);
        }
    }

    /// Whether a channel that has just sent a run to this peer should join its trunk.
    #[inline]
    pub(super) fn may_join(&self, channel: &Channel, peer: u32) -> bool {
        let link = self.peers.of(peer);
        !channel.has_long_runs
            && self
                .trunks
                .set(channel.shard.set)
                .is_some_and(|set| set.division.sharding().shards() >= self.trunks.shards_min)
            && channel.rests_until_ns <= self.now.mono_ns
            && link.version >= TRUNKS_SINCE
            && Source::Node(link.incarnation) != self.source
            && self.routes.of(channel.shard).is_some_and(|route| !route.journaled)
    }

    /// Its unsent messages move to the trunk. Returns false if the trunk does not take one of them.
    pub(super) fn join(&mut self, slot: u32, peer: u32) -> bool {
        let (channel, trunks) = (&mut self.channels[slot as usize], &mut self.trunks);
        let unsent = (channel.sent_through + 1 - channel.base) as usize..channel.len();
        // After a rewind, some may have been executed, which a trunk cannot say of an unsent row.
        if channel.maybe_through > channel.sent_through {
            return false;
        }
        let joined = Joined { trunk: 0, end: 0, has_long_messages: self.peers.of(peer).version >= LONG_RUNS_SINCE };
        if !channel.unacked.parts(unsent.clone()).all(|part| joined.takes_part(&part)) {
            channel.rest(self.now.mono_ns);
            return false;
        }
        let at = trunks.find(peer, channel.shard.set).unwrap_or_else(|| {
            let at = trunks.all.iter().position(|trunk| trunk.to.is_none()).unwrap_or(trunks.all.len());
            trunks.all.resize_with(trunks.all.len().max(at + 1), Trunk::default);
            trunks.all[at].to = Some((peer, channel.shard.set));
            trunks.slots.insert((peer, channel.shard.set), at);
            at
        });
        trunks.assign(channel.shard, at as u32 + 1);
        let tally = trunks.tally_mut(channel.shard);
        tally.end = tally.left + channel.len() as u64;
        channel.joined = Some(Joined { trunk: at as u32, end: tally.end - unsent.len() as u64, ..joined });
        trunks.joined += 1;
        if !unsent.is_empty() {
            let trunk = &mut trunks.all[at];
            channel.unacked.parts(unsent.clone()).for_each(|part| trunk.rows.push_part(part));
            trunk.shards.extend(repeat_n(channel.shard.index.0, unsent.len()));
            channel.unacked.truncate(unsent.start);
            self.removed(slot, unsent.len() as u64);
            self.trunk_grew(at as u32, unsent.len());
        }
        true
    }

    /// Lets `write` take at most `room` rows and the rest of their last message, and returns how many. A trunk with more takes another turn.
    pub(super) fn send_trunk(
        &mut self,
        at: u32,
        room: usize,
        write: impl FnOnce(&RunHeader, &Queue, Range<usize>) -> usize,
    ) -> usize {
        let trunk = &mut self.trunks.all[at as usize];
        let rows = trunk.kept_sent()..trunk.rows.len().min(trunk.kept_sent() + room);
        trunk.is_listed = false;
        let Some((peer, set)) = trunk.to.filter(|_| !rows.is_empty()) else { return 0 };
        let (shard, first_seq) = (ShardId::new(set, TRUNK), trunk.sent + 1);
        let header = RunHeader { shard, count: 0, generation: 1, attempt: 1, epoch: Epoch::NONE, first_seq };
        let end = rows.end + trunk.rows.following_slots(rows.end - 1);
        let count = write(&header, &trunk.rows, rows.start..end);
        trunk.sent += count as u64;
        trunk.is_listed = trunk.has_unsent();
        let peer = self.peers.of_mut(peer);
        peer.in_transit += count;
        peer.ready.extend(trunk.is_listed.then_some(TRUNK_SLOT | at));
        count
    }

    /// The rows of a trunk have been accepted and handled up to these numbers, unless their channels were refused before.
    pub(super) fn trunk_acknowledged(&mut self, peer: Incarnation, set: SetId, accepted: u64, handled: u64) {
        let Some((peer, at)) = self.peers.find(peer).and_then(|peer| Some((peer, self.trunks.find(peer, set)?))) else {
            return;
        };
        let Trunks { all, sets, .. } = &mut self.trunks;
        let trunk = &mut all[at];
        let ends_inside =
            || handled > trunk.handled && trunk.rows.following_slots((handled - trunk.handled) as usize - 1) > 0;
        if !(trunk.accepted..=trunk.sent).contains(&accepted)
            || !(trunk.handled..=accepted).contains(&handled)
            || ends_inside()
        {
            self.stats.impossible_answers += 1;
            return;
        }
        let (rows, (front, back)) = ((handled - trunk.handled) as usize, trunk.shards.as_slices());
        let shards = [&front[..rows.min(front.len())], &back[..rows.saturating_sub(front.len())]].concat();
        let abandoned = if trunk.abandoned > 0 { shards.iter().filter(|&&shard| shard == NO_SHARD).count() } else { 0 };
        let count = rows - abandoned;
        trunk.abandoned -= abandoned;
        match sets.get_mut(usize::from(set.0)) {
            Some(Some(entry)) if entry.counts_later && count > 0 => entry.division.left().add(shards),
            Some(Some(SetTallies { tallies, .. })) => {
                for shard in shards {
                    if let Some(tally) = tallies.get_mut(usize::from(shard)) {
                        tally.left += 1;
                    }
                }
            }
            _ => {}
        }
        if let Some(sum) = &mut self.continuations {
            *sum += trunk.continuations(rows, count) as u64;
        }
        trunk.shards.drain(..rows);
        trunk.rows.drop_front(rows);
        trunk.rows.shrink();
        let link = self.peers.of_mut(peer);
        link.in_transit -= (accepted - trunk.accepted) as usize;
        link.queued -= count;
        (trunk.accepted, trunk.handled) = (accepted, handled);
        self.total -= count;
        self.stats.handled += count as u64;
        self.wake(peer);
        if count > 0 {
            self.tell(|| OutboundEvent::HandledInTrunk { count: count as u64 });
        }
    }
}
