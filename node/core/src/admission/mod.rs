//! Admission of the messages that arrive over links (C2, C3, C6, C9, C11). `completion` takes over when a worker is done with them.
//!
//! A whole frame is held while this node's lease is over, while its view is older than the sender's, or while the sender joined after
//! that view. Each run of the frame then gets the answer of the first row that applies:
//!
//! ```text
//!   sender fenced by the view            ChannelLost(SenderFenced), and the link is closed
//!   frame past its lease end + 250 ms    Busy at first                      the lease may have been renewed since
//!   client: set not its to reach         ChannelLost(SetDeleted)            (borders)
//!   set not in the view                  ChannelLost(SetDeleted)
//!   paused for a migration               Busy
//!   shard not resident at that epoch     Moved with the epoch and node of the view
//!   being assigned or opened             Busy
//!   producer: not its name's holder      ChannelLost(SenderFenced)
//!   producer: a retired message          ChannelLost(Undeliverable)         (its position must not pass the record)
//!   producer: timestamp too far ahead    Busy, and a NACK                   (its position must not pass the record)
//!   client: backpressure on the set      Busy                               (flow)
//!   client: gate of the shard closed     Busy                               (a device refused before)
//!   worker's queue at its bound          Busy
//!   others must be queued ahead of it    Busy                               (backlog)
//!   otherwise                            the filter decides
//! ```
//! `run` takes a run through these checks and into its worker's queue, and `refusal` has the answers. A run that mixes shards goes to `trunks`.

mod refusal;
mod run;

use std::collections::BTreeMap;

use ringfleet_abi::hlc::check_ahead;
use ringfleet_abi::limits::LEASE_GRACE_MS;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{Envelope, LostReason, SetId};
use ringfleet_proto::now::Now;
use ringfleet_proto::peer::{LinkId, Source};
use ringfleet_proto::wire::{Deliver, DeliverHeader, Run, TRUNK};
use ringfleet_runs::Divided;

use self::refusal::Refusal;
use crate::backlog::Backlog;
use crate::buffers::{Buffers, FrameBytes};
use crate::completion::Completion;
use crate::config::NodeConfig;
use crate::dead_letters::DeadLetterLog;
use crate::durability::Durable;
use crate::effects::Effects;
use crate::flow::FlowControl;
use crate::inbound::Inbound;
use crate::key_texts::Dictionaries;
use crate::lease::Lease;
use crate::ledger::Ledger;
use crate::links::Links;
use crate::migration::Migrations;
use crate::producers::{ProducerMarks, Producers};
use crate::replies::{Replier, Replies};
use crate::residence::Residence;
use crate::telemetry::TrafficMeter;
use crate::trunks::{RowAccounts, TrunkHandler, Trunks};

/// The limits that admission checks messages against.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// The bytes of the longest message that each type handles, by type index.
    longest_messages: Vec<usize>,
    /// By set: the kinds and sizes that its type has stopped handling.
    pub retired: BTreeMap<SetId, Vec<(u16, usize)>>,
}

impl Admission {
    pub fn set_longest_messages(&mut self, bytes: Vec<usize>) {
        self.longest_messages = bytes;
    }
}

/// The sender of a frame.
#[derive(Clone, Copy)]
struct Sender {
    source: Source,
    /// The slot of the source in [`Inbound`].
    slot: u32,
}

/// The parts of the node that decide on an arriving message, queue it and count it.
pub(crate) struct AdmissionHandler<'a> {
    pub now: Now,
    pub config: &'a NodeConfig,
    pub admission: &'a Admission,
    pub lease: &'a Lease,
    pub flow: &'a FlowControl,
    pub backlog: &'a Backlog,
    pub migrations: &'a mut Migrations,
    pub links: &'a mut Links,
    pub replies: &'a mut Replies,
    pub buffers: &'a mut Buffers,
    pub traffic: &'a mut TrafficMeter,
    pub dead_letters: &'a mut DeadLetterLog,
    pub residence: &'a mut Residence,
    pub inbound: &'a mut Inbound,
    pub trunks: &'a mut Trunks,
    pub durable: &'a mut Durable,
    pub dictionaries: &'a mut Dictionaries,
    pub producers: &'a mut Producers,
    pub ledger: &'a mut Ledger,
    pub effects: &'a mut Effects,
}

impl AdmissionHandler<'_> {
    /// Takes in a frame that need not wait for a view or a lease. Returns false if its sender is fenced.
    pub fn deliver(&mut self, link: LinkId, deliver: &Deliver<'_>, mut frame: FrameBytes<'_>) -> bool {
        let header = deliver.header;
        let mut marks = self.links.get_mut(link).and_then(|link| link.marks.take());
        marks.iter().for_each(|it| self.buffers.watch_buffer(it.marks.buffer()));
        let Some(slot) = self.inbound.source(header.source, link, self.now.mono_ns) else {
            // There is no memory for another client, which must not take silence for a lost link. Nodes always find room, and so does
            // this node itself, which would not hear the answer.
            self.refuse_unknown_sender(link, deliver);
            return true;
        };
        let (sender, fencing) = (Sender { source: header.source, slot }, self.check_fencing(&header));
        self.trunk_handler().detach_stopped();
        let (mut runs, mut has_detached) = (deliver.runs(), false);
        while let (rest, Some(run)) = (runs, runs.next()) {
            if run.header.shard.index == TRUNK && deliver.has_trunks() {
                let is_allowed = fencing.is_ok() && self.check_access(sender, link, &run).is_ok();
                let ahead = frame.ahead.divided.pop_front();
                self.deliver_trunk_run(sender, &header, (&run, is_allowed), ahead, &mut frame);
                continue;
            }
            if self.trunks.attached(slot, run.header.shard).is_some() {
                // C9: one search of the frame is enough, unless the channel has joined in this very frame. No sender does that, and the
                // run is ignored.
                if std::mem::replace(&mut has_detached, true) {
                    continue;
                }
                self.trunk_handler().detach_left(slot, rest);
            }
            let refusals = run.joins.then(|| self.inbound.refusals());
            let count = run.header.count as usize;
            let own = marks.as_mut().and_then(|rest| rest.marks.split_off(count));
            let producer = marks.as_ref().map(|it| ProducerMarks { name: &it.name, marks: own.as_ref() });
            if let Err(refusal) = fencing.and_then(|()| self.check_access(sender, link, &run)) {
                self.refuse(sender, &run.header, refusal);
            } else if !self.defer_for_durability(sender, &header, &run) {
                self.deliver_run(sender, &run, producer, &mut frame);
            }
            if refusals.is_some_and(|before| before == self.inbound.refusals()) {
                self.trunk_handler().attach(slot, &header, &run);
            }
        }
        !matches!(fencing, Err(Refusal::Lost(_)))
    }

    /// Refuses the frame of a node that the view has fenced, or that was sent under a lease which has ended (C2).
    fn check_fencing(&self, header: &DeliverHeader) -> Result<(), Refusal> {
        let Source::Node(incarnation) = header.source else { return Ok(()) };
        let is_late = header.lease_end_ms.saturating_add(LEASE_GRACE_MS) < self.now.wall_ms;
        let outcome = if !self.links.is_member(incarnation.0) {
            Err(Refusal::Lost(LostReason::SenderFenced))
        } else if is_late && !is_on(Mutant::LateFrameTaken) {
            Err(Refusal::Busy)
        } else {
            Ok(())
        };
        tracing::trace!(
            target: "fence",
            receiver = self.config.incarnation.0,
            incarnation = incarnation.0,
            lease_end_ms = header.lease_end_ms,
            "{}",
            if outcome.is_err() { "refused" } else { "accepted" }
        );
        outcome
    }

    /// Refuses a client's run to a set that the client may not reach, as if the set did not exist (C11).
    #[inline]
    fn check_access(&mut self, sender: Sender, link: LinkId, run: &Run<'_>) -> Result<(), Refusal> {
        let is_allowed = !sender.source.is_client() || self.links.may_send(link, run.header.shard.set);
        if is_allowed { Ok(()) } else { Err(Refusal::Lost(LostReason::SetDeleted)) }
    }

    /// Lets a checkpoint, a recovery or the journal refuse a run (C5). Returns whether one did.
    #[inline]
    fn defer_for_durability(&mut self, sender: Sender, header: &DeliverHeader, run: &Run<'_>) -> bool {
        let Self { now, lease, replies, links, traffic, effects, .. } = self;
        let send_reply =
            |reply: &Envelope| _ = Replier::new(*now, lease, replies, links, traffic).reply(reply, effects);
        self.durable.defer(sender.slot, header, run, (self.residence, self.inbound), send_reply)
    }

    /// Takes in a run of a trunk. `is_allowed` says that its frame and its link may reach the set.
    fn deliver_trunk_run(
        &mut self,
        sender: Sender,
        header: &DeliverHeader,
        (run, is_allowed): (&Run<'_>, bool),
        ahead: Option<Divided>,
        frame: &mut FrameBytes<'_>,
    ) {
        let (set, is_client) = (run.header.shard.set, sender.source.is_client());
        let is_open = is_allowed
            && self.durable.takes_trunk(set, is_client, header.placement_index)
            && !(is_client && self.flow.refuses(set));
        let block =
            run.block().filter(|block| is_open && check_ahead(block.base.envelope().stamp(), self.now.wall_ms).is_ok());
        let (Some(trunk), Some(block)) = (self.trunks.expecting(sender.slot, &run.header), block) else {
            return self.trunk_handler().refuse_run(sender.slot, &run.header);
        };
        let rows = self.buffers.share(frame, &block, 0..block.slots());
        let Self { now, config, durable, trunks, residence, inbound, effects, flow, traffic, ledger, .. } = self;
        let mut handler = TrunkHandler { now: *now, config, durable, trunks, residence, inbound, effects };
        handler.enqueue_run(trunk, run, rows, ahead, &mut RowAccounts { flow, traffic, ledger });
    }

    #[inline]
    fn trunk_handler(&mut self) -> TrunkHandler<'_> {
        let Self { now, config, durable, trunks, residence, inbound, effects, .. } = self;
        TrunkHandler { now: *now, config, durable, trunks, residence, inbound, effects }
    }

    #[inline]
    fn completion(&mut self) -> Completion<'_> {
        let Self { now, config, residence, inbound, trunks, durable, dictionaries, producers, ledger, effects, .. } =
            self;
        Completion { now: *now, config, residence, inbound, trunks, durable, dictionaries, producers, ledger, effects }
    }
}
