//! What a handler may do besides changing its state.
//!
//! C4: `reply` answers the ask that is being handled. C6: a handler's k-th send is stamped with the stamp of the handling
//! plus k, so that a replay makes the same stamps. C9: sends are counted against the type's `max_sends`.

use std::cell::Cell;

use ringfleet_abi::limits::{MAX_SENDS_DEFAULT, TIMER_DELAY_MS_MAX};
use ringfleet_abi::{ActorId, ActorKey, Draws, Envelope, Flags, Hlc, SetId};

use crate::actor::{Accepts, ActorRef};
use crate::address::{ReplyTo, SetRef, Topic};
use crate::fault::Fault;
use crate::message::{AnyMessage, envelope, header};
use crate::sends::{SendBuffer, Target};

/// The handling of one message. In the text of a handler the calls return nothing: the macro passes a failure on.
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
    stopped: bool,
    /// A cell, for the same reason as `draws`.
    replied: Cell<bool>,
    fault_site: u32,
}

impl<'a> Ctx<'a> {
    /// For devices: the handling of `incoming` by `me`, stamped `hlc`. What `sends` held is forgotten; after a handler has
    /// returned `Ok` it holds what the handler sent. `draws` are those of the actor, kept from one handling to the next.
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
            stopped: false,
            replied: Cell::new(false),
            fault_site: 0,
        }
    }

    /// For devices: the whole payload of a message of several slots, of which `incoming` is the first.
    #[inline]
    pub fn set_payload(&mut self, payload: &'a [u8]) {
        self.payload = payload;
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

    /// For generated code: how many messages this handling may send.
    #[doc(hidden)]
    #[inline]
    pub fn allow_sends(&mut self, max_sends: u32) {
        self.max_sends = max_sends as usize;
    }

    /// Tells an actor something. Its type has to handle the message.
    ///
    /// # Errors
    /// [`Fault::TooManySends`] fails the handling.
    #[inline]
    pub fn tell<A: Accepts<M>, M: AnyMessage>(&mut self, to: ActorRef<A>, message: &M) -> Result<(), Fault> {
        self.send(Target::Tag(to.set_tag()), ActorId::new(SetId::NONE, to.key()), message, Flags::NONE)
    }

    /// Answers the ask that is being handled; if it was told, tells the sender.
    ///
    /// # Errors
    /// [`Fault::TooManySends`] fails the handling.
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
    /// [`Fault::TooManySends`] fails the handling.
    #[inline]
    pub fn reply_to<M: AnyMessage>(&mut self, to: ReplyTo, message: &M) -> Result<(), Fault> {
        let to = to.sender();
        *self.replied.get_mut() |= to == self.incoming.from();
        self.send(Target::Set(to.set), to, message, if to.set == SetId::CLIENT { Flags::REPLY } else { Flags::NONE })
    }

    /// Publishes a message to the subscribers of a topic.
    ///
    /// # Errors
    /// [`Fault::TooManySends`] fails the handling.
    #[inline]
    pub fn publish<M: AnyMessage>(&mut self, topic: Topic<M>, message: &M) -> Result<(), Fault> {
        self.send(Target::Set(SetId::CLIENT), ActorId::topic(topic.tag()), message, Flags::NONE)
    }

    /// Tells every active actor of a set. Each receives it after this actor's earlier messages to it. It counts as one send.
    ///
    /// # Errors
    /// [`Fault::TooManySends`] fails the handling.
    #[inline]
    pub fn broadcast<A: Accepts<M>, M: AnyMessage>(&mut self, to: SetRef<A>, message: &M) -> Result<(), Fault> {
        self.send(Target::Tag(to.set_tag()), ActorId::new(SetId::NONE, 0), message, Flags::BROADCAST)
    }

    /// Tells this actor something, `delay_ms` from now. The message has at most 32 bytes.
    ///
    /// # Errors
    /// [`Fault::TooManySends`] and [`Fault::DelayTooLong`] fail the handling.
    #[inline]
    pub fn after<M: AnyMessage>(&mut self, delay_ms: u32, message: &M) -> Result<(), Fault> {
        const { assert!(M::SLOTS == 1, "the message of a timer has at most 32 bytes: keep the rest in the state") };
        if delay_ms > TIMER_DELAY_MS_MAX {
            return Err(Fault::DelayTooLong);
        }
        self.send(Target::Timer { delay_ms }, self.me, message, Flags::NONE)
    }

    /// Who sent the message. A client is an actor of the pseudo-set [`SetId::CLIENT`].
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

    /// The stamp of this handling.
    #[must_use]
    #[inline]
    pub fn now(&self) -> Hlc {
        self.hlc
    }

    /// A random number, each of 2^64 equally likely, the same on every device: the next of this actor's own sequence, which follows from
    /// the name of its set and its key. A restart goes on with the sequence; an actor that stops, or that is lost with its state, begins
    /// it again. Nothing secret may depend on it.
    #[must_use]
    #[inline]
    pub fn random(&self) -> u64 {
        let mut draws = self.draws.get();
        let number = draws.random(self.me.key);
        self.draws.set(draws);
        number
    }

    /// A random number below `bound`, as [`Ctx::random`]; all are equally likely, to one part in 2^64.
    ///
    /// # Errors
    /// [`Fault::DivideByZero`] fails the handling if `bound` is 0.
    #[inline]
    pub fn random_below(&self, bound: u64) -> Result<u64, Fault> {
        let mut draws = self.draws.get();
        let number = draws.random_below(self.me.key, bound).ok_or(Fault::DivideByZero);
        self.draws.set(draws);
        number
    }

    /// Fails the actor with a code of its own. In the text of a handler this ends the handling at once.
    #[must_use]
    #[inline]
    pub fn fail(&self, code: u16) -> Fault {
        Fault::User(code)
    }

    /// Removes this actor after the handling; its name stays, and the next message activates it anew.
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
        let flags = if self.incoming.flags().has(Flags::TRACE) { flags.with(Flags::TRACE) } else { flags };
        let hlc = self.hlc.plus(k as u64).0;
        let pushed = if M::SLOTS == 1 {
            self.sends.push(target, [Envelope { hlc, ..envelope(message, self.me, to, flags) }])
        } else {
            let header = Envelope { hlc, ..header::<M>(self.me, to, flags) };
            message.with_payload(|payload| self.sends.push(target, header.split(payload)))
        };
        // Only plain tells between actors merge: no answer to a client, publish, broadcast, timer or traced message.
        let is_tell = flags == Flags::NONE && to.set != SetId::CLIENT && !matches!(target, Target::Timer { .. });
        if M::COMBINER.is_some() && M::SLOTS == 1 && is_tell && pushed {
            self.sends.allow_merge(M::COMBINER);
        }
        if pushed { Ok(()) } else { Err(Fault::TooManySends) }
    }
}
