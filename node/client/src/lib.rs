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
//! - **C3** A session's messages to one shard are handled in the order told, without gap or duplicate; where that is impossible
//!   the session is told [`ChannelLost`], and [`Session::flush`] fails. Nothing is lost silently.
//! - **C4** An ask ends exactly once, by its deadline, with a reply, [`AskError::Refused`] (provably not executed),
//!   [`AskError::Failed`] (executed without an answer) or [`AskError::Unknown`].
//! - **C9** Taken and not yet acknowledged messages are bounded by the session's window: `tell` waits for room.
//!
//! Deliberately absent: a cache of sessions across processes (a session is one process's), and blocking calls.

mod batch;
mod client;
mod columns;
mod coordinators;
mod driver;
mod error;
mod export;
mod key_texts;
mod link;
mod operations;
mod recent_texts;
mod recovery;
mod send;
mod service;
mod session;
mod single;
mod streams;
mod subscription;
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
pub use recovery::Recovered;
pub use ringfleet_abi::operation::Failure;
pub use ringfleet_link::Striping;
pub use ringfleet_proto::control::{InvalidKey, KeyType};
pub use ringfleet_proto::subscription::{Gap, GapReason};
pub use ringfleet_proto::wire::streams::StateRow;
pub use service::{Ask, Request};
pub use session::{Counters, Reply, Session, Tell};
pub use subscription::{Event, Published, Subscription, TopicOf, TypedSubscription, WhenSlow};
