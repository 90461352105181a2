//! The handover of a released shard: its release is reported only after its messages have drained and a commit wait has passed (C3, C6).
//!
//! ```text
//!   Released --no flush under way--> RouteCommit(v) --RouteFlushed(v)--> all that it sent is handled here or in our channels
//!            --none of it in our channels, and every clock past its timestamps--> ReportReleased
//! ```
//! **Order (C3).** After the report, the shard's actors continue at the next owner, and their new messages take another path. So the
//! report waits until everything that they sent here has been handled or reported lost:
//!
//! * (a) In the device's rings: the worker sent everything before `Released`, and so before the markers of the following commit.
//!   `RouteFlushed` says that those markers have arrived, and with them everything earlier.
//! * (b) In egress: the shell hands over a `RouteFlushed` only after all egress that was published before it. No later message of the
//!   shard enters our channels, and those already there are found by their sender.
//! * (c) In our channels: a channel drops a message when it is acknowledged as handled, or reported lost.
//!
//! **Bounds (C9).** Step (c) waits for receivers. Shards that move at the same time and send to each other would deadlock, each waiting
//! for the other's new owner, and a link may be down for long. So the wait ends after [`CLOSED_MS_MAX`] if no node runs the receiver, and
//! after [`OPEN_MS_MAX`] in any case. The shard's messages are then reported lost (`shard_restarted`), with every message of that channel
//! that may have been handled. Its messages to itself are reported lost at once: only its successor could take them, and that waits for
//! the report. As with any broken channel, a receiver that is more than [`OPEN_MS_MAX`] behind may have accepted a message that was
//! reported lost, and may handle it after the successor's messages.
//!
//! **Time (C6).** The shard's actors may have timestamps ahead of this node's clock, and the next owner's clock may be behind it. So the
//! report also waits until every clock that is not quarantined has passed every timestamp given here ([`HANDOVER_NS`]). The successor's
//! timestamps are then above its predecessor's. A lost node needs no such wait, because the margin of its lease is longer, and a node
//! that leaves waits as long itself.
//!
//! Two kinds of shard are reported at once: those of a set that is being deleted, which have no successor, and those that the view takes
//! back before this node has seen them assigned. Replies to clients are not awaited: an ask has one reply, whoever sends it (C4).

use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::{DeviceIndex, Envelope, Epoch, LostReason, ShardId};
use ringfleet_control::limits::HANDOVER_MS;
use ringfleet_proto::limits::UNDELIVERABLE_AFTER_MS;
use ringfleet_proto::now::{NS_PER_MS, Now};
use ringfleet_proto::outbound::{Mark, Outbound};

use super::{Member, Residence, Resident, SetEntry};
use crate::action::Action;
use crate::effects::Effects;
use crate::lease::Lease;

/// [`HANDOVER_MS`] in nanoseconds.
pub(crate) const HANDOVER_NS: u64 = HANDOVER_MS * NS_PER_MS;
/// How long a release waits for a shard that nobody runs to take its messages.
pub(crate) const CLOSED_MS_MAX: u64 = 5_000;
/// How long a release waits for its messages to be handled.
pub(crate) const OPEN_MS_MAX: u64 = UNDELIVERABLE_AFTER_MS;
/// How long the report of a lost device waits for its messages to be handled.
pub(crate) const LOST_MS_MAX: u64 = 1_000;

/// A shard that is gone from its device and whose release has not been reported.
#[derive(Debug)]
pub(super) struct Leaving {
    shard: ShardId,
    epoch: Epoch,
    device: DeviceIndex,
    member: usize,
    released_ns: u64,
    phase: Phase,
    /// Whether the shard's device was lost. `node::lost` says when that is reported, and the shard's own release never is.
    lost: bool,
}

#[derive(Debug)]
enum Phase {
    /// Another flush of the device is under way.
    Waiting,
    /// The release waits until this version of the device's routes is flushed.
    Flushing(u64),
    /// The release waits for these marks: the shard's last message in each channel that has one.
    Sending(Vec<Mark>),
}

impl Residence {
    /// Begins the handover of a shard that is gone from its device, and whose release the coordinator waits for.
    pub(super) fn leave(
        &mut self,
        &Resident { device, member, shard, epoch, .. }: &Resident,
        now: Now,
        effects: &mut Effects,
    ) {
        // A shard has at most one entry. An earlier one was for a residence that the coordinator no longer asks about.
        self.leaving.retain(|leaving| leaving.shard != shard);
        if is_deleting(&self.sets, shard) {
            effects.push(Action::ReportReleased { shard, epoch });
            return;
        }
        let released_ns = now.mono_ns;
        self.leaving.push(Leaving { shard, epoch, device, member, released_ns, phase: Phase::Waiting, lost: false });
        self.flush_leaving(device);
    }

    /// Begins the handover of a lost member's shards, including those that were just released there. No further message
    /// of that member enters this node's channels.
    pub fn leave_with(&mut self, member: usize, shards: &[(ShardId, Epoch)], now: Now, outbound: &Outbound) {
        let device = self.members[member].device;
        self.leaving.retain(|leaving| shards.iter().all(|(shard, _)| *shard != leaving.shard));
        let released_ns = now.mono_ns;
        // Shards that had been released before wait as long as the others now.
        for leaving in self.leaving.iter_mut().filter(|leaving| leaving.member == member && !leaving.lost) {
            (leaving.lost, leaving.released_ns) = (true, released_ns);
        }
        let gone =
            |&(shard, epoch)| Leaving { shard, epoch, device, member, released_ns, phase: Phase::Waiting, lost: true };
        self.leaving.extend(shards.iter().map(gone));
        self.mark_leaving(|leaving| leaving.member == member, outbound);
    }

    /// Whether a message that a lost member has sent is still under way.
    pub(super) fn is_leaving_with(&self, member: usize) -> bool {
        self.leaving.iter().any(|leaving| leaving.lost && leaving.member == member)
    }

    /// Reports the release of a shard that the view asks back and that does not live here.
    pub(super) fn report_never_assigned(&mut self, shard: ShardId, epoch: Epoch, effects: &mut Effects) {
        if !self.leaving.iter().any(|leaving| leaving.shard == shard) {
            effects.push(Action::ReportReleased { shard, epoch });
        }
    }

    /// Asks for a flush if a release waits for one, unless one is under way: one at a time serves all shards that leave meanwhile.
    fn flush_leaving(&mut self, device: DeviceIndex) {
        let port = &mut self.devices[usize::from(device.0)];
        let waits = |leaving: &Leaving| leaving.device == device && matches!(leaving.phase, Phase::Waiting);
        if port.flushed >= port.version && self.leaving.iter().any(waits) {
            port.routes_changed = true;
            port.urgent = true;
        }
    }

    /// Routes are committed, for whatever reason: everything that waits for a flush is served by this one.
    pub(super) fn leaving_commit(&mut self, device: DeviceIndex, version: u64) {
        for leaving in self.leaving.iter_mut().filter(|leaving| leaving.device == device) {
            if matches!(leaving.phase, Phase::Waiting) {
                leaving.phase = Phase::Flushing(version);
            }
        }
    }

    /// Advances the releases that waited for this flush: the messages sent under earlier routes have been consumed, and
    /// their egress handed over.
    pub(super) fn leaving_flushed(&mut self, device: DeviceIndex, flushed: u64, outbound: &Outbound) {
        let sent = |leaving: &Leaving| {
            leaving.device == device && matches!(leaving.phase, Phase::Flushing(version) if version <= flushed)
        };
        self.mark_leaving(sent, outbound);
        self.flush_leaving(device);
    }

    /// Finds the last message in each channel of every leaving shard that `which` selects.
    fn mark_leaving(&mut self, which: impl Fn(&Leaving) -> bool, outbound: &Outbound) {
        let mut shards: Vec<ShardId> =
            self.leaving.iter().filter(|leaving| which(leaving)).map(|leaving| leaving.shard).collect();
        if shards.is_empty() {
            return;
        }
        shards.sort_unstable();
        let mut marks = vec![Vec::new(); shards.len()];
        outbound.last_of_each(
            shards.len(),
            |envelope| shards.binary_search(&self.sender(envelope)?).ok(),
            |at, mark| marks[at].push(mark),
        );
        for leaving in self.leaving.iter_mut().filter(|leaving| which(leaving)) {
            if let Ok(at) = shards.binary_search(&leaving.shard) {
                leaving.phase = Phase::Sending(std::mem::take(&mut marks[at]));
            }
        }
    }

    /// Reports the releases and losses of which nothing is in flight any more. Call it whenever messages were acknowledged or lost, a
    /// flush has ended, or time has passed.
    pub fn report_handovers(&mut self, now: Now, lease: &Lease, outbound: &mut Outbound, effects: &mut Effects) {
        self.report_shards(now.mono_ns, lease, outbound, effects);
        self.report_devices(now, effects);
    }

    fn report_shards(&mut self, now_ns: u64, lease: &Lease, outbound: &mut Outbound, effects: &mut Effects) {
        if self.leaving.is_empty() {
            return;
        }
        self.update_marks(outbound);
        if self.time_out_handovers(now_ns, lease, outbound) {
            // Other shards may have marks in the channels that have just broken.
            self.update_marks(outbound);
        }
        let quiet_ns = self.quiet_ns;
        let sets = &self.sets;
        self.leaving.retain(|leaving| {
            let sent = matches!(&leaving.phase, Phase::Sending(marks) if marks.is_empty());
            let (mut sent, mut past) = (sent, quiet_ns.max(leaving.released_ns + HANDOVER_NS) <= now_ns);
            past |= is_on(Mutant::HandoverEarly);
            sent |= is_on(Mutant::ReleaseEarly);
            let done = sent && (past || leaving.lost) || is_deleting(sets, leaving.shard);
            if done && !leaving.lost {
                effects.push(Action::ReportReleased { shard: leaving.shard, epoch: leaving.epoch });
            }
            !done
        });
    }

    /// Forgets the marks whose messages no longer wait.
    fn update_marks(&mut self, outbound: &Outbound) {
        let mut renumbered = false;
        for leaving in &mut self.leaving {
            if let Phase::Sending(marks) = &mut leaving.phase {
                // A channel that broke has kept what was certainly not executed, under other numbers.
                renumbered |= marks.iter().any(|mark| outbound.is_renumbered(mark));
                marks.retain(|mark| outbound.is_waiting(mark));
            }
        }
        if renumbered {
            self.mark_leaving(|leaving| matches!(leaving.phase, Phase::Sending(_)), outbound);
        }
    }

    /// Reports as lost the messages that a handover has awaited for too long, or that wait for their own sender (C9). Returns whether there were any.
    fn time_out_handovers(&mut self, now_ns: u64, lease: &Lease, outbound: &mut Outbound) -> bool {
        let Self { leaving, members, placement, incarnation, .. } = self;
        let nobody_runs = |shard| {
            let placed = placement.of(shard).filter(|placed| placed.incarnation == *incarnation);
            placed.is_some_and(|placed| members.get(placed.member).is_some_and(Member::is_stale))
        };
        // The losses are sorted by channel and sender, so that each channel breaks once.
        let mut losing: Vec<(Mark, ShardId)> = Vec::new();
        let mut too_late = false;
        for leaving in leaving {
            let waited_ms = now_ns.saturating_sub(leaving.released_ns) / NS_PER_MS;
            let Phase::Sending(marks) = &mut leaving.phase else { continue };
            marks.retain(|mark| {
                let itself = mark.shard() == leaving.shard || leaving.lost && nobody_runs(mark.shard());
                let late = if leaving.lost {
                    waited_ms >= LOST_MS_MAX
                } else {
                    waited_ms >= OPEN_MS_MAX || waited_ms >= CLOSED_MS_MAX && !outbound.is_open(mark)
                };
                too_late |= leaving.lost && late && !itself;
                if late || itself {
                    losing.push((*mark, leaving.shard));
                }
                !(late || itself)
            });
        }
        losing.sort_unstable_by_key(|(mark, shard)| (mark.shard(), *shard));
        for channel in losing.chunk_by(|(one, _), (next, _)| one.shard() == next.shard()) {
            let is_lost = |shard| channel.binary_search_by_key(&shard, |(_, shard)| *shard).is_ok();
            let of_it = |envelope: &Envelope| self.sender(envelope).is_some_and(is_lost);
            outbound.lose(&channel[0].0, LostReason::ShardRestarted, of_it);
        }
        if too_late {
            self.quiet_ns = self.quiet_ns.max(lease.end_ns() + HANDOVER_NS);
        }
        !losing.is_empty()
    }

    /// When [`Residence::report_handovers`] has something to do by the clock alone.
    pub fn handovers_due_ns(&self, now: Now) -> Option<u64> {
        let due = |leaving: &Leaving| {
            let Phase::Sending(marks) = &leaving.phase else { return None };
            let after_ms = |ms: u64| leaving.released_ns + ms * NS_PER_MS;
            Some(if leaving.lost {
                after_ms(LOST_MS_MAX)
            } else if marks.is_empty() {
                self.quiet_ns.max(leaving.released_ns + HANDOVER_NS)
            } else if now.mono_ns < after_ms(CLOSED_MS_MAX) {
                after_ms(CLOSED_MS_MAX)
            } else {
                // A channel that is open now may be closed by a view, which comes through here anyway.
                after_ms(OPEN_MS_MAX)
            })
        };
        self.leaving.iter().filter_map(due).chain(self.devices_due_ns()).min()
    }
}

fn is_deleting(sets: &[Option<SetEntry>], shard: ShardId) -> bool {
    sets.get(usize::from(shard.set.0)).copied().flatten().is_none_or(|set| set.deleting)
}
