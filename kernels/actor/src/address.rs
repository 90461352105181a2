//! Destinations other than one actor: a topic, a whole set, or a sender that waits for a reply.
#![allow(unsafe_code, reason = "`#[plain]` implements the traits that describe a struct's bytes")]

use std::fmt;
use std::marker::PhantomData;

use ringfleet_abi::hash::fnv1a32;
use ringfleet_abi::{ActorId, SetId};
use ringfleet_macros::plain;

use crate::message::AnyMessage;

/// A named topic that carries messages of type `M`. Declare it as a constant:
///
/// ```
/// use ringfleet_actor::prelude::*;
///
/// #[message]
/// pub struct Alert { pub cents: u64 }
///
/// pub const ALERTS: Topic<Alert> = Topic::new("bank.alerts");
/// ```
pub struct Topic<M> {
    name: &'static str,
    tag: u32,
    message: PhantomData<fn() -> M>,
}

impl<M: AnyMessage> Topic<M> {
    /// The topic with this name.
    ///
    /// # Panics
    /// Unless the name has 1 to 63 lower-case letters, digits, `.`, `-` and `_`. In a constant that is a compile error.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        let (bytes, mut at) = (name.as_bytes(), 0);
        while at < bytes.len() && matches!(bytes[at], b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_') {
            at += 1;
        }
        assert!(
            at == bytes.len() && at >= 1 && at <= 63,
            "a topic name has 1 to 63 lower-case letters, digits, `.`, `-` and `_`"
        );
        let tag = fnv1a32(bytes);
        assert!(tag != 0, "the hash of this topic name is reserved: choose another name");
        Self { name, tag, message: PhantomData }
    }

    /// The name, by which clients subscribe.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// The hash of the name, which published messages carry.
    #[must_use]
    #[inline]
    pub const fn tag(self) -> u32 {
        self.tag
    }
}

impl<M> Clone for Topic<M> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<M> Copy for Topic<M> {}

impl<M> fmt::Debug for Topic<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Topic({:?})", self.name)
    }
}

/// All active actors of a set, as the target of a broadcast. Made by `Type::all()` and `Type::all_in(name)`.
pub struct SetRef<A> {
    tag: u32,
    actor: PhantomData<fn() -> A>,
}

impl<A> SetRef<A> {
    /// The set with this name.
    #[must_use]
    #[inline]
    pub const fn named(set: &str) -> Self {
        Self { tag: fnv1a32(set.as_bytes()), actor: PhantomData }
    }

    /// The tag of the set: `fnv1a32` of its name.
    #[must_use]
    #[inline]
    pub const fn set_tag(self) -> u32 {
        self.tag
    }
}

impl<A> Clone for SetRef<A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A> Copy for SetRef<A> {}

impl<A> fmt::Debug for SetRef<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SetRef({:#010x})", self.tag)
    }
}

/// The address of a sender that waits for a reply. It is plain data: keep it in the state, or pass it on in a message.
///
/// `ctx.defer_reply()` returns it, and `ctx.reply_to(address, &message)` uses it.
#[plain]
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct ReplyTo {
    key: u64,
    set: u16,
}

impl ReplyTo {
    /// No sender, which is also the default. A reply to it is dead-lettered.
    pub const NONE: Self = Self { key: 0, set: SetId::NONE.0 };

    #[inline]
    pub(crate) fn new(sender: ActorId) -> Self {
        Self { key: sender.key, set: sender.set.0 }
    }

    #[inline]
    pub(crate) fn sender(self) -> ActorId {
        ActorId::new(SetId(self.set), self.key)
    }
}
