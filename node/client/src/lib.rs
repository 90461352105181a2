//! Host client: calls to the coordinators, and sessions that tell and ask actors, subscribe to topics and export states.
//!
//! ```text
//!   Client ──call──▶ Coordinators ──▶ whichever coordinator leads        (C1: retried under one operation id)
//!      │
//!      └─session─▶ Session ──tell, ask──▶ queue ──▶ Driver ──frames──▶ nodes    (one task, one link per node, lazily)
//!                     ▲                               │ owns ringfleet_proto's Outbound: routes, sequences, sending again
//!                     └──── room, replies, losses ────┘
//! ```
//!
//! - **Order (C3).** A session's messages to one shard are handled in the order sent, without gaps or duplicates. If that becomes
//!   impossible, the session gets a [`ChannelLost`] report, and [`Session::flush`] fails.
//! - **Asks (C4).** An ask completes exactly once, by its deadline: with a reply, [`AskError::Refused`] (not executed),
//!   [`AskError::Failed`] (executed without a reply) or [`AskError::Unknown`].
//! - **Backpressure (C9).** The session's window bounds its unacknowledged messages. `tell` waits while the window is full.
//!
//! A session belongs to one process. All calls that wait are `async`.

mod batch;
mod client;
mod columns;
mod coordinators;
mod driver;
mod error;
#[doc(hidden)]
pub mod event_time;
mod export;
mod gathered;
mod key_texts;
mod link;
mod operations;
pub mod packages;
mod producer;
mod recent_texts;
mod recovery;
#[doc(hidden)]
pub mod rights;
mod send;
mod service;
mod session;
mod single;
#[doc(hidden)]
pub mod spans;
mod streams;
mod subscription;
pub mod tables;
pub mod topics;
mod trace;
mod unflushed;

pub use batch::{Replies, ReplyRef};
pub use client::{Client, ClientConfig};
pub use columns::ColumnsError;
pub use error::{
    AskError, Asked, CallError, ChannelLost, ClientError, FailedTell, FlushError, RefusedReason, StreamError,
    TellError, TryTellError, UnknownReason,
};
pub use export::{Export, StateBatch};
pub use key_texts::KeyError;
pub use operations::ActorState;
#[doc(hidden)]
pub use producer::{Note, Resumed};
pub use producer::{PartitionInfo, Producer, ProducerError, ProducerInfo, Record};
pub use recovery::Recovered;
pub use ringfleet_abi::operation::Failure;
pub use ringfleet_link::Striping;
pub use ringfleet_proto::control::spans::TraceId;
pub use ringfleet_proto::control::{InvalidKey, KeyType};
pub use ringfleet_proto::subscription::{Gap, GapReason};
pub use ringfleet_proto::wire::streams::StateRow;
pub use service::{Ask, Request};
pub use session::{Counters, Reply, Session, Tell};
pub use single::BulkReply;
pub use subscription::{Event, Published, Subscription, TopicOf, TypedSubscription, WhenSlow};
pub use trace::Trace;
