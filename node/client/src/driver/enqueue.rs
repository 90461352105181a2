//! Stamps the messages of a session and sorts them into their channels (C3, C6).

use ringfleet_abi::{Envelope, Flags, SetId, ShardId};
use ringfleet_proto::outbound::EnqueueError;
use ringfleet_runs::{Bundle, Column, Destination, Run, Sharding};

use super::Driver;
use super::asks::Sent;
use crate::columns::{Columns, MEAN_RUN_MIN, Queued};
use crate::session::SetRoute;
use crate::trace::mark;

const WINDOW_BOUNDS_CHANNELS: &str = "C9: the session's window bounds what its outbound holds";

impl Driver {
    /// Takes plain envelopes, and the columns between them, in order.
    pub(super) fn enqueue(&mut self, envelopes: &mut [Envelope], queued: Vec<Queued>) {
        self.sampler.follow(&self.shared);
        self.sampler.sample(&self.shared, envelopes);
        // C6: later than every reply so far. Sequence numbers order a session's messages, so they share the stamp until the next
        // reply, and a run states it once. Without the wall clock: nodes refuse what is ahead of theirs.
        let (stamp, mut done) = (self.shared.clock.last().plus(1).0, 0);
        for Queued { after, columns } in queued {
            self.enqueue_plain(&envelopes[done..after], stamp);
            match columns {
                Columns::Sorted(bundle) => self.enqueue_bundle(bundle, stamp),
                Columns::Gathered(rows) => {
                    match rows.sort() {
                        Some(bundle) => self.enqueue_bundle(bundle, stamp),
                        None => {
                            let mut envelopes: Vec<_> = rows.envelopes().collect();
                            self.sampler.sample(&self.shared, &mut envelopes);
                            self.enqueue_plain(&envelopes, stamp);
                        }
                    }
                    self.spare = Some(rows);
                }
            }
            done = after;
        }
        self.enqueue_plain(&envelopes[done..], stamp);
        self.asks.note(&self.sent);
        self.sent.clear();
        if self.buffers.is_wasteful(|| self.outbound.stats().queued_now as usize) {
            self.outbound.release_buffers();
            self.buffers.compacted();
        }
    }

    fn enqueue_bundle(&mut self, bundle: Bundle, stamp: u64) {
        self.buffers.watch(&bundle.buffer);
        for (destination, mut run) in bundle.runs {
            let stride = run.stride();
            (run.base.hlc, self.is_extended) = (stamp, self.is_extended || stride > 1);
            // A traced message leaves its run, so that the others need no columns for flags and timestamps.
            while let Some(row) = self.sampler.choose(&self.shared, run.messages()) {
                let slots = row * stride..(row + 1) * stride;
                let mut traced: Vec<_> = run.envelopes(slots.clone()).collect();
                mark(&mut traced, self.shared.trace_stamp());
                if row > 0 {
                    self.enqueue_to(destination, run.slice(0..slots.start), stamp);
                }
                self.enqueue_plain(&traced, stamp);
                run.skip(slots.end);
            }
            if !run.is_empty() {
                self.enqueue_to(destination, run, stamp);
            }
        }
    }

    #[inline]
    fn enqueue_to(&mut self, destination: Destination, run: Run, stamp: u64) {
        match destination {
            Destination::Shard(shard) => self.enqueue_run(shard, run, stamp),
            Destination::Set(set) => self.enqueue_mixed(set, run, stamp),
            Destination::Session(_) | Destination::Topic(_) => unreachable!("a client sends to actors only"),
        }
    }

    fn enqueue_mixed(&mut self, set: SetId, run: Run, stamp: u64) {
        let rest = if run.base.envelope().flags().has(Flags::ASK) {
            let (asks, stride, sent) = (run.clone(), run.stride(), &mut self.sent);
            let numbers = asks.column(Column::Sender, 0..asks.len()).as_chunks().0;
            self.outbound.enqueue_mixed(set, run, |slot, shard, position| {
                let (row, part) = if stride == 1 { (slot, 0) } else { (slot / stride, slot % stride) };
                if part == 0 {
                    sent.push((u32::from_le_bytes(numbers[row]), Sent { shard, position, is_extended: stride > 1 }));
                }
            })
        } else {
            self.outbound.enqueue_mixed(set, run, |_, _, _| {})
        };
        let Some(rest) = rest else { return };
        let sharding = self.routes.get(&set.0).map(|route| Sharding::new(route.keys, route.shards));
        let Some(runs) = sharding.and_then(|sharding| rest.by_shard(sharding, MEAN_RUN_MIN)) else {
            let mut envelopes = vec![Envelope::default(); rest.len()];
            rest.expand(&mut envelopes);
            return self.enqueue_plain(&envelopes, stamp);
        };
        runs.first().into_iter().for_each(|(_, run)| self.buffers.watch(run.buffer()));
        for (index, run) in runs {
            self.enqueue_run(ShardId::new(set, index), run, stamp);
        }
    }

    #[inline]
    fn enqueue_run(&mut self, shard: ShardId, run: Run, stamp: u64) {
        let (asks, position) = (self.sent.len(), self.outbound.waiting(shard) as u64);
        if run.base.envelope().flags().has(Flags::ASK) {
            let position = position + self.outbound.left(shard);
            let numbers =
                run.column(Column::Sender, 0..run.len()).as_chunks().0.iter().map(|it| u32::from_le_bytes(*it));
            let (positions, is_extended) = ((position..).step_by(run.stride()), run.stride() > 1);
            self.sent.extend(numbers.zip(positions.map(|position| Sent { shard, position, is_extended })));
        }
        match self.outbound.enqueue_run(shard, run) {
            Ok(0) => self.want_owner(shard),
            Ok(_) => {}
            Err(run) => {
                self.sent.truncate(asks);
                self.enqueue_plain(&run.iter().collect::<Vec<_>>(), stamp);
            }
        }
    }

    fn enqueue_plain(&mut self, mut envelopes: &[Envelope], stamp: u64) {
        while let Some(first) = envelopes.first() {
            let route = self.routes.get(&first.to_set).copied();
            let mut taken = route.map_or(0, |route| self.append(route, envelopes, stamp));
            if taken == 0 {
                self.enqueue_slot(route, &stamped(first, stamp));
                let route = route.filter(|_| first.is_continuation());
                taken = 1 + route.map_or(0, |route| self.append_rest(route, envelopes, stamp));
            }
            envelopes = &envelopes[taken..];
        }
    }

    /// Appends the one-slot messages that `envelopes` begins with, while they go to one set and its open channels. Returns how many.
    fn append(&mut self, route: SetRoute, envelopes: &[Envelope], stamp: u64) -> usize {
        let (set, mut taken) = (envelopes[0].to().set, 0);
        let mut appender = self.outbound.appender();
        for envelope in envelopes.iter().take_while(|envelope| envelope.to_set == set.0 && envelope.check().is_ok()) {
            let Some(index) = route.keys.shard_of(route.shards, envelope.to_key) else { break };
            let shard = ShardId::new(set, index);
            let Some(at) = appender.append(shard, &stamped(envelope, stamp), || true) else { break };
            note_ask(&mut self.sent, || appender.left(shard), shard, at, envelope);
            if at == 0 {
                self.refilled.push(shard);
            }
            taken += 1;
        }
        drop(appender);
        assert!(self.outbound.stats().queued_now <= self.bound as u64, "{WINDOW_BOUNDS_CHANNELS}");
        while let Some(shard) = self.refilled.pop() {
            self.want_owner(shard);
        }
        taken
    }

    /// Appends the slots that follow the first of `envelopes` in its message. Returns how many.
    fn append_rest(&mut self, route: SetRoute, envelopes: &[Envelope], stamp: u64) -> usize {
        let (first, mut appender) = (&envelopes[0], self.outbound.appender());
        let Some(index) = route.keys.shard_of(route.shards, first.to_key) else { return 0 };
        let shard = ShardId::new(first.to().set, index);
        let append = |slot: &&Envelope| appender.append(shard, &stamped(slot, stamp), || true).is_some();
        envelopes[1..].iter().take(first.slots_after()).take_while(append).count()
    }

    fn enqueue_slot(&mut self, route: Option<SetRoute>, envelope: &Envelope) {
        self.is_extended |= envelope.check().is_err();
        let index = route.and_then(|route| route.keys.shard_of(route.shards, envelope.to_key));
        let shard = ShardId::new(envelope.to().set, index.unwrap_or_default());
        match index.map(|_| self.outbound.enqueue(shard, envelope)) {
            Some(Ok(at)) => {
                note_ask(&mut self.sent, || self.outbound.left(shard), shard, at, envelope);
                // The owner of a channel that has messages is wanted already.
                if at == 0 {
                    self.want_owner(shard);
                }
            }
            Some(Err(EnqueueError::NoRoom)) => panic!("{WINDOW_BOUNDS_CHANNELS}"),
            Some(Err(EnqueueError::NoSuchShard)) | None => self.end_unsent(shard, envelope),
        }
    }

    fn want_owner(&mut self, shard: ShardId) {
        if let Some((_, owner)) = self.outbound.owner(shard) {
            self.want(owner);
        }
    }
}

/// A traced message has its timestamp already.
#[inline(always)]
fn stamped(envelope: &Envelope, stamp: u64) -> Envelope {
    Envelope { hlc: if envelope.hlc == 0 { stamp } else { envelope.hlc }, ..*envelope }
}

/// Records where an ask lies whose first slot was appended at `at`.
#[inline]
fn note_ask(sent: &mut Vec<(u32, Sent)>, left: impl FnOnce() -> u64, shard: ShardId, at: usize, envelope: &Envelope) {
    if let Some((_, number @ 1..)) = envelope.from().as_client()
        && !envelope.is_continuation()
    {
        let position = left() + at as u64;
        sent.push((number, Sent { shard, position, is_extended: envelope.check().is_err() }));
    }
}
