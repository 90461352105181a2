//! Actor types and references to actors.

use std::fmt;
use std::marker::PhantomData;

use bytemuck::{CheckedBitPattern, NoUninit};
use ringfleet_abi::ActorKey;
use ringfleet_abi::hash::fnv1a32;

use crate::address::SetRef;
use crate::descriptor::{TypeDescriptor, Width};
use crate::message::AnyMessage;
use crate::plain::{FieldDescriptor, FieldType, Plain};

/// An actor type: the state. Implemented by `#[actor]`, and the bound for generic code.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an actor type",
    label = "not an actor type",
    note = "put `#[actor(name = \"..\")]` on the struct"
)]
pub trait AnyActor: Plain + CheckedBitPattern {
    /// The type's name, and the name of the set that `Type::at(key)` addresses.
    const TYPE_NAME: &'static str;
    /// The most messages that one handler invocation may send.
    #[doc(hidden)]
    const SENDS_MAX: u32;
    /// A hash of the struct's source text.
    #[doc(hidden)]
    const SOURCE_HASH: u64;
    /// How many GPU threads work on one message.
    #[doc(hidden)]
    const TYPE_WIDTH: Width = Width::Lane;

    /// The state of a newly activated actor.
    fn initial_state() -> Self;

    /// All active actors of the set that is named like this type.
    #[must_use]
    #[inline]
    fn all() -> SetRef<Self> {
        const { SetRef::named(Self::TYPE_NAME) }
    }

    /// All active actors of the set `set`.
    #[must_use]
    #[inline]
    fn all_in(set: &str) -> SetRef<Self> {
        SetRef::named(set)
    }
}

/// An actor type with its handlers. Implemented by `#[handlers]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no handlers",
    note = "put `#[handlers]` on an `impl` block of the actor"
)]
pub trait AnyBehaviour: AnyActor {
    /// The type's runtime description.
    const TYPE_DESCRIPTOR: &'static TypeDescriptor;
}

/// `A: Accepts<M>` means that the actor type `A` has a handler for `M`. `#[handlers]` implements it, and every typed send requires it:
///
/// ```compile_fail,E0308
/// use ringfleet_actor::prelude::*;
/// # #[message] pub struct Go {}
/// # #[message] pub struct Other {}
/// # #[actor(name = "test.a")] #[derive(Default)] pub struct A { n: u32 }
/// #[handlers]
/// impl A {
///     fn on_go(&mut self, _m: &Go, ctx: &mut Ctx) {
///         ctx.tell(A::at(1), &Other {}) // actors of type `A` do not handle `Other`
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "actors of type `{Self}` do not handle `{M}`",
    label = "`{Self}` has no handler of this message",
    note = "add `fn on_..(&mut self, m: &{M}, ctx: &mut Ctx)` to its handlers"
)]
pub trait Accepts<M: AnyMessage>: AnyActor {}

/// An actor type whose state has no padding, so that its bytes can be borrowed:
///
/// ```
/// use ringfleet_actor::{Behaviour, Handles, prelude::*};
/// # use ringfleet_actor::__private::bytemuck;
///
/// fn initial_bytes<A: Behaviour + Handles<M>, M: Message>(_: &M) -> (&'static str, Vec<u8>) {
///     (A::NAME, bytemuck::bytes_of(&A::initial()).to_vec())
/// }
///
/// # #[message] pub struct Go {}
/// #[actor(name = "test.count")]
/// #[derive(Default)]
/// pub struct Count { total: u16 }
/// # #[handlers] impl Count { fn on_go(&mut self, _m: &Go, _ctx: &mut Ctx) { self.total += 1; } }
///
/// assert_eq!(initial_bytes::<Count, _>(&Go {}), ("test.count", vec![0, 0]));
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an actor type without padding",
    note = "put `#[actor(name = \"..\")]` on the struct; generic code that also accepts padding uses the bound `AnyActor`"
)]
pub trait Actor: AnyActor + NoUninit {
    /// The type's name, and the name of the set that `Type::at(key)` addresses.
    const NAME: &'static str = Self::TYPE_NAME;
    /// How many GPU threads work on one message.
    const WIDTH: Width = Self::TYPE_WIDTH;
    /// The most messages that one handler invocation may send.
    const MAX_SENDS: u32 = Self::SENDS_MAX;
    /// The fields of the state, in the order of their offsets.
    const STATE: &'static [FieldDescriptor] = state_fields::<Self>();
    /// A hash of the struct's source text.
    #[doc(hidden)]
    const TEXT_HASH: u64 = Self::SOURCE_HASH;

    /// The state of a newly activated actor.
    #[must_use]
    fn initial() -> Self {
        Self::initial_state()
    }
}

#[diagnostic::do_not_recommend]
impl<A: AnyActor + NoUninit> Actor for A {}

/// [`AnyBehaviour`] for a state without padding.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no handlers, or its state has padding",
    note = "generic code that also accepts padding uses the bound `AnyBehaviour`"
)]
pub trait Behaviour: Actor + AnyBehaviour {
    /// The type's runtime description.
    const DESCRIPTOR: &'static TypeDescriptor = Self::TYPE_DESCRIPTOR;
}

#[diagnostic::do_not_recommend]
impl<A: Actor + AnyBehaviour> Behaviour for A {}

/// [`Accepts`] for a state without padding.
#[diagnostic::on_unimplemented(
    message = "actors of type `{Self}` do not handle `{M}`, or their state has padding",
    note = "generic code that also accepts padding uses the bound `Accepts`"
)]
pub trait Handles<M: AnyMessage>: Actor + Accepts<M> {}

#[diagnostic::do_not_recommend]
impl<A: Actor + Accepts<M>, M: AnyMessage> Handles<M> for A {}

pub(crate) const fn state_fields<A: AnyActor>() -> &'static [FieldDescriptor] {
    match A::TYPE {
        FieldType::Struct(_, fields) => fields,
        _ => &[],
    }
}

/// A typed reference to an actor: the hash of its set's name, and its key. Created by `Type::at(key)` and `Type::in_set(name, key)`.
pub struct ActorRef<A> {
    set_tag: u32,
    key: ActorKey,
    // A reference owns no actor: it is Copy, Send and Sync whatever `A` is.
    actor: PhantomData<fn() -> A>,
}

impl<A: AnyActor> ActorRef<A> {
    /// The actor `key` of the set that is named like the type.
    #[must_use]
    #[inline]
    pub const fn at(key: ActorKey) -> Self {
        Self { set_tag: const { fnv1a32(A::TYPE_NAME.as_bytes()) }, key, actor: PhantomData }
    }

    /// The actor `key` of the set `set`.
    #[must_use]
    #[inline]
    pub const fn in_set(set: &str, key: ActorKey) -> Self {
        Self { set_tag: fnv1a32(set.as_bytes()), key, actor: PhantomData }
    }

    /// The tag of the set: `fnv1a32` of its name.
    #[must_use]
    #[inline]
    pub const fn set_tag(self) -> u32 {
        self.set_tag
    }

    /// The actor's key.
    #[must_use]
    #[inline]
    pub const fn key(self) -> ActorKey {
        self.key
    }
}

impl<A> Clone for ActorRef<A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A> Copy for ActorRef<A> {}

impl<A> PartialEq for ActorRef<A> {
    fn eq(&self, other: &Self) -> bool {
        (self.set_tag, self.key) == (other.set_tag, other.key)
    }
}

impl<A> Eq for ActorRef<A> {}

impl<A> fmt::Debug for ActorRef<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorRef({:#010x}, {:#x})", self.set_tag, self.key)
    }
}
