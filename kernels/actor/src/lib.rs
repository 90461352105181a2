//! The macros, traits and types with which applications define actors.
//!
//! ```
//! use ringfleet_actor::prelude::*;
//!
//! #[message]
//! pub struct Leg {
//!     pub arr_delay_minutes: i32,
//!     pub distance_miles: u32,
//! }
//!
//! #[message]
//! pub struct Summary {}
//!
//! #[message]
//! pub struct CarrierReport {
//!     pub legs: u64,
//!     pub delay_sum: i64,
//! }
//!
//! #[actor(name = "flights.carrier", width = lane)]
//! #[derive(Default)]
//! pub struct Carrier {
//!     legs: u64,
//!     delay_sum: i64,
//! }
//!
//! #[handlers]
//! impl Carrier {
//!     fn on_leg(&mut self, m: &Leg, ctx: &mut Ctx) {
//!         self.legs += 1;
//!         self.delay_sum += m.arr_delay_minutes as i64;
//!     }
//!     fn on_summary(&mut self, _m: &Summary, ctx: &mut Ctx) {
//!         ctx.reply(&CarrierReport { legs: self.legs, delay_sum: self.delay_sum })
//!     }
//! }
//!
//! let registry = TypeRegistry::new(types![Carrier]).expect("one name once");
//! assert!(registry.by_name("flights.carrier").is_some());
//! ```
//!
//! States and messages are fixed-size plain data. Handlers are written in a subset of Rust that also compiles for GPUs. The macros parse
//! them and emit native code in which arithmetic, shifts and indices are checked in every Cargo profile. A failed check is a [`Fault`] of
//! that one actor, and nothing unwinds. [`FUEL_PER_MESSAGE`] bounds a handler's loops, and its type's `max_sends` its sends (C9).
//!
//! | Module | Contents |
//! |---|---|
//! | [`plain`](mod@plain), [`message`](mod@message), [`actor`](mod@actor) | the traits that the macros implement |
//! | [`bounded`] | strings and vectors with a fixed capacity |
//! | [`ctx`], [`address`], [`sends`] | a handler's context, its destinations, and the buffer of its sends |
//! | [`reduction`] | reductions and barriers over a set |
//! | [`event_time`] | watermarks and alarms; [`macro@summary`] declares windows and sketches |
//! | [`windows`] | the results of windows that are read with a span |
//! | [`table`] | shared tables and models |
//! | [`descriptor`] | runtime descriptions of types |
//! | [`package`] | types as files, for a running cluster |
//! | [`floats`] | `F16`, `BF16`, and the FP8, FP6 and FP4 formats |
//! | [`code`] | the handlers as data: `ringfleet-ir`'s program of a type |
//! | [`function`](mod@function) | free functions with `#[device_fn]` that handlers call |
//! | [`ops`], [`fault`] | checked operations, and their faults |
//! | [`math`] | `exp`, `ln`, `sin`, `cos`, `pow`: the same bits everywhere |
//! | [`random`] | counter-based random numbers for parallel loops |
//! | [`testing`] | unit tests of actors without a device |
//!
//! Handlers have no allocation, threads or clocks. Their only view of time is the timestamp of the current invocation.

// The macros name this crate by its public name, here too.
extern crate self as ringfleet_actor;

pub mod actor;
pub mod address;
pub mod bounded;
pub mod code;
mod combine;
pub mod ctx;
mod defaults;
pub mod descriptor;
pub mod event_time;
pub mod fault;
pub mod floats;
pub mod function;
mod isa;
#[doc(hidden)]
#[allow(missing_docs, reason = "internal")]
pub mod loaded;
pub mod math;
pub mod message;
pub mod ops;
pub mod package;
mod parallel;
pub mod plain;
pub mod random;
pub mod reduction;
mod scorer;
pub mod sends;
pub mod table;
pub mod testing;
pub mod windows;

#[doc(hidden)]
pub mod __private;

pub use actor::{Accepts, Actor, ActorRef, AnyActor, AnyBehaviour, Behaviour, Handles};
pub use address::{ReplyTo, SetRef, Topic};
pub use bounded::{BoundedString, BoundedVec, CapacityError};
pub use code::Code;
pub use ctx::Ctx;
pub use descriptor::{KindDescriptor, TypeDescriptor, TypeRegistry, TypeRegistryError, Width};
pub use fault::Fault;
pub use function::{Call, FunctionCode};
pub use message::{AnyMessage, Message, PaddedMessage};
pub use ops::{FUEL_PER_MESSAGE, Fuel};
pub use plain::{FieldDescriptor, FieldType, Plain, VariantDescriptor};
pub use ringfleet_abi::{ActorId, ActorKey, Combiner, Envelope, Flags, Hlc, SetId};
pub use ringfleet_macros::{actor, device_fn, handlers, message, plain, summary};
pub use sends::{SendBuffer, Target};
pub use table::{AnyTable, Category, Model, MultiModel, Table, TableData, TableDescriptor};

/// The imports for a file that defines actors.
pub mod prelude {
    pub use crate::{
        Actor, ActorRef, AnyActor, AnyMessage, BoundedString, BoundedVec, Ctx, Message, PaddedMessage, ReplyTo, Topic,
        TypeRegistry, math, types,
    };
    pub use ringfleet_macros::{actor, device_fn, handlers, message, plain, summary};
}

/// The descriptors of actor types: `types![Carrier, Airport]` is a `Vec<&'static TypeDescriptor>`.
#[macro_export]
macro_rules! types {
    ($($actor:ty),* $(,)?) => {
        ::std::vec![$(<$actor as $crate::AnyBehaviour>::TYPE_DESCRIPTOR),*]
    };
}

/// The examples of the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/develop/language.md")]
#[doc = include_str!("../../../docs/develop/types.md")]
#[doc = include_str!("../../../docs/develop/patterns.md")]
#[doc = include_str!("../../../docs/develop/hot-keys.md")]
#[doc = include_str!("../../../docs/develop/wide-actors.md")]
#[doc = include_str!("../../../docs/develop/windows.md")]
pub struct LanguagePage;
