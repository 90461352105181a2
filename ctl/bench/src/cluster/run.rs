//! What every row on a cluster needs: new sets, and their state afterwards.

use std::time::Duration;

use ringfleet_abi::hash::mix64;
use ringfleet_actor::AnyMessage;
use ringfleet_client::{Session, Tell};
use ringfleet_commands::cmd::apply::apply_with_policy;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_env::Env;
use ringfleet_proto::control::{ActorSet, Durability, Keys, PlacementPolicy};

use super::{ATTEMPT, ClusterArgs, failed};
use crate::testbed::Testbed;

/// Asks in one call of [`ask_all`].
const READ_BATCH: u64 = 16_384;
/// Checkpoints cost by time and not by message, so a durable set takes only those that its journal asks for.
const CHECKPOINT_INTERVAL_MS: u32 = 3_600_000;

/// One row on a cluster that has no sets.
pub(super) struct Run<'a> {
    pub(super) env: &'a Env,
    pub(super) bed: &'a Testbed,
    pub(super) args: &'a ClusterArgs,
}

impl Run<'_> {
    /// Creates a volatile set of `--actors` dense keys on one node.
    pub(super) async fn create(&self, name: &str, actor_type: &str, node: &str) -> CtlResult {
        self.create_as(Durability::Volatile, name, actor_type, node).await
    }

    pub(super) async fn create_as(
        &self,
        durability: Durability,
        name: &str,
        actor_type: &str,
        node: &str,
    ) -> CtlResult {
        let (mut set, mut policy) = (ActorSet::new(name, actor_type), PlacementPolicy::default());
        set.spec.durability = durability;
        policy.recovery.interval_ms = (durability != Durability::Volatile).then_some(CHECKPOINT_INTERVAL_MS);
        set.spec.keys = Keys::Dense { count: self.args.actors.into() };
        set.spec.shards = self.args.actors.min(self.args.shards.into()) as u16;
        set.spec.placement.nodes = vec![node.to_owned()];
        apply_with_policy(&self.bed.cluster, set, policy, "bench cluster", true).await.map(drop)
    }

    /// Asks every actor of a set from [`Run::create`], which also activates it.
    pub(super) async fn read<R: AnyMessage>(
        &self,
        session: &Session,
        set: &str,
        message: &impl AnyMessage,
    ) -> CtlResult<Vec<R>> {
        ask_all(session, set, self.args.actors.into(), message, self.args.timeout).await
    }

    /// Tells each key its message, and waits until all are handled.
    pub(super) async fn tell_all<M: AnyMessage>(
        &self,
        session: &Session,
        set: &str,
        mut messages: impl Iterator<Item = (u64, M)>,
    ) -> CtlResult {
        let (set, kind) = (session.set(set).await.map_err(failed)?, M::DESCRIPTOR.kind);
        loop {
            let batch = messages.by_ref().take(self.args.batch as usize);
            let batch: Vec<_> = batch.map(|(key, message)| (key, message.with_payload(<[u8]>::to_vec))).collect();
            if batch.is_empty() {
                return self.env.timeout(self.args.timeout, session.flush()).await.map_err(failed)?.map_err(failed);
            }
            let tells: Vec<_> = batch.iter().map(|(key, payload)| Tell { set, key: *key, kind, payload }).collect();
            let limit = self.args.duration + self.args.timeout;
            self.env.timeout(limit, session.tell_many(&tells)).await.map_err(failed)?.map_err(failed)?;
        }
    }
}

/// The replies of the keys `0..actors`, in order.
pub(crate) async fn ask_all<M: AnyMessage, R: AnyMessage>(
    session: &Session,
    set: &str,
    actors: u64,
    message: &M,
    timeout: Duration,
) -> CtlResult<Vec<R>> {
    let (set, payload) = (session.set(set).await.map_err(failed)?, message.with_payload(<[u8]>::to_vec));
    let mut all = Vec::with_capacity(actors as usize);
    for first in (0..actors).step_by(READ_BATCH as usize) {
        let keys = first..actors.min(first + READ_BATCH);
        let asks: Vec<_> = keys.map(|key| Tell { set, key, kind: M::DESCRIPTOR.kind, payload: &payload }).collect();
        for reply in session.ask_many(&asks, timeout).await.iter() {
            let reply = reply.map_err(failed)?.message();
            all.push(reply.ok_or_else(|| CtlError::failed(ATTEMPT, "a reply is of another message type"))?);
        }
    }
    Ok(all)
}

/// A key below `actors` that looks random.
pub(super) fn random_key(number: u64, actors: u32) -> u64 {
    ((mix64(number) >> 32) * u64::from(actors)) >> 32
}
