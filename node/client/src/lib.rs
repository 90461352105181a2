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
//!
//! # Examples
//!
//! Connect with a certificate of `ringfleet ca issue`, tell an actor of the set `counter`, and ask it:
//!
//! ```no_run
//! use std::path::Path;
//! use std::time::Duration;
//!
//! use ringfleet_actor::prelude::*;
//! use ringfleet_actors::counter::{Add, Count, Counter, Read};
//! use ringfleet_client::{Client, ClientConfig};
//! use ringfleet_env::Env;
//! use ringfleet_link::Identity;
//!
//! async fn run(env: Env) -> Result<(), Box<dyn std::error::Error>> {
//!     let limit = Duration::from_secs(10);
//!     let identity = Identity::load(&*env.disk(), Path::new("me"))?;
//!     let client = Client::new(&env, ClientConfig::new(vec!["127.0.0.1:7400".to_owned()], identity))?;
//!     let session = client.session(limit).await?;
//!     session.tell_to(Counter::at(7), &Add { amount: 5 }).await?;
//!     let count: Count = session.ask_of(Counter::at(7), &Read {}, limit).await?;
//!     println!("total {}", count.total);
//!     Ok(())
//! }
//! ```
//!
//! Send many messages at once, and wait until they are handled:
//!
//! ```no_run
//! use ringfleet_actors::counter::{Add, Counter};
//! use ringfleet_client::Session;
//!
//! async fn add_one_to_each(session: &Session, keys: &[u64]) -> Result<(), Box<dyn std::error::Error>> {
//!     session.tell_columns::<Counter, _>("counter", keys, &vec![Add { amount: 1 }; keys.len()]).await?;
//!     Ok(session.flush().await?)
//! }
//! ```
//!
//! Repeat an ask only if it was certainly not executed:
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use ringfleet_actor::prelude::*;
//! use ringfleet_actors::counter::{Count, Counter, Read};
//! use ringfleet_client::{AskError, RefusedReason, Session};
//!
//! async fn read(session: &Session, key: u64) -> Result<Count, AskError> {
//!     let ask = || session.ask_of(Counter::at(key), &Read {}, Duration::from_secs(1));
//!     match ask().await {
//!         Err(AskError::Refused(RefusedReason::Deadline)) => ask().await,
//!         other => other,
//!     }
//! }
//! ```

mod batch;
mod client;
mod columns;
mod coordinators;
mod driver;
mod effects;
mod error;
#[doc(hidden)]
pub mod event_time;
mod export;
mod gathered;
mod key_texts;
mod link;
mod new_sets;
mod operations;
pub mod packages;
mod producer;
mod recent_texts;
mod recovery;
#[doc(hidden)]
pub mod rights;
#[doc(hidden)]
pub mod rows;
mod send;
mod service;
mod session;
mod single;
mod skipped;
#[doc(hidden)]
pub mod spans;
mod streams;
mod subscription;
pub mod tables;
pub mod topics;
mod trace;
mod turns;
mod typed;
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
#[doc(hidden)]
pub use ringfleet_describe::skipped_part;
pub use ringfleet_link::Striping;
pub use ringfleet_proto::control::spans::TraceId;
pub use ringfleet_proto::control::{InvalidKey, KeyColumn, KeyPart, KeyParts, KeyType, join_key, split_key};
pub use ringfleet_proto::subscription::{Gap, GapReason};
pub use ringfleet_proto::wire::streams::StateRow;
pub use service::{Ask, Request};
pub use session::{Counters, Reply, Session, Tell};
pub use single::BulkReply;
pub use skipped::Skipped;
pub use subscription::{Event, Published, Subscription, TopicOf, TypedSubscription, WhenSlow};
pub use trace::Trace;
