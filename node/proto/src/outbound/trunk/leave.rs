//! A channel leaves its trunk: it takes its rows back, and goes on as if it had sent them itself (C3).
//!
//! The receiver is not told. It goes on acknowledging those rows in the trunk, where they no longer count. So a channel that leaves with
//! sent rows sends them again as soon as it may, unless a refusal shows that the receiver has detached it.

use std::collections::BTreeMap;

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Envelope, ShardId, ShardIndex};
use ringfleet_runs::{NO_SHARD, Part, Queue};

use super::{TRUNK_SLOT, Trunk, Trunks};
use crate::now::NS_PER_MS;
use crate::outbound::Outbound;
use crate::outbound::channel::Channel;

/// Each search reads all rows. When so many channels have left one by one within the period, the others follow together.
const SEARCHES_MAX: u32 = 16;
const SEARCH_PERIOD_NS: u64 = 100 * NS_PER_MS;

impl Trunk {
    /// Hands out the rows of the shards that `leaves` selects, in order, and says whether each was sent.
    fn take_rows(&mut self, leaves: impl Fn(u16) -> bool, mut take: impl FnMut(u16, &Envelope, bool)) {
        let (sent, shards) = (self.kept_sent(), self.shards.make_contiguous());
        let (mut unsent, mut at) = (Queue::default(), 0);
        for part in self.rows.parts(0..sent).chain(self.rows.parts(sent..self.rows.len())) {
            let (is_sent, mut kept) = (at < sent, Vec::new());
            for (row, shard) in shards[at..at + part.slots()].iter_mut().enumerate() {
                if *shard != NO_SHARD && leaves(*shard) {
                    let envelope = match &part {
                        Part::Plain(slots) => slots[row],
                        Part::Packed(run, rows) => run.get(rows.start + row),
                    };
                    take(std::mem::replace(shard, NO_SHARD), &envelope, is_sent);
                } else if !is_sent {
                    kept.push(row as u32);
                }
            }
            at += part.slots();
            match part {
                _ if kept.is_empty() => {}
                _ if kept.len() == part.slots() => unsent.push_part(part),
                Part::Plain(slots) => kept.iter().for_each(|&row| unsent.push(&slots[row as usize])),
                Part::Packed(run, rows) => unsent.push_run(run.slice(rows).select(&kept)),
            }
        }
        self.rows.truncate(sent);
        self.rows.append(&mut unsent);
        let mut rows = 0..;
        self.shards.retain(|&shard| rows.next() < Some(sent) || shard != NO_SHARD);
        self.abandoned = self.shards.iter().filter(|&&shard| shard == NO_SHARD).count();
    }
}

impl Outbound {
    /// The slots of the channels in trunks that `select` picks.
    pub(in crate::outbound) fn joined(&self, select: impl Fn(&Channel) -> bool) -> Vec<u32> {
        let channels = if self.trunks.joined > 0 { &self.channels[..] } else { &[] };
        (0..).zip(channels).filter(|(_, it)| it.joined.is_some() && select(it)).map(|(slot, _)| slot).collect()
    }

    /// Takes these channels out of their trunks. The caller [resumes](Outbound::resume) or binds each.
    pub(in crate::outbound) fn take_out(&mut self, slots: &[u32]) {
        let (mut searched, mut left) = (Vec::new(), Vec::with_capacity(slots.len()));
        for &slot in slots {
            let channel = &mut self.channels[slot as usize];
            let (base, waiting) = (self.trunks.base(channel), self.trunks.waiting(channel));
            let Some(joined) = channel.joined.take() else { continue };
            self.trunks.assign(channel.shard, 0);
            self.trunks.joined -= 1;
            left.push((slot, channel.in_transit()));
            let (handled, overtaken) = (base - channel.base, channel.len());
            if overtaken == 0 {
                channel.waits_since_ns = self.now.mono_ns;
            }
            if handled > 0 {
                channel.skip_handled(handled);
                // A receiver acknowledges the channel's own runs before later rows of the trunk, so there are none.
                self.handled(slot, overtaken as u64);
            }
            if waiting > 0 && !searched.contains(&joined.trunk) {
                searched.push(joined.trunk);
            }
        }
        searched.into_iter().for_each(|trunk| self.return_rows(trunk));
        for (slot, in_transit) in left {
            self.transit_changed(slot, in_transit);
            self.weigh(slot);
        }
    }

    /// Gives the channels that have left a trunk their rows.
    fn return_rows(&mut self, at: u32) {
        let Trunks { all, sets, .. } = &mut self.trunks;
        let Some(set) = all[at as usize].set() else { return };
        let tallies = Trunks::tallies_mut(sets, set);
        let take = |index, envelope: &Envelope, is_sent| {
            let route = self.routes.of(ShardId::new(set, ShardIndex(index)));
            let slot = route.and_then(|route| route.channel.checked_sub(1)).expect("C3: each row has its channel");
            self.channels[slot as usize].take_row(envelope, is_sent && !is_on(Mutant::TrunkRowsUnsent));
        };
        all[at as usize].take_rows(|shard| tallies[usize::from(shard)].trunk != at + 1, take);
    }

    /// Lets a channel send that may have left its trunk.
    #[inline]
    pub(in crate::outbound) fn resume(&mut self, slot: u32) {
        let channel = &mut self.channels[slot as usize];
        if channel.must_resend && channel.open {
            let before = channel.in_transit();
            channel.rewind();
            self.transit_changed(slot, before);
        }
        self.list(slot);
    }

    /// These channels leave, and stay out for a while.
    pub(in crate::outbound) fn leave_all(&mut self, slots: &[u32]) {
        self.take_out(slots);
        for &slot in slots {
            self.channels[slot as usize].rest(self.now.mono_ns);
            self.resume(slot);
        }
    }

    /// The same for one, if it is in a trunk.
    #[inline]
    pub(in crate::outbound) fn leave(&mut self, slot: u32) {
        if let Some(joined) = self.channels[slot as usize].joined {
            self.leave_trunk(slot, joined.trunk);
        }
    }

    #[cold]
    fn leave_trunk(&mut self, slot: u32, at: u32) {
        let has_rows = self.trunks.waiting(&self.channels[slot as usize]) > 0;
        let (since_ns, searches) = &mut self.trunks.all[at as usize].searches;
        if self.now.mono_ns >= *since_ns + SEARCH_PERIOD_NS {
            (*since_ns, *searches) = (self.now.mono_ns, 0);
        }
        *searches += u32::from(has_rows);
        if *searches > SEARCHES_MAX {
            self.leave_all(&self.joined(|channel| channel.joined.is_some_and(|joined| joined.trunk == at)));
        } else {
            self.leave_all(&[slot]);
        }
    }

    /// Ends the trunks to a peer whose link or incarnation has ended. The caller rewinds or retargets its channels.
    pub(in crate::outbound) fn end_trunks(&mut self, peer: u32) {
        self.take_out(&self.joined(|channel| channel.target.is_some_and(|target| target.peer == peer)));
        for trunk in self.trunks.all.iter_mut().filter(|trunk| trunk.to.is_some_and(|(to, _)| to == peer)) {
            *trunk = Trunk::default();
        }
        self.trunks.slots.retain(|&(to, _), _| to != peer);
        self.peers.of_mut(peer).ready.retain(|slot| slot & TRUNK_SLOT == 0);
    }

    /// The sequence number of the last row in a trunk of each shard and sender. `sender` numbers those that are looked for.
    pub(in crate::outbound) fn last_rows(&self, sender: impl Fn(&Envelope) -> Option<usize>) -> LastRows {
        let mut last = LastRows::new();
        for (trunk, set) in self.trunks.all.iter().filter_map(|trunk| Some((trunk, trunk.set()?))) {
            let senders: Vec<_> = trunk.rows.iter().map(|envelope| sender(&envelope)).collect();
            let mut behind = vec![0; self.trunks.set(set).map_or(0, |set| set.tallies.len())];
            for (&index, sender) in trunk.shards.iter().zip(senders).rev() {
                let Some(behind) = behind.get_mut(usize::from(index)) else { continue };
                let shard = ShardId::new(set, ShardIndex(index));
                if let Some((sender, channel)) = sender.and_then(|it| Some((it, self.channel(shard)?))) {
                    last.entry((shard, sender)).or_insert(self.trunks.end(channel) - *behind);
                }
                *behind += 1;
            }
        }
        last
    }
}

pub(in crate::outbound) type LastRows = BTreeMap<(ShardId, usize), u64>;
