//! Requests that move shards, and the leader's loop that proposes what the [`Balancer`] decides.

use super::node::odd;
use super::{Caller, Operation, Service};
use ringfleet_control::{
    AdminAnswer, CordonMode, Destination, Failure, MigrationEvent, MigrationReport, NodeAnswer, Usage,
};
use ringfleet_coordinator_core::placement::{Balancer, PlacementCommand};
use ringfleet_coordinator_core::{ClusterState, Command, CommandBody, Outcome, Rules};
use ringfleet_env::Instant;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// How often the leader looks at timers and at changes that do not wake it.
const TICK: Duration = Duration::from_millis(100);
/// How long one of its proposals may take.
const PROPOSE_LIMIT: Duration = Duration::from_secs(2);

/// What requests and the loop share.
#[derive(Debug, Default)]
pub(crate) struct Balancing {
    balancer: Mutex<Balancer>,
    changed: Notify,
}

/// Events of the log that this leader has counted, or that came before its term.
#[derive(Clone, Copy)]
struct Counted {
    migrations: u64,
    shards_lost: u64,
}

impl Counted {
    fn all_of(state: &ClusterState) -> Self {
        Self { migrations: state.finished_migrations().0, shards_lost: state.shards_lost() }
    }
}

impl Service {
    /// Who needs the state too takes that first.
    fn balancer(&self) -> MutexGuard<'_, Balancer> {
        self.leases.balancing.balancer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn place(
        &self,
        operation: Option<&Operation>,
        command: PlacementCommand,
        deadline: Instant,
    ) -> Result<Outcome, Failure> {
        let is_repeated = matches!(command, PlacementCommand::Start { .. } | PlacementCommand::Reported { .. });
        let body = CommandBody::Placement(command);
        let command = match operation {
            Some(operation) => operation.command(body),
            None => Command::plain(body),
        };
        let outcome = if is_repeated {
            self.propose_repeatable(command, deadline).await?
        } else {
            self.propose(command, deadline).await?
        };
        self.leases.balancing.changed.notify_one();
        Ok(outcome)
    }

    pub(super) async fn move_shard(
        &self,
        operation: &Operation,
        set: String,
        index: u16,
        to: Destination,
        deadline: Instant,
    ) -> Result<AdminAnswer, Failure> {
        match self.place(Some(operation), PlacementCommand::MoveShard { set, index, to }, deadline).await? {
            Outcome::Migration { id } => {
                // Not a refusal: the move was executed.
                let forgotten = |_| Failure::Unknown { message: format!("migration {id} finished too long ago") };
                self.group.published().state().migration_infos(Some(id)).map(AdminAnswer::Migrations).map_err(forgotten)
            }
            other => Err(odd(&other)),
        }
    }

    pub(super) async fn cordon(
        &self,
        operation: &Operation,
        node: String,
        device: Option<u16>,
        mode: Option<CordonMode>,
        deadline: Instant,
    ) -> Result<AdminAnswer, Failure> {
        self.place(Some(operation), PlacementCommand::Cordon { node: node.clone(), device, mode }, deadline).await?;
        Ok(AdminAnswer::Drain(self.group.published().state().drain_status(&node, device)?))
    }

    pub(super) async fn rebalance(
        &self,
        operation: &Operation,
        set: Option<String>,
        deadline: Instant,
    ) -> Result<AdminAnswer, Failure> {
        self.confirm(deadline, "rebalance").await?;
        let plan = self.group.published().state().rebalance_plan(set.as_deref())?;
        self.place(Some(operation), PlacementCommand::Rebalance { set }, deadline).await?;
        Ok(plan)
    }

    pub(super) async fn drain_caller(
        &self,
        caller: &Caller,
        incarnation: u64,
        deadline: Instant,
    ) -> Result<NodeAnswer, Failure> {
        self.confirm(deadline, "drain").await?;
        self.own(caller, incarnation)?;
        if !self.group.published().state().is_stopping(incarnation) {
            self.place(None, PlacementCommand::Stopping { incarnation }, deadline).await?;
        }
        Ok(NodeAnswer::Draining(self.group.published().state().drain_status(&caller.name, None)?))
    }

    pub(super) async fn migrations_reported(
        &self,
        caller: &Caller,
        incarnation: u64,
        mut reports: Vec<MigrationReport>,
        deadline: Instant,
    ) -> Result<NodeAnswer, Failure> {
        // A shard is paused while this runs. Only `fenced` needs a confirmed state: the log ignores reports of lost nodes.
        if !self.group.leadership().leads || self.own(caller, incarnation).is_err() {
            self.confirm(deadline, "report").await?;
            self.own(caller, incarnation)?;
        }
        let active = self.group.published().state().migration_views();
        reports.retain(|report| {
            let MigrationEvent::Captured { bytes } = report.event else { return true };
            if active.iter().any(|view| view.id == report.id && view.source.incarnation == incarnation) {
                self.balancer().captured(report.id, bytes);
            }
            false
        });
        if !reports.is_empty() {
            self.place(None, PlacementCommand::Reported { incarnation, reports }, deadline).await?;
        }
        Ok(NodeAnswer::Done { index: self.group.published().state().view_index() })
    }

    pub(super) fn usage_reported(
        &self,
        caller: &Caller,
        incarnation: u64,
        usage: Usage,
    ) -> Result<NodeAnswer, Failure> {
        if !self.group.leadership().leads {
            return Err(self.not_leader());
        }
        // The state is not confirmed, so an unknown incarnation is not told that it is fenced.
        if self.own(caller, incarnation).is_ok() {
            self.balancer().measured(self.env.monotonic_ns(), incarnation, usage);
        }
        Ok(NodeAnswer::Done { index: self.group.published().state().view_index() })
    }

    /// Moves shards whenever this coordinator leads. Runs until the group stops.
    pub(crate) async fn balance(self: Arc<Self>) {
        let mut leadership = self.group.watch_leadership();
        while leadership.wait_for(|now| now.leads).await.is_ok() {
            // A leader has the leases once its state is current.
            let Some(term) = self.leases.term() else {
                self.env.sleep(TICK).await;
                continue;
            };
            *self.balancer() = Balancer::default();
            let mut counted = Counted::all_of(&self.group.published().state());
            while self.leases.term() == Some(term) {
                if let Some(command) = self.next_command(&mut counted)
                    && let Err(failure) = self.place(None, command, self.env.now() + PROPOSE_LIMIT).await
                {
                    tracing::debug!(%failure, "a placement decision was not committed; will retry");
                }
                let _ = self.env.timeout(TICK, self.leases.balancing.changed.notified()).await;
            }
        }
    }

    fn next_command(&self, counted: &mut Counted) -> Option<PlacementCommand> {
        let state = self.group.published().state();
        if state.rules() < Rules::V2 {
            return None;
        }
        let before = std::mem::replace(counted, Counted::all_of(&state));
        self.metrics.migrations.shards_lost.inc_by(counted.shards_lost.saturating_sub(before.shards_lost));
        for info in state.finished_migrations().1.take(counted.migrations.saturating_sub(before.migrations) as usize) {
            self.metrics.migrations.count(info);
            let shard = &info.shard;
            tracing::info!(
                id = info.id, set = shard.set, shard = shard.index, from = %shard.from, to = %shard.to, cause = ?shard.cause,
                result = ?info.phase, error = info.error, pause_us = info.stats.pause_us, "migration finished"
            );
        }
        self.balancer().next(&state, self.env.monotonic_ns())
    }
}
