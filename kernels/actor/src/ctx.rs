//! The context through which a handler sends, replies, sets timers and stops.
//!
//! The k-th send of an invocation gets the invocation's timestamp plus k, so a replay produces the same timestamps (C6). Sends count against
//! the type's `max_sends` (C9).

use std::cell::Cell;

use ringfleet_abi::limits::{BULK_SENT_BYTES_MAX, MAX_SENDS_DEFAULT, PAYLOAD_BYTES_MAX, TIMER_DELAY_MS_MAX};
use ringfleet_abi::{ActorId, ActorKey, Draws, Envelope, Flags, Hlc, SetId, model};

use crate::actor::{Accepts, ActorRef};
use crate::address::{ReplyTo, SetRef, Topic};
use crate::fault::Fault;
use crate::loaded::Outgoing;
use crate::message::{AnyMessage, envelope, header, is_bulk};
use crate::plain::Plain;
use crate::sends::{SendBuffer, Target};
use crate::table::{AnyTable, Model, MultiModel, Rows, Table, TableData, TableDescriptor};

/// The context of one handler invocation. Inside a handler, write its calls without `?`: the macro propagates their faults.
#[derive(Debug)]
pub struct Ctx<'a> {
    me: ActorId,
    incoming: &'a Envelope,
    /// The whole payload, if the message takes several slots.
    payload: &'a [u8],
    hlc: Hlc,
    sends: &'a mut SendBuffer,
    /// A cell, so that a number can be drawn within the arguments of a send.
    draws: &'a Cell<Draws>,
    max_sends: usize,
    /// The bytes of bulk messages that it may still send.
    bulk_bytes_left: usize,
    stopped: bool,
    /// A cell, for the same reason as `draws`.
    replied: Cell<bool>,
    fault_site: u32,
    tables: &'a [TableData],
    model_steps: Cell<u32>,
}

impl<'a> Ctx<'a> {
    /// For devices: the context in which `me` handles `incoming` at timestamp `hlc`. It clears `sends`, which holds the handler's sends once
    /// that has returned `Ok`. `draws` is the actor's random number state, which persists between invocations.
    #[must_use]
    #[inline]
    pub fn new(me: ActorId, incoming: &'a Envelope, hlc: Hlc, sends: &'a mut SendBuffer, draws: &'a mut Draws) -> Self {
        sends.clear();
        Self {
            me,
            incoming,
            payload: &[],
            hlc,
            sends,
            draws: Cell::from_mut(draws),
            max_sends: MAX_SENDS_DEFAULT,
            bulk_bytes_left: 0,
            stopped: false,
            replied: Cell::new(false),
            fault_site: 0,
            tables: &[],
            model_steps: Cell::new(0),
        }
    }

    /// For devices: the whole payload of a message of several slots, of which `incoming` is the first.
    #[inline]
    pub fn set_payload(&mut self, payload: &'a [u8]) {
        self.payload = payload;
    }

    /// For devices: the versions of the tables that this invocation sees. Any other table is empty.
    #[inline]
    pub fn set_tables(&mut self, tables: &'a [TableData]) {
        self.tables = tables;
    }

    /// For devices: whether the handler has replied to the sender, or promised to reply later.
    #[must_use]
    #[inline]
    pub fn replied(&self) -> bool {
        self.replied.get()
    }

    /// For devices: the source line at which the handler failed, as a `Failure::site`; 0 if unknown.
    #[must_use]
    #[inline]
    pub fn fault_site(&self) -> u32 {
        self.fault_site
    }

    pub(crate) fn set_fault_site(&mut self, site: u32) {
        self.fault_site = site;
    }

    #[inline]
    pub(crate) fn payload(&self) -> &'a [u8] {
        self.payload
    }

    /// For devices: whether the handler has called [`Ctx::stop`].
    #[must_use]
    #[inline]
    pub fn stopped(&self) -> bool {
        self.stopped
    }

    /// For generated code: sets how many messages this invocation may send.
    #[doc(hidden)]
    #[inline]
    pub fn allow_sends(&mut self, max_sends: u32) {
        self.max_sends = max_sends as usize;
    }

    /// For generated code: lets a wide type send bulk messages.
    #[doc(hidden)]
    #[inline]
    pub fn allow_bulk(&mut self) {
        self.bulk_bytes_left = BULK_SENT_BYTES_MAX;
    }

    /// A zeroed value that the parallel loops of a wide type can share: `let mut sums: [f32; 1024] = ctx.scratch();`.
    #[must_use]
    #[inline(always)]
    pub fn scratch<T: Plain>(&self) -> T {
        T::zeroed()
    }

    /// Sends a message to an actor, whose type must handle it.
    ///
    /// # Errors
    /// [`Fault::TooManySends`], which fails the actor.
    #[inline]
    pub fn tell<A: Accepts<M>, M: AnyMessage>(&mut self, to: ActorRef<A>, message: &M) -> Result<(), Fault> {
        self.send(Target::Tag(to.set_tag()), ActorId::new(SetId::NONE, to.key()), message, Flags::NONE)
    }

    /// Replies to the current ask. If the current message is a tell, sends the reply to its sender as a tell.
    ///
    /// # Errors
    /// [`Fault::TooManySends`], which fails the actor.
    #[inline]
    pub fn reply<M: AnyMessage>(&mut self, message: &M) -> Result<(), Fault> {
        let flags = if self.incoming.flags().has(Flags::ASK) { Flags::REPLY } else { Flags::NONE };
        let to = self.incoming.from();
        self.replied.set(true);
        self.send(Target::Set(to.set), to, message, flags)
    }

    /// Promises to answer the current message later, and returns the address for [`Ctx::reply_to`]. A client's ask then stays open until
    /// the reply or its timeout.
    #[must_use]
    #[inline]
    pub fn defer_reply(&self) -> ReplyTo {
        self.replied.set(true);
        ReplyTo::new(self.incoming.from())
    }

    /// Answers a message whose reply was deferred, by this actor or another. An actor receives the answer as an ordinary message.
    ///
    /// # Errors
    /// [`Fault::TooManySends`], which fails the actor.
    #[inline]
    pub fn reply_to<M: AnyMessage>(&mut self, to: ReplyTo, message: &M) -> Result<(), Fault> {
        let to = to.sender();
        *self.replied.get_mut() |= to == self.incoming.from();
        self.send(Target::Set(to.set), to, message, if to.set == SetId::CLIENT { Flags::REPLY } else { Flags::NONE })
    }

    /// Publishes a message to the subscribers of a topic.
    ///
    /// # Errors
    /// [`Fault::TooManySends`], which fails the actor.
    #[inline]
    pub fn publish<M: AnyMessage>(&mut self, topic: Topic<M>, message: &M) -> Result<(), Fault> {
        const { assert!(!is_bulk::<M>(), "a bulk message cannot be published: reply with it") };
        self.send(Target::Set(SetId::CLIENT), ActorId::topic(topic.tag()), message, Flags::NONE)
    }

    /// Tells every active actor of a set. Each receives it after this actor's earlier messages to it. It counts as one send.
    ///
    /// # Errors
    /// [`Fault::TooManySends`], which fails the actor.
    #[inline]
    pub fn broadcast<A: Accepts<M>, M: AnyMessage>(&mut self, to: SetRef<A>, message: &M) -> Result<(), Fault> {
        const { assert!(!is_bulk::<M>(), "a bulk message cannot be broadcast: tell each actor") };
        self.send(Target::Tag(to.set_tag()), ActorId::new(SetId::NONE, 0), message, Flags::BROADCAST)
    }

    /// For generated code: tells an actor of this actor's own set.
    #[doc(hidden)]
    #[inline]
    pub fn __tell_member<M: AnyMessage>(&mut self, key: ActorKey, message: &M) -> Result<(), Fault> {
        self.send(Target::Tag(self.draws.get().tag), ActorId::new(SetId::NONE, key), message, Flags::NONE)
    }

    /// For generated code: broadcasts to this actor's own set.
    #[doc(hidden)]
    #[inline]
    pub fn __broadcast_members<M: AnyMessage>(&mut self, message: &M) -> Result<(), Fault> {
        self.send(Target::Tag(self.draws.get().tag), ActorId::new(SetId::NONE, 0), message, Flags::BROADCAST)
    }

    /// Sets a timer, which sends a message of at most 32 bytes to this actor after `delay_ms`.
    ///
    /// # Errors
    /// [`Fault::TooManySends`] or [`Fault::DelayTooLong`], which fail the actor.
    #[inline]
    pub fn after<M: AnyMessage>(&mut self, delay_ms: u32, message: &M) -> Result<(), Fault> {
        const { assert!(M::SLOTS == 1, "the message of a timer has at most 32 bytes: keep the rest in the state") };
        if delay_ms > TIMER_DELAY_MS_MAX {
            return Err(Fault::DelayTooLong);
        }
        self.send(Target::Timer { delay_ms }, self.me, message, Flags::NONE)
    }

    /// The sender of the current message. A client is an actor of the pseudo-set [`SetId::CLIENT`].
    #[must_use]
    #[inline]
    pub fn sender(&self) -> ActorId {
        self.incoming.from()
    }

    /// The key of this actor.
    #[must_use]
    #[inline]
    pub fn key(&self) -> ActorKey {
        self.me.key
    }

    /// The hybrid logical timestamp of this invocation.
    #[must_use]
    #[inline]
    pub fn now(&self) -> Hlc {
        self.hlc
    }

    /// The next uniform 64-bit number of this actor's pseudorandom sequence, which is the same on every device. The set's name and the actor's
    /// key seed the sequence. It continues after a restart, and begins again after the actor stops or loses its state. It is not suitable
    /// for cryptography.
    #[must_use]
    #[inline]
    pub fn random(&self) -> u64 {
        let mut draws = self.draws.get();
        let number = draws.random(self.me.key);
        self.draws.set(draws);
        number
    }

    /// A uniform random number below `bound`, from the sequence of [`Ctx::random`].
    ///
    /// # Errors
    /// [`Fault::DivideByZero`] if `bound` is 0, which fails the actor.
    #[inline]
    pub fn random_below(&self, bound: u64) -> Result<u64, Fault> {
        let mut draws = self.draws.get();
        let number = draws.random_below(self.me.key, bound).ok_or(Fault::DivideByZero);
        self.draws.set(draws);
        number
    }

    /// The rows of a shared table. One invocation sees one version. Before its first version a table has no rows.
    #[must_use]
    #[inline]
    pub fn table<T: Plain>(&self, table: Table<T>) -> Rows<'a, T> {
        Rows::of(table, self.tables)
    }

    /// The number of the version of a table or model that this invocation sees, from 1; 0 before the first.
    #[must_use]
    #[inline]
    pub fn table_version(&self, table: impl AnyTable) -> u32 {
        TableData::find(self.tables, table).map_or(0, TableData::version)
    }

    /// Scores a feature vector with a model, in which NaN is a missing value. The result has the same bits on every device.
    ///
    /// # Errors
    /// [`Fault::OutOfBounds`] before the model's first version, and [`Fault::OutOfFuel`] if the models of this invocation take more than
    /// 131,072 steps together. Both fail the actor.
    #[inline]
    pub fn score<const N: usize>(&self, model: Model<N>, features: &[f32; N]) -> Result<f32, Fault> {
        Ok(self.model_data(model, 1)?.score(features))
    }

    /// As [`Ctx::score`], for a model with several outputs.
    ///
    /// # Errors
    /// As there.
    #[inline]
    pub fn scores<const N: usize, const K: usize>(
        &self,
        model: MultiModel<N, K>,
        features: &[f32; N],
    ) -> Result<[f32; K], Fault> {
        let mut scores = [0.0; K];
        self.model_data(model, K)?.scores(features, &mut scores);
        Ok(scores)
    }

    /// Counts the model's steps.
    #[inline]
    fn model_data(&self, model: impl AnyTable, outputs: usize) -> Result<&TableData, Fault> {
        self.charge_model(TableData::find(self.tables, model), outputs)
    }

    /// For loaded code: counts the steps of a model that is about to give so many scores.
    #[doc(hidden)]
    #[inline]
    pub fn charge_model(&self, model: Option<&'a TableData>, outputs: usize) -> Result<&'a TableData, Fault> {
        let model = model.ok_or(Fault::OutOfBounds)?;
        let words = model.words();
        let steps = model::steps(words).filter(|_| model::outputs(words) <= outputs).ok_or(Fault::OutOfBounds)?;
        self.model_steps.set(self.model_steps.get().saturating_add(steps));
        if self.model_steps.get() > model::STEPS_MAX { Err(Fault::OutOfFuel) } else { Ok(model) }
    }

    /// Fails the actor with an application-defined code. Inside a handler, the call returns from the handler at once.
    #[must_use]
    #[inline]
    pub fn fail(&self, code: u16) -> Fault {
        Fault::User(code)
    }

    /// Removes this actor when the handler returns. The next message to its key activates a new one.
    #[inline]
    pub fn stop(&mut self) {
        self.stopped = true;
    }

    #[inline]
    fn send<M: AnyMessage>(&mut self, target: Target, to: ActorId, message: &M, flags: Flags) -> Result<(), Fault> {
        let k = self.sends.len() + 1;
        if k > self.max_sends {
            return Err(Fault::TooManySends);
        }
        if const { is_bulk::<M>() } {
            self.bulk_bytes_left = self.bulk_bytes_left.checked_sub(size_of::<M>()).ok_or(Fault::TooManySends)?;
        }
        let flags = if self.incoming.flags().has(Flags::TRACE) { flags.with(Flags::TRACE) } else { flags };
        let hlc = self.hlc.plus(k as u64).0;
        let pushed = if M::SLOTS == 1 {
            self.sends.push(target, Envelope { hlc, ..envelope(message, self.me, to, flags) })
        } else {
            let header = Envelope { hlc, ..header::<M>(self.me, to, flags) };
            message.with_payload(|payload| self.sends.push_split(target, header, payload))
        };
        if M::COMBINER.is_some() && M::SLOTS == 1 && may_merge(target, to, flags) && pushed {
            self.sends.allow_merge(M::COMBINER);
        }
        if pushed { Ok(()) } else { Err(Fault::TooManySends) }
    }
}

/// Only plain tells between actors merge: no answer to a client, publish, broadcast, timer or traced message.
#[inline(always)]
fn may_merge(target: Target, to: ActorId, flags: Flags) -> bool {
    flags == Flags::NONE && to.set != SetId::CLIENT && !matches!(target, Target::Timer { .. })
}

/// For [loaded](crate::loaded) code.
impl<'a> Ctx<'a> {
    /// The version of a table that this invocation sees.
    #[doc(hidden)]
    #[must_use]
    #[inline]
    pub fn table_data(&self, table: &TableDescriptor) -> Option<&'a TableData> {
        self.tables.iter().find(|data| data.is_of(table))
    }

    #[inline]
    pub(crate) fn me(&self) -> ActorId {
        self.me
    }

    #[inline]
    pub(crate) fn incoming(&self) -> &'a Envelope {
        self.incoming
    }

    #[inline]
    pub(crate) fn own_tag(&self) -> u32 {
        self.draws.get().tag
    }

    pub(crate) fn with_draws<T>(&self, call: impl FnOnce(&mut Draws) -> T) -> T {
        let mut draws = self.draws.get();
        let result = call(&mut draws);
        self.draws.set(draws);
        result
    }

    /// As [`Ctx::send`].
    #[inline(always)]
    pub(crate) fn send_bytes(
        &mut self,
        target: Target,
        to: ActorId,
        Outgoing { kind, combiner, payload }: Outgoing<'_>,
        flags: Flags,
    ) -> Result<(), Fault> {
        let k = self.sends.len() + 1;
        if k > self.max_sends {
            return Err(Fault::TooManySends);
        }
        let flags = if self.incoming.flags().has(Flags::TRACE) { flags.with(Flags::TRACE) } else { flags };
        let mut slot = Envelope {
            to_key: to.key,
            from_key: self.me.key,
            hlc: self.hlc.plus(k as u64).0,
            to_set: to.set.0,
            from_set: self.me.set.0,
            kind,
            ..Envelope::default()
        };
        slot.set_flags(flags);
        if payload.len() > PAYLOAD_BYTES_MAX {
            return self.sends.push_split(target, slot, payload).then_some(()).ok_or(Fault::TooManySends);
        }
        slot.bits |= payload.len() as u16;
        slot.payload[..payload.len()].copy_from_slice(payload);
        if !self.sends.push(target, slot) {
            return Err(Fault::TooManySends);
        }
        if combiner.is_some() && may_merge(target, to, flags) {
            self.sends.allow_merge(combiner);
        }
        Ok(())
    }
}
