//! Requests about recovery groups, and the leader's loop that proposes what the [`Scheduler`] decides.

use super::node::odd;
use super::{Caller, Operation, Service};
use ringfleet_control::durability::GroupEvent;
use ringfleet_control::{ActorSet, AdminAnswer, Durability, Failure, NodeAnswer, Refusal};
use ringfleet_coordinator_core::groups::{GroupCommand, Scheduler};
use ringfleet_coordinator_core::{Command, CommandBody, Outcome, Rules};
use ringfleet_env::Instant;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How often the leader looks at its timers.
const TICK: Duration = Duration::from_millis(100);
/// How long one of its proposals may take.
const PROPOSE_LIMIT: Duration = Duration::from_secs(2);

impl Service {
    /// The released rules would answer that durability is not built.
    pub(super) async fn check_rules(&self, document: &ActorSet, deadline: Instant) -> Result<(), Failure> {
        let is_old = || self.group.published().state().rules() < Rules::V2;
        if document.spec.durability != Durability::Volatile && is_old() {
            self.confirm(deadline, "apply").await?;
            if is_old() {
                return Err(Refusal::upgrade_required("a durable set").into());
            }
        }
        Ok(())
    }

    pub(super) async fn group_request(
        &self,
        operation: &Operation,
        command: GroupCommand,
        deadline: Instant,
    ) -> Result<AdminAnswer, Failure> {
        match self.propose(operation.command(CommandBody::Group(command)), deadline).await? {
            Outcome::Requested { index } => Ok(AdminAnswer::Requested { index }),
            other => Err(odd(&other)),
        }
    }

    /// The command that deletes a set after a final checkpoint. Before rules 4 the state cannot wait for one, so the request does,
    /// while the set still serves.
    pub(super) async fn prepare_deletion(
        &self,
        operation: &Operation,
        set: String,
        deadline: Instant,
    ) -> Result<CommandBody, Failure> {
        self.confirm(deadline, "delete").await?;
        if self.group.published().state().rules() >= Rules::V4 {
            return Ok(CommandBody::Group(GroupCommand::Delete { set }));
        }
        let uncommitted = |since| self.group.published().state().uncommitted_group(&set, since);
        if let Some(group) = uncommitted(u64::MAX) {
            let checkpoint = operation.preparation(CommandBody::Group(GroupCommand::Checkpoint { group }));
            let since = match self.propose(checkpoint, deadline).await? {
                Outcome::Requested { index } => index,
                other => return Err(odd(&other)),
            };
            while let Some(group) = uncommitted(since) {
                // The answer must arrive before the caller gives up.
                if self.env.now() + 4 * TICK >= deadline {
                    let message = format!(
                        "set `{set}` is not deleted before group `{group}` has taken a final checkpoint; retry, or skip that with --force"
                    );
                    return Err(Failure::Unavailable { message });
                }
                self.env.sleep(TICK).await;
            }
        }
        Ok(CommandBody::DeleteSet { set })
    }

    pub(super) async fn group_reported(
        &self,
        caller: &Caller,
        incarnation: u64,
        group: String,
        event: GroupEvent,
        deadline: Instant,
    ) -> Result<NodeAnswer, Failure> {
        self.confirm(deadline, "report").await?;
        self.own(caller, incarnation)?;
        if self.group.published().state().is_group_news(incarnation, &group, &event) {
            let command = GroupCommand::Reported { incarnation, group: group.clone(), event: event.clone() };
            self.propose(Command::plain(CommandBody::Group(command)), deadline).await?;
        }
        Ok(NodeAnswer::Group(self.group.published().state().group_progress(incarnation, &group, &event)))
    }

    /// Asks for checkpoints whenever this coordinator leads. Runs until the Raft group stops.
    pub(crate) async fn schedule_checkpoints(self: Arc<Self>) {
        let mut leadership = self.group.watch_leadership();
        while leadership.wait_for(|now| now.leads).await.is_ok() {
            // A leader has the leases once its state is current.
            let term = self.leases.term();
            let (mut scheduler, mut logged) = (Scheduler::default(), BTreeMap::new());
            loop {
                self.env.sleep(TICK).await;
                if term.is_none() || self.leases.term() != term {
                    break;
                }
                self.log_recoveries(&mut logged);
                let commands = scheduler.next(&self.group.published().state(), self.env.monotonic_ns());
                for command in commands {
                    let command = Command::plain(CommandBody::Group(command));
                    if let Err(failure) = self.propose(command, self.env.now() + PROPOSE_LIMIT).await {
                        tracing::debug!(%failure, "a checkpoint decision was not committed; will retry");
                    }
                }
            }
        }
    }

    /// Logs each recovery that has begun or ended since the last call.
    fn log_recoveries(&self, logged: &mut BTreeMap<String, Option<(u64, bool)>>) {
        let before = std::mem::take(logged);
        for group in self.group.published().state().group_views() {
            let now = group.recovery.as_ref().map(|recovery| (recovery.id, group.plan.is_some()));
            let is_news = before.get(&group.name).map_or(group.plan.is_some(), |before| *before != now);
            if let Some(recovery) = group.recovery.filter(|_| is_news) {
                let (checkpoint, cause) = (recovery.checkpoint.map(|checkpoint| checkpoint.id), recovery.cause);
                if group.plan.is_some() {
                    tracing::warn!(group = group.name, checkpoint, cause, "recovering from the last checkpoint");
                } else {
                    tracing::info!(group = group.name, checkpoint, cause, replayed = recovery.replayed, "recovered");
                }
            }
            logged.insert(group.name, now);
        }
    }
}
