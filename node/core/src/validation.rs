//! Checks the envelopes that come in over a link, before a worker sees them (C6, C11).
//!
//! A simple packed run is checked by its base alone, and gets a [`Guard`] that its device applies to each message.

use ringfleet_abi::envelope::FLAGS_SHIFT;
use ringfleet_abi::hlc::check_ahead;
use ringfleet_abi::limits::PAYLOAD_BYTES_MAX;
use ringfleet_abi::mutants::{Mutant, is_on};
use ringfleet_abi::operation::OPERATION_INSPECT;
use ringfleet_abi::{DeadReason, Envelope, Flags, KeySpace, SessionId, SetId, ShardId};
use ringfleet_control::{Role, Verb, allowed};
use ringfleet_proto::peer::Source;
use ringfleet_proto::wire::{Run, TRUNK};
use ringfleet_runs::{Base, Block, Column, Guard, Layout, ShardKeys};

/// Flags that no message from outside may carry.
const CONTROL_FLAGS: [Flags; 2] = [Flags::MARKER, Flags::CONTROL];
/// A shorter run is cheaper to expand than to pass on by reference.
const SHARED_RUN_MIN: usize = 4;

/// Checks the envelopes of one run against the facts that they have in common.
#[derive(Clone, Copy)]
pub(crate) struct Validator {
    pub shard: ShardId,
    pub keys: KeySpace,
    pub shards: u16,
    pub session: Option<SessionId>,
    pub wall_ms: u64,
    /// Whether the sender is a client whose version has only plain one-slot messages.
    pub is_old: bool,
    pub role: Role,
    /// Whether the sender is a client of a tenant that the set is granted to.
    pub is_guest: bool,
    /// The largest bulk message that the set's type handles and its worker's ingress ring holds.
    pub bulk_bytes_max: usize,
    /// Slots left of the current message, and the decision on its first.
    pub following: (usize, Result<(), DeadReason>),
}

impl Validator {
    /// The columns of a run that may be passed on unread, with the link's session as their sender, and the guard for its device to check.
    ///
    /// A journal logs what was executed, so a journaled run must have no message that only its timestamp would stop. Its asks are
    /// expanded too, because the journal holds the reply to each.
    #[inline]
    pub fn check_packed<'a>(&self, run: &Run<'a>, is_journaled: bool) -> Option<(Block<'a>, Guard)> {
        let mut block = run.simple().filter(|block| block.slots() >= SHARED_RUN_MIN)?;
        let (base, width) = (block.base.envelope(), |column| block.layout.width(column));
        if check_ahead(base.stamp(), self.wall_ms).is_err() {
            return None;
        }
        let flags = match self.session {
            None => Flags::ASK.with(Flags::REPLY),
            Some(_) if is_journaled && (run.may_ask() || width(Column::Stamp) > 0) => return None,
            Some(_) if run.may_ask() => Flags::ASK,
            Some(_) => Flags::NONE,
        };
        if self.session.is_some() {
            if !can_take_session(block.base, block.layout) {
                return None;
            }
            block.base = Base::of(&self.with_session(base));
        }
        let (keys, is_client) = (self.shard_keys(), self.session.is_some());
        Some((block, Guard { shard: self.shard, keys, flags: flags.with(Flags::TRACE), is_client }))
    }

    fn shard_keys(&self) -> ShardKeys {
        ShardKeys::new(self.keys, self.shards, self.shard.index)
    }

    /// [`Validator::check_all`] for a run from its slot `skip` on, which begins a row. The decoder has checked the lengths of a long run.
    #[inline]
    pub fn check_rows(&self, run: &Run<'_>, skip: usize) -> Option<Flags> {
        if run.stride() == 1 {
            return self.check_all(run.envelopes(skip));
        }
        let without_length = |slot: Envelope| Envelope { bits: slot.flags().bits() << FLAGS_SHIFT, ..slot };
        self.check_all(run.envelopes(skip).step_by(run.stride()).map(without_length))
    }

    /// Checks a whole run without a decision per envelope. If it has only one-slot messages that [`Validator::check_next`] would take,
    /// returns the union of their flags. Any other run must be checked one by one.
    #[inline]
    pub fn check_all(&self, envelopes: impl Iterator<Item = Envelope>) -> Option<Flags> {
        let (keys, is_client) = (self.shard_keys(), self.session.is_some());
        let (mut union, mut is_valid) = (Envelope::default(), true);
        for envelope in envelopes {
            union.bits |= envelope.bits;
            union.hlc = union.hlc.max(envelope.hlc);
            is_valid &= (envelope.payload_len() <= PAYLOAD_BYTES_MAX)
                & (envelope.to_set == self.shard.set.0)
                & keys.contains(envelope.to_key)
                & (is_client | !envelope.from_client());
        }
        let allowed = Flags::ASK.with(Flags::TRACE).with(if is_client { Flags::NONE } else { Flags::REPLY });
        is_valid &= allowed.has(union.flags()) && union.following_slots() == 0;
        (is_valid && check_ahead(union.stamp(), self.wall_ms).is_ok()).then_some(union.flags())
    }

    /// Writes the link's session into a client's envelope as its sender, whatever the envelope claims (C11).
    #[inline]
    pub fn with_session(&self, envelope: Envelope) -> Envelope {
        self.session.map_or(envelope, |session| with_session(envelope, session))
    }

    /// Checks the envelope at `at` of the run, and writes the session into it. All slots of a message get the same decision.
    #[inline]
    pub fn check_next(&mut self, envelope: &mut Envelope, run: &Run<'_>, at: usize) -> Result<(), DeadReason> {
        let is_whole = self.following.0 > 0 || envelope.following_slots() == 0 || is_whole(run, at);
        *envelope = self.with_session(*envelope);
        if self.following.0 > 0 {
            self.following.0 -= 1;
        } else if is_whole && !envelope.is_continuation() {
            self.following = (envelope.slots_after(), self.check(envelope));
        } else {
            self.following = (0, Err(DeadReason::BadMessage));
        }
        self.following.1
    }

    pub fn forbids(&self, envelope: &Envelope) -> bool {
        envelope.is_operation()
            && (self.is_guest || envelope.kind != OPERATION_INSPECT && !allowed(self.role, Verb::Restart))
    }

    #[inline]
    fn check(&self, envelope: &Envelope) -> Result<(), DeadReason> {
        if self.session.is_some() {
            if envelope.flags().has(Flags::REPLY) && !envelope.is_broadcast() {
                return Err(DeadReason::BadMessage);
            }
        } else if envelope.from_client() {
            // A node speaks for its actors only.
            return Err(DeadReason::BadMessage);
        }
        let is_valid =
            envelope.check().is_ok() || !self.is_old && envelope.check_slot().is_ok() && !self.forbids(envelope);
        let is_too_long = envelope.is_bulk() && envelope.message_len() > self.bulk_bytes_max;
        if !is_valid || is_too_long || CONTROL_FLAGS.iter().any(|flag| envelope.flags().has(*flag)) {
            return Err(DeadReason::BadMessage);
        }
        if envelope.to_set != self.shard.set.0 {
            return Err(DeadReason::NoSuchSet);
        }
        // A worker must never get a message of a shard that it does not own: nobody else would account for it.
        if self.keys.shard_of(self.shards, envelope.to_key) != Some(self.shard.index) {
            return Err(DeadReason::NoSuchKey);
        }
        if check_ahead(envelope.stamp(), self.wall_ms).is_err() && !is_on(Mutant::StampAheadMerged) {
            return Err(DeadReason::StampAhead);
        }
        Ok(())
    }
}

/// Writes the session into the rows of a trunk, and gives them the guard of their set. Their keys are checked where they are divided among workers.
pub(crate) fn guard_trunk_rows(
    mut run: ringfleet_runs::Run,
    set: SetId,
    source: Source,
    may_ask: bool,
) -> ringfleet_runs::Run {
    let flags = match source {
        Source::Node(_) => Flags::ASK.with(Flags::REPLY),
        Source::Client(_) if may_ask => Flags::ASK,
        Source::Client(_) => Flags::NONE,
    };
    if let Source::Client(session) = source {
        if can_take_session(run.base, run.layout()) {
            run.base = Base::of(&with_session(run.base.envelope(), session));
        } else {
            run = ringfleet_runs::Run::of(
                &run.iter().map(|envelope| with_session(envelope, session)).collect::<Vec<_>>(),
            );
        }
    }
    let (shard, is_client) = (ShardId::new(set, TRUNK), source.is_client());
    run.guarded(Guard { shard, keys: ShardKeys::ANY, flags: flags.with(Flags::TRACE), is_client })
}

/// C11: no offset may reach the session, which is the upper half of the sender's key, or the sender's set.
#[inline]
fn can_take_session(base: Base, layout: Layout) -> bool {
    let highest = u128::from(base.from_key as u32) + (1 << (8 * layout.width(Column::Sender))) - 1;
    highest <= u32::MAX.into() && layout.width(Column::Sets) == 0
}

#[inline]
fn with_session(envelope: Envelope, session: SessionId) -> Envelope {
    let from_key = u64::from(session.0) << 32 | envelope.from_key & u64::from(u32::MAX);
    Envelope { from_set: SetId::CLIENT.0, from_key, ..envelope }
}

/// The first envelope of a run whose timestamp is too far ahead (C6).
pub(crate) fn first_ahead(run: &Run<'_>, wall_ms: u64) -> Option<Envelope> {
    let is_alike = run.simple().is_some_and(|block| block.layout.width(Column::Stamp) == 0);
    let mut envelopes = run.envelopes(0).take(if is_alike { 1 } else { usize::MAX });
    envelopes.find(|envelope| check_ahead(envelope.stamp(), wall_ms).is_err())
}

/// Whether the run has all slots of the message that begins at `at`.
fn is_whole(run: &Run<'_>, at: usize) -> bool {
    let mut slots = run.envelopes(at);
    let Some(mut last) = slots.next() else { return false };
    while last.following_slots() > 0 {
        let Some(next) = slots.next().filter(|next| next.continues(&last)) else { return false };
        last = next;
    }
    true
}

#[cfg(test)]
mod tests {
    use ringfleet_abi::limits::HLC_AHEAD_MS_MAX;
    use ringfleet_abi::{Hlc, ShardIndex};

    use super::*;

    /// The envelope with each field set to values on both sides of its limits.
    fn variants(good: Envelope) -> Vec<Envelope> {
        let mut all = vec![good; 4];
        all[0].to_set = 2;
        all[1].from_set = SetId::CLIENT.0;
        all[2].hlc = Hlc::from_wall_ms(1000 + HLC_AHEAD_MS_MAX).0 + 1;
        all[3].hlc = Hlc::from_wall_ms(1001 + HLC_AHEAD_MS_MAX).0;
        for to_key in (0..200).chain([u64::MAX]) {
            all.push(Envelope { to_key, ..good });
        }
        for bits in 0..=u16::MAX {
            all.push(Envelope { bits, ..good });
        }
        all
    }

    #[test]
    fn a_whole_run_passes_if_and_only_if_each_envelope_is_plain_and_passes_its_check() {
        for (keys, index) in
            [(KeySpace::Hashed, 1), (KeySpace::Dense { count: 100 }, 1), (KeySpace::Dense { count: 100 }, 2)]
        {
            for session in [None, Some(SessionId(7))] {
                let (shard, role) = (ShardId::new(SetId(1), ShardIndex(index)), Role::Client);
                let validator = Validator {
                    shard,
                    keys,
                    shards: 3,
                    session,
                    wall_ms: 1000,
                    is_old: false,
                    role,
                    is_guest: false,
                    bulk_bytes_max: 0,
                    following: (0, Ok(())),
                };
                let to_key = keys.key_in(3, shard.index).expect("a key");
                let good = Envelope { to_key, to_set: 1, from_set: 1, kind: 1, bits: 7, ..Envelope::default() };
                for odd in variants(good) {
                    let passes = odd.check().is_ok() && validator.check(&validator.with_session(odd)).is_ok();
                    assert_eq!(
                        validator.check_all([good, odd, good].into_iter()),
                        passes.then(|| odd.flags()),
                        "{odd:?}"
                    );
                }
            }
        }
    }
}
