//! Closed-loop loads from clients. Each client has its own threads, socket and session.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use ringfleet_abi::SetId;
use ringfleet_actor::prelude::*;
use ringfleet_actors::counter::{Add, Count, Counter, Read};
use ringfleet_actors::echo::{Ping, Pong};
use ringfleet_client::{Record, Session, Tell};
use ringfleet_commands::app::Cluster;
use ringfleet_commands::cmd::tell::open_session;
use ringfleet_config::config::Context;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::{Env, Instant};
use ringfleet_link::Role;
use ringfleet_proto::control::Durability;
use tokio::sync::{Barrier, mpsc};

use super::report::Measured;
use super::run::{Run, random_key};
use super::usage::Usage;
use super::{ClusterArgs, check, failed};
use crate::threads::{Work, on_own_runtime};

/// Names of sets, and of their actor types.
const COUNTER: &str = "counter";
pub(super) const ECHO: &str = "echo";
const AMOUNT: i64 = 3;
/// Calls of `ask_many` that a client has in flight.
const BATCHES_IN_FLIGHT: u32 = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    Tells,
    Columns,
    /// Tells to a `journal` set.
    Journal,
    /// The same from a producer.
    Records,
    Asks,
    BatchedAsks,
}

/// Timed until the last tell is acknowledged as handled. The counters must add up to it.
pub(super) async fn tells(run: &Run<'_>, load: Load) -> CtlResult<Measured> {
    let is_durable = matches!(load, Load::Journal | Load::Records);
    run.create_as(if is_durable { Durability::Journal } else { Durability::Volatile }, COUNTER, COUNTER, "n1").await?;
    let session = run.bed.session().await?;
    run.read::<Count>(&session, COUNTER, &Read {}).await?;
    run.bed.wait_for_final_code().await?;
    let (count, measured) = on_clients(run, COUNTER, load).await?;
    let counts = run.read::<Count>(&session, COUNTER, &Read {}).await?;
    check("tells handled", counts.iter().map(|count| count.adds).sum(), count)?;
    check("added up", counts.iter().map(|count| count.total as u64).sum(), count * AMOUNT as u64)?;
    Ok(measured)
}

/// Every reply must carry its ask's value, and the actors must have counted every ask.
pub(super) async fn asks(run: &Run<'_>, load: Load) -> CtlResult<Measured> {
    let session = create_echoes(run).await?;
    let (count, measured) = on_clients(run, ECHO, load).await?;
    check_echoes(run, &session, count).await?;
    Ok(measured)
}

/// Creates and activates the set [`ECHO`].
pub(super) async fn create_echoes(run: &Run<'_>) -> CtlResult<Session> {
    run.create(ECHO, ECHO, "n1").await?;
    let session = run.bed.session().await?;
    run.read::<Pong>(&session, ECHO, &Ping { value: 0 }).await?;
    run.bed.wait_for_final_code().await?;
    Ok(session)
}

/// Checks that the actors have answered so many asks since [`create_echoes`].
pub(super) async fn check_echoes(run: &Run<'_>, session: &Session, asks: u64) -> CtlResult {
    let pongs = run.read::<Pong>(session, ECHO, &Ping { value: 0 }).await?;
    // Each also counts the ask that activated it, and this one.
    check("asks handled", pongs.iter().map(|pong| pong.pings).sum(), asks + 2 * u64::from(run.args.actors))
}

async fn on_clients(run: &Run<'_>, set: &'static str, load: Load) -> CtlResult<(u64, Measured)> {
    let before = Usage::now(run.bed).await;
    let connected = Arc::new(Barrier::new(run.args.clients.into()));
    let clients = (0..run.args.clients).map(|number| {
        let (context, args, connected) = (run.bed.local.context(Role::Client), run.args.clone(), connected.clone());
        on_own_runtime(run.env, args.client_threads.into(), async move |env| {
            let client = Client::connect(&env, &context, set, args).await;
            connected.wait().await;
            Arc::new(client?).generate(load, u64::from(number) << 56).await
        })
    });
    let (count, time) = Work::total(&try_join_all(clients).await?);
    Ok((count, Measured::new(count, time).costing(before.elapsed(run.bed).await)))
}

/// A session, and the set that it sends to.
pub(super) struct Client {
    env: Env,
    pub(super) session: Session,
    set: SetId,
    args: ClusterArgs,
    /// Owns the session's socket.
    cluster: Cluster,
}

impl Client {
    pub(super) async fn connect(env: &Env, context: &Context, set: &str, args: ClusterArgs) -> CtlResult<Self> {
        let cluster = Cluster::of(env, context, args.timeout)?;
        let session = open_session(&cluster).await?;
        let set = session.set(set).await.map_err(failed)?;
        Ok(Self { env: env.clone(), session, set, args, cluster })
    }

    /// Messages are numbered from `first`. The number chooses the key, and is the value of an ask.
    async fn generate(self: Arc<Self>, load: Load, first: u64) -> CtlResult<Work> {
        let tasks = match load {
            Load::Tells | Load::Journal | Load::Records => 1,
            // One thread is left to the session's driver.
            Load::Columns => u32::from(self.args.client_threads - 1).max(1),
            Load::Asks => self.args.window,
            Load::BatchedAsks => BATCHES_IN_FLIGHT,
        };
        let (started, (done, mut outcomes)) = (self.env.now(), mpsc::channel(tasks as usize));
        let end = started + self.args.duration;
        for task in 0..u64::from(tasks) {
            let (client, done, first) = (self.clone(), done.clone(), first + (task << 40));
            let generate = async move {
                let outcome = match load {
                    Load::Tells | Load::Journal => client.tell_until(first, end).await,
                    Load::Records => client.produce_until(first, end).await,
                    Load::Columns => client.tell_columns_until(first, end).await,
                    Load::Asks => client.ask_until(first, end).await,
                    Load::BatchedAsks => client.ask_batches_until(first, end).await,
                };
                _ = done.send(outcome).await;
            };
            self.env.spawn("load", generate).detach();
        }
        drop(done);
        let mut count = 0;
        while let Some(outcome) = outcomes.recv().await {
            count += outcome?;
        }
        Ok(Work { count, started, ended: self.env.now() })
    }

    async fn tell_until(&self, first: u64, end: Instant) -> CtlResult<u64> {
        let (payload, mut next) = (AMOUNT.to_le_bytes(), first);
        let mut tells =
            vec![Tell { set: self.set, key: 0, kind: Add::KIND, payload: &payload }; self.args.batch as usize];
        let telling = async {
            while next == first || self.env.now() < end {
                for tell in &mut tells {
                    tell.key = random_key(next, self.args.actors);
                    next += 1;
                }
                self.session.tell_many(&tells).await.map_err(failed)?;
            }
            self.session.flush().await.map_err(failed)
        };
        self.env.timeout_at(end + self.args.timeout, telling).await.map_err(failed)??;
        Ok(next - first)
    }

    async fn produce_until(&self, first: u64, end: Instant) -> CtlResult<u64> {
        let (payload, mut next) = (AMOUNT.to_le_bytes(), first);
        let mut records = vec![Record::new(0, 0, Add::KIND, &payload); self.args.batch as usize];
        let producing = async {
            let name = format!("bench-{first}");
            let mut producer = self.cluster.client.producer(COUNTER, &name, self.args.timeout).await?;
            while next == first || self.env.now() < end {
                for record in &mut records {
                    (record.position, record.key) = (next, random_key(next, self.args.actors));
                    next += 1;
                }
                producer.send(0, &records).await?;
            }
            producer.flush().await
        };
        self.env.timeout_at(end + self.args.timeout, producing).await.map_err(failed)?.map_err(failed)?;
        Ok(next - first)
    }

    async fn tell_columns_until(&self, first: u64, end: Instant) -> CtlResult<u64> {
        let (rows, mut next) = (self.args.column_rows as usize, first);
        let (mut keys, adds) = (vec![0; rows], vec![Add { amount: AMOUNT }; rows]);
        let telling = async {
            while next == first || self.env.now() < end {
                keys.iter_mut().zip(next..).for_each(|(key, number)| *key = random_key(number, self.args.actors));
                next += rows as u64;
                self.session.tell_columns::<Counter, _>(COUNTER, &keys, &adds).await.map_err(failed)?;
            }
            self.session.flush().await.map_err(failed)
        };
        self.env.timeout_at(end + self.args.timeout, telling).await.map_err(failed)??;
        Ok(next - first)
    }

    async fn ask_until(&self, first: u64, end: Instant) -> CtlResult<u64> {
        let mut next = first;
        while next == first || self.env.now() < end {
            self.ask(next, self.args.timeout).await?;
            next += 1;
        }
        Ok(next - first)
    }

    /// One [`Ping`], with its reply checked.
    pub(super) async fn ask(&self, number: u64, timeout: Duration) -> CtlResult {
        let (key, payload) = (random_key(number, self.args.actors), number.to_le_bytes());
        let reply = self.session.ask(self.set, key, Ping::KIND, &payload, timeout).await.map_err(failed)?;
        check_pong(reply.message(), number)
    }

    async fn ask_batches_until(&self, first: u64, end: Instant) -> CtlResult<u64> {
        let mut next = first;
        while next == first || self.env.now() < end {
            let numbers = next..next + u64::from(self.args.batch);
            let payloads: Vec<_> = numbers.clone().map(u64::to_le_bytes).collect();
            let mut asks = Vec::with_capacity(payloads.len());
            for (number, payload) in numbers.clone().zip(&payloads) {
                asks.push(Tell { set: self.set, key: random_key(number, self.args.actors), kind: Ping::KIND, payload });
            }
            let replies = self.session.ask_many(&asks, self.args.timeout).await;
            check("replies to a batch", replies.len() as u64, asks.len() as u64)?;
            next = numbers.end;
            for (number, reply) in numbers.zip(replies.iter()) {
                check_pong(reply.map_err(failed)?.message(), number)?;
            }
        }
        Ok(next - first)
    }
}

fn check_pong(pong: Option<Pong>, value: u64) -> CtlResult {
    match pong {
        Some(pong) if pong.value == value => Ok(()),
        other => Err(CtlError::failed("checking a reply", format!("the ask of {value} got {other:?}"))),
    }
}
